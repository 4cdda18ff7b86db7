import { useState } from 'react';

import type { Lab, LabStudent } from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { formatNameList } from '../../domain/displayNames';
import { localize } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { isInDoubt } from '../../session/batches';
import { useBatch } from '../../session/useBatch';

interface ResetAllDialogProps {
  host: string;
  lab: Lab;
  students: readonly LabStudent[];
  onChanged: () => void;
  onClose: () => void;
}

function studentLabel(student: LabStudent): string {
  return student.display_name || student.user_name;
}

/** Resets every student's copy of a lab, and stays open to name the students for whom that failed. */
export function ResetAllDialog({ host, lab, students, onChanged, onClose }: ResetAllDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const batch = useBatch(studentLabel);

  // Each reset discards a student's work, so only one that is known to have failed is offered again.
  const refused = batch.failures.filter((failure) => !isInDoubt(failure)).map(({ placed }) => placed);
  // A retry replaces the failures, but does not clear up the doubt.
  const [inDoubt, setInDoubt] = useState<readonly LabStudent[]>([]);
  const doubt = inDoubt.length > 0 ? i18n.t('labs.reset_all.in_doubt', { names: formatNameList(inDoubt.map(studentLabel), i18n) }) : undefined;
  const hasFailed = batch.failures.length > 0 || doubt !== undefined;
  const targets = hasFailed ? refused : students;

  const reset = async () => {
    const result = await batch.run(targets, (id) => platform.call('labs_reset', { batch: id, host, users: targets.map(({ user }) => user) }));
    onChanged();

    const failures = result?.failures ?? [];
    setInDoubt([...inDoubt, ...failures.filter(isInDoubt).map(({ placed }) => placed)]);
    if (failures.length === 0 && doubt === undefined && batch.isDialogOpen()) onClose();
  };

  const isSubmitted = batch.progress !== undefined || hasFailed;
  return (
    <FormDialog
      title={i18n.t('labs.reset_all')}
      subtitle={localize(lab.title, i18n.locale)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(isSubmitted ? 'dialog.close' : 'dialog.cancel')}
      submit={{
        label: i18n.t(hasFailed ? 'add_host.failed.retry' : 'labs.reset_all'),
        disabledReason: targets.length === 0 ? doubt : undefined,
        isDanger: true,
      }}
      busyLabel={batch.progress && i18n.t('dialog.working')}
      onClose={onClose}
      onSubmit={() => {
        if (!batch.progress && targets.length > 0) void reset();
      }}
    >
      {!isSubmitted && <Notice tone="warn">{i18n.t('labs.reset_all.loss')}</Notice>}
      <BulkRunStatus run={batch} nameOf={studentLabel} />
      {doubt !== undefined && <Notice tone="warn">{doubt}</Notice>}
      <BatchControls batch={batch} />
    </FormDialog>
  );
}
