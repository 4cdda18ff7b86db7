import { useState } from 'react';

import type { BackupDestination, BackupJob, OffsiteCopy, PoolHost } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { describeIncompleteForm, isSameTarget, listBackupHosts, listBackupPeers, normalizeTarget } from '../../domain/backups';
import { listRemoteTargets, remoteFolderOf, summarizeOffsiteCopy } from '../../domain/backupTargets';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useCloseDialog } from '../../session/useCloseDialog';
import { ErrorNotice } from './ErrorNotice';
import { RetentionField } from './RetentionField';
import { TargetField } from './TargetField';
import { useBackupAction } from './useBackupAction';
import { useFreshReports } from './useFreshReports';

const UPLOAD_MBIT_PER_S_MAX = 100_000;

interface OffsiteCopyDialogProps {
  hostId: string;
  job: BackupJob;
  /** The job's current copy, if it has one. */
  copy: OffsiteCopy | undefined;
}

/** Enables, changes or disables the off-site copy of a job by way of a host. */
export function OffsiteCopyDialog({ hostId, ...props }: OffsiteCopyDialogProps) {
  const host = useSession().pool((state) => state.pool.hosts.get(hostId));
  return host ? <OffsiteCopyForm host={host} {...props} /> : null;
}

function OffsiteCopyForm({ host, job, copy }: Omit<OffsiteCopyDialogProps, 'hostId'> & { host: PoolHost }) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const reports = useBackupReports();
  const close = useCloseDialog();
  const { run, isBusy, error } = useBackupAction(host.id, 'inline');
  const readReports = useFreshReports(host.id);
  const [isEnabled, setEnabled] = useState(true);
  const [typedTarget, setTarget] = useState<BackupDestination>(
    () =>
      copy?.target ?? {
        folder:
          listRemoteTargets(reports)
            .map(remoteFolderOf)
            .find((folder) => folder !== job.spec.target.folder) ?? '',
      },
  );
  const [retention, setRetention] = useState(copy?.retention ?? job.spec.retention);
  const [limit, setLimit] = useState(String(copy?.upload_mbit_per_s ?? ''));
  const peers = new Map(
    listBackupHosts(hosts.values())
      .flatMap((member) => listBackupPeers(member, copy?.target.machine))
      .map((peer) => [peer.host, peer]),
  );

  const target = normalizeTarget(typedTarget);
  const mbit = limit.trim() === '' ? undefined : Number(limit);
  const isLimitValid = mbit === undefined || (Number.isInteger(mbit) && mbit >= 1 && mbit <= UPLOAD_MBIT_PER_S_MAX);
  const incomplete = isSameTarget(target, job.spec.target)
    ? 'offsite.same_target'
    : isLimitValid
      ? describeIncompleteForm(target, undefined)
      : 'offsite.limit.invalid';
  const disabledReason = isEnabled && incomplete !== undefined ? i18n.t(incomplete) : undefined;
  const save = async () => {
    const changed = { target, retention, ...(mbit !== undefined && { upload_mbit_per_s: mbit }) };
    if (await run({ kind: 'set_offsite_copy', job: job.id, ...(isEnabled && { copy: changed }) })) close();
  };
  return (
    <EditDialog
      stored={copy}
      readStored={async () => summarizeOffsiteCopy(await readReports(), job.id)?.copy}
      title={i18n.t('offsite.of', { name: job.spec.name })}
      subtitle={i18n.t('offsite.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(copy ? 'backups.save' : 'offsite.enable'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined) void save();
      }}
    >
      {copy && <Checkbox label={i18n.t('offsite.enabled')} checked={isEnabled} onCheck={setEnabled} />}
      {isEnabled && (
        <>
          <TargetField host={host} peers={[...peers.values()]} folderHint={i18n.t('backup_jobs.folder.hint')} value={typedTarget} onChange={setTarget} />
          <RetentionField value={retention} onChange={setRetention} />
          <Field
            label={i18n.t('offsite.limit')}
            inputMode="numeric"
            hint={i18n.t('offsite.limit.hint')}
            problem={isLimitValid ? undefined : i18n.t('offsite.limit.invalid')}
            value={limit}
            onValue={setLimit}
          />
        </>
      )}
      {copy && (!isEnabled || !isSameTarget(copy.target, target)) && <Notice tone="warn">{i18n.t('offsite.left')}</Notice>}
    </EditDialog>
  );
}
