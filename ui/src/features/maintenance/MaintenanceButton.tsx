import type { PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useRestrictions } from '../../session/usePractice';

/** Opens the maintenance form or, for a host in maintenance mode, exits the mode. */
export function MaintenanceButton({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const blocker = restrictionOn('set_draining') ?? (host.link.state === 'connected' ? undefined : i18n.t('blocked.link'));
  // An ingress gateway or a witness is permanently closed to instances.
  const roleReason = host.host?.witness ? i18n.t('host.blocked.witness') : host.host?.door && i18n.t('host.blocked.gateway');
  if (!host.draining || roleReason) {
    return (
      <Button
        icon="migrate"
        disabledReason={roleReason ?? blocker}
        onClick={() => session.view.getState().openDialog({ kind: 'enter_maintenance', host: host.id })}
      >
        {i18n.t('maintenance.open')}
      </Button>
    );
  }
  const exit = async () => {
    try {
      await session.platform.call('maintenance_exit', { host: host.id });
      session.toasts.getState().show({ kind: 'said', message: { key: 'maintenance.exited', values: { host: createHostNamer(i18n).title(host) } } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <Button icon="play" disabledReason={blocker} onClick={() => void exit()}>
      {i18n.t('maintenance.exit')}
    </Button>
  );
}
