import type { PoolHost } from '../../api/generated/contract';
import { plannedDowntime } from '../../domain/health';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { NO_CREDENTIALS } from './addHostFlow';
import { useHostActions } from './useHostActions';

/** Explains that a host was rebooted, suspended or shut down on request, and offers to wake it. */
export function PlannedDowntimeCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const { wake } = useHostActions(host);
  const reconnect = () =>
    session.platform.call('host_reconnect', { machine: host.id, answers: NO_CREDENTIALS }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  const actions = (
    <>
      <Button kind="primary" icon="power" disabledReason={wake.disabledReason} onClick={wake.run}>
        {wake.label}
      </Button>
      {/* The host may have been powered on manually. */}
      <Button icon="again" onClick={() => void reconnect()}>
        {i18n.t('host.reconnect')}
      </Button>
    </>
  );
  return (
    <Card>
      <Items>
        {plannedDowntime(host) === 'restarts' ? (
          <Item icon="running" tone="accent" title={i18n.t('power.restarts')} />
        ) : (
          <Item icon="moon" title={i18n.t('power.asleep')} actions={actions}>
            {wake.disabledReason}
          </Item>
        )}
      </Items>
    </Card>
  );
}
