import type { Lab, LabStudent } from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { localize } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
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
  const hasFailed = batch.failures.length > 0;

  // Each reset discards a student's work, so only one that is known to have failed is offered again.
  const reset = async () => {
    const targets = hasFailed ? batch.failures.map(({ placed }) => placed) : students;
    const result = await batch.run(targets, (id) => platform.call('labs_reset', { batch: id, host, users: targets.map(({ user }) => user) }));
    onChanged();

    const hasFailuresToShow = result !== undefined && result.failures.length > 0;
    if (!hasFailuresToShow && batch.isDialogOpen()) onClose();
  };

  const isSubmitted = batch.progress !== undefined || hasFailed;
  return (
    <FormDialog
      title={i18n.t('labs.reset_all')}
      subtitle={localize(lab.title, i18n.locale)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(isSubmitted ? 'dialog.close' : 'dialog.cancel')}
      submit={{ label: i18n.t(hasFailed ? 'add_host.failed.retry' : 'labs.reset_all'), disabledReason: undefined, isDanger: true }}
      busyLabel={batch.progress && i18n.t('dialog.working')}
      onClose={onClose}
      onSubmit={() => {
        if (!batch.progress) void reset();
      }}
    >
      {!isSubmitted && <Notice tone="warn">{i18n.t('labs.reset_all.loss')}</Notice>}
      <BulkRunStatus run={batch} nameOf={studentLabel} />
      <BatchControls batch={batch} />
    </FormDialog>
  );
}
