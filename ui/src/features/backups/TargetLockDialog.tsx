import { useState } from 'react';

import type { RemoteTarget } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { LOCK_DAYS_MAX, parseLockDays, summarizeLock } from '../../domain/backupLocks';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useCloseDialog } from '../../session/useCloseDialog';
import { ErrorNotice } from './ErrorNotice';
import { useBackupAction } from './useBackupAction';
import { useFreshReports } from './useFreshReports';

const DEFAULT_DAYS = 30;

interface TargetLockDialogProps {
  hostId: string;
  target: RemoteTarget;
  /** The length of the current lock, if the target has one. */
  days: number | undefined;
}

/** Locks the backups on an S3 target, changes the length of the lock, or stops locking. */
export function TargetLockDialog({ hostId, target, days: storedDays }: TargetLockDialogProps) {
  const i18n = useI18n();
  const close = useCloseDialog();
  const { run, isBusy, error } = useBackupAction(hostId, 'inline');
  const readReports = useFreshReports(hostId);
  const [isEnabled, setEnabled] = useState(true);
  const [typedDays, setTypedDays] = useState(String(storedDays ?? DEFAULT_DAYS));

  const days = parseLockDays(typedDays);
  const problem = isEnabled && days === undefined ? i18n.t('backup_lock.days.invalid', { max: LOCK_DAYS_MAX }) : undefined;
  const label = isEnabled ? (storedDays === undefined ? 'backup_lock.enable' : 'backups.save') : 'backup_lock.disable';

  const save = async () => {
    if (await run({ kind: 'set_target_lock', id: target.id, ...(isEnabled && days !== undefined && { days }) })) close();
  };
  return (
    <EditDialog
      stored={storedDays}
      readStored={async () => summarizeLock(await readReports(), target)?.days}
      title={i18n.t('backup_lock.of', { name: target.spec.name })}
      subtitle={i18n.t('backup_lock.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(label), isDanger: !isEnabled, disabledReason: problem }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && problem === undefined) void save();
      }}
    >
      {storedDays !== undefined && <Checkbox label={i18n.t('backup_lock.enabled')} checked={isEnabled} onCheck={setEnabled} />}
      {isEnabled ? (
        <>
          <Field
            label={i18n.t('backup_lock.days')}
            inputMode="numeric"
            hint={i18n.t('backup_lock.days.hint')}
            problem={problem}
            value={typedDays}
            onValue={setTypedDays}
          />
          <p>{i18n.t('backup_lock.cost')}</p>
          <Notice tone="warn">{i18n.t('backup_lock.final')}</Notice>
        </>
      ) : (
        <Notice tone="warn">{i18n.t('backup_lock.disable.effect')}</Notice>
      )}
    </EditDialog>
  );
}
