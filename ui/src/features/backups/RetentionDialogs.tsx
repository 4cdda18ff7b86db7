import { useState } from 'react';

import type { ApiError, RestorePoint } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { formatDateTime } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import type { OpenDialog } from '../../session/view';
import { ErrorNotice } from './ErrorNotice';
import { useBackupAction } from './useBackupAction';

const DAYS_MAX = 36_500;

/** Changes the pool's expiry rule. Saving it also confirms it for the backups from before an upgrade or a restore of the pool. */
export function ExpiryDialog({ request: { hosts, expiry, unconfirmed } }: { request: Extract<OpenDialog, { kind: 'backup_expiry' }> }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const [manual, setManual] = useState(String(expiry.manual_days));
  const [deleted, setDeleted] = useState(String(expiry.deleted_days));
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError | undefined>(undefined);
  const problemOf = (days: string) =>
    Number.isInteger(Number(days)) && Number(days) >= 1 && Number(days) <= DAYS_MAX ? undefined : i18n.t('backup_expiry.range');
  const problem = problemOf(manual) ?? problemOf(deleted);
  const readExpiry = async () => {
    const result = await platform.call('host_backups', { machine: hosts[0] ?? '', action: { kind: 'list_restore_points' } });
    return result.restore_points?.expiry;
  };
  const save = () => {
    if (isBusy || problem !== undefined) return;
    setBusy(true);
    const action = { kind: 'set_expiry', expiry: { manual_days: Number(manual), deleted_days: Number(deleted) } } as const;
    Promise.all(hosts.map((machine) => platform.call('host_backups', { machine, action }))).then(close, (thrown: unknown) => {
      setError(toCommandRefused(thrown, '').error);
      setBusy(false);
    });
  };
  return (
    <EditDialog
      stored={expiry}
      readStored={readExpiry}
      title={i18n.t('backup_expiry.title')}
      subtitle={i18n.t('backup_expiry.never')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(unconfirmed > 0 ? 'backup_expiry.confirm' : 'backup_expiry.save'), disabledReason: problem }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={save}
    >
      <Field inputMode="numeric" label={i18n.t('backup_expiry.manual.field')} value={manual} onValue={setManual} problem={problemOf(manual)} />
      <Field
        inputMode="numeric"
        label={i18n.t('backup_expiry.deleted.field')}
        hint={i18n.t('backup_expiry.deleted.hint')}
        value={deleted}
        onValue={setDeleted}
        problem={problemOf(deleted)}
      />
      {unconfirmed > 0 && <Notice tone="warn">{i18n.t('backup_expiry.confirm.effect', { number: unconfirmed })}</Notice>}
    </EditDialog>
  );
}

/** Asks before a restore point is deleted. `hostId` is the host that accepts the change. */
export function DeleteRestorePointDialog({ point, hostId }: { point: RestorePoint; hostId: string }) {
  const i18n = useI18n();
  const { run, isBusy, error } = useBackupAction(hostId, 'inline');
  const close = useCloseDialog();
  const remove = async () => {
    if (await run({ kind: 'delete_restore_point', backup: point.backup })) close();
  };
  return (
    <FormDialog
      title={i18n.t('restore_points.delete.title', { name: point.name })}
      subtitle={formatDateTime(new Date(point.taken_at), i18n.locale)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('restore_points.delete.yes'), isDanger: true, disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void remove();
      }}
    >
      <p>{i18n.t('restore_points.delete.effect')}</p>
      {point.retention === 'newest' && <Notice tone="warn">{i18n.t('restore_points.delete.newest')}</Notice>}
    </FormDialog>
  );
}
