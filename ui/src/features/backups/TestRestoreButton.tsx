import type { InstanceBackup } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { useBackupAction } from './useBackupAction';

/** Starts a restore test of an instance's newest backup. */
export function TestRestoreButton({ hostId, record }: { hostId: string; record: InstanceBackup }) {
  const session = useSession();
  const i18n = useI18n();
  const { run, isBusy } = useBackupAction(hostId, 'toast');
  const { instance, name, taken_at: takenAt, restore_test: tests } = record;
  const findObstacle = () => {
    if (takenAt === undefined) return i18n.t('restore_tests.no_backup');
    if (tests?.is_running) return i18n.t('restore_tests.is_running');
    return isBusy ? i18n.t('backups.busy') : undefined;
  };
  const start = async () => {
    if (await run({ kind: 'test_restore', instance }))
      session.toasts.getState().show({ kind: 'said', message: { key: 'restore_tests.started', values: { name } } });
  };
  return (
    <Button small disabledReason={findObstacle()} onClick={() => void start()}>
      {i18n.t('restore_tests.run')}
    </Button>
  );
}
