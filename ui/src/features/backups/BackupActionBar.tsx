import type { BackupReports } from '../../domain/backupCoverage';
import { backupTargetOf, chooseRestoreHost, listBackupHosts } from '../../domain/backups';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';

/** The pool-wide backup actions. Each starts on the most suitable host. */
export function BackupActionBar({ reports }: { reports: BackupReports }) {
  const session = useSession();
  const i18n = useI18n();
  const hosts = listBackupHosts(session.pool((state) => state.pool.hosts).values());
  const { openDialog } = session.view.getState();
  const enabledHost = hosts.find(({ id }) => backupTargetOf(reports.get(id)?.status));
  const keyHost = enabledHost ?? hosts.find(({ id }) => reports.get(id)?.status?.jobs?.length);
  const restoreHost = enabledHost ?? chooseRestoreHost(hosts);
  return (
    <>
      <Button
        icon="key"
        disabledReason={keyHost ? undefined : i18n.t('backups.key.none')}
        onClick={() => openDialog(keyHost && { kind: 'replace_recovery_key', host: keyHost.id })}
      >
        {i18n.t('backups.key.new')}
      </Button>
      <Button
        icon="backup"
        disabledReason={restoreHost ? undefined : i18n.t('backups.no_host')}
        onClick={() => openDialog(restoreHost && { kind: 'restore', host: restoreHost.id })}
      >
        {i18n.t('backups.restore.open')}
      </Button>
      <Button
        icon="plus"
        kind="primary"
        disabledReason={restoreHost ? undefined : i18n.t('backups.no_host')}
        onClick={() => openDialog({ kind: 'backup_job' })}
      >
        {i18n.t('backup_jobs.new')}
      </Button>
    </>
  );
}
