import { isRunning } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';

/** Opens the dialog that starts a rolling update. */
export function UpdateHostsButton() {
  const session = useSession();
  const i18n = useI18n();
  const isUpdating = session.tasks.store(({ tasks }) => [...tasks.values()].some(({ task }) => task.kind === 'rolling_update' && isRunning(task)));
  return (
    <Button
      icon="again"
      disabledReason={isUpdating ? i18n.t('updates.blocked.running') : undefined}
      onClick={() => session.view.getState().openDialog({ kind: 'update_hosts' })}
    >
      {i18n.t('updates.open')}
    </Button>
  );
}
