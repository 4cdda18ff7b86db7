import type { BackupCoverage } from '../../domain/backupCoverage';
import { chooseRestoreHost } from '../../domain/backups';
import type { RestorePoint } from '../../domain/restorePoints';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';

/** Opens the restore form at `point`. If the instance's host is down, the form looks for its backups on another host. */
export function RestoreButton({ coverage: { host, instance, record }, point }: { coverage: BackupCoverage; point: RestorePoint | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const isHostDown = host.link.state !== 'connected';
  const hostId = session.pool((state) => point?.hostId ?? (isHostDown ? chooseRestoreHost(state.pool.hosts.values())?.id : host.id));
  const hasBackup = isHostDown || point !== undefined || record?.taken_at !== undefined;
  const open = () => {
    if (hostId === undefined) return;
    session.view.getState().openDialog({
      kind: 'restore',
      host: hostId,
      instance: instance.id,
      ...(isHostDown && { fromOtherHost: true }),
      ...(point && { point: point.backup.backup }),
    });
  };
  return (
    <Button small disabledReason={hostId === undefined ? i18n.t('backups.no_host') : hasBackup ? undefined : i18n.t('backups.points.none')} onClick={open}>
      {i18n.t('backups.restore')}
    </Button>
  );
}
