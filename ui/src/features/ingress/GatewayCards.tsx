// Cards with the state of the ingress gateways: all of the pool's, or one host's.

import type { PoolHost } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { createHostNamer } from '../../domain/displayNames';
import { canBecomeGateway, listGateways } from '../../domain/ingress';
import { findHostByAgentId } from '../../domain/migration';
import type { Pool } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, Item, Items } from '../../primitives/Page';
import { Disclosure } from '../../primitives/Panel';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { showCommandError } from '../../session/instances';

/** The pool's gateways, and the hosts that could become one. */
export function GatewaysCard({ pool }: { pool: Pool }) {
  const session = useSession();
  const i18n = useI18n();
  const gateways = listGateways(pool);
  const enableActions = [...pool.hosts.values()]
    .filter((host) => canBecomeGateway(pool, host))
    .map(({ id, name }) => ({ label: name, run: () => session.view.getState().openDialog({ kind: 'enable_ingress', host: id }) }));
  const desktopReason = desktopOnlyReason(session, i18n, 'gateway');
  const enableButton =
    enableActions.length > 0 && desktopReason === undefined ? (
      <MenuButton small label={i18n.t('ingress.yes')} actions={enableActions} />
    ) : (
      <Button small disabledReason={desktopReason ?? i18n.t('ingress.requirements')}>
        {i18n.t('ingress.yes')}
      </Button>
    );
  return (
    <Card title={i18n.t('ingress.gateways')} actions={enableButton}>
      <Items>
        {gateways.length === 0 && (
          <Item icon="dash" title={i18n.t('ingress.gateways.none')}>
            {i18n.t('ingress.gateways.line')}
          </Item>
        )}
        {gateways.map(({ machine: agentId, name }) => (
          <GatewayItem key={agentId} agentId={agentId} name={name} host={findHostByAgentId(pool, agentId)} />
        ))}
      </Items>
    </Card>
  );
}

/** Shows a host's state as a gateway, or offers to enable the gateway. Renders nothing for any other host. */
export function HostGatewayCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const isCandidate = session.pool(({ pool }) => canBecomeGateway(pool, host));
  if (host.host?.door) {
    return (
      <Card title={i18n.t('ingress.title')}>
        <Items>
          <GatewayItem agentId={host.host.id} name={createHostNamer(i18n).title(host)} host={host} />
        </Items>
      </Card>
    );
  }
  if (!isCandidate) return null;
  const enableButton = (
    <Button
      small
      disabledReason={desktopOnlyReason(session, i18n, 'gateway')}
      onClick={() => session.view.getState().openDialog({ kind: 'enable_ingress', host: host.id })}
    >
      {i18n.t('ingress.enable')}
    </Button>
  );
  return (
    <Card padded title={i18n.t('ingress.title')} actions={enableButton}>
      <p>{i18n.t('ingress.ask.line')}</p>
    </Card>
  );
}

/** `host` is undefined if the gateway has not been added to this app. It can be disabled all the same. */
function GatewayItem({ agentId, name, host }: { agentId: string; name: string; host: PoolHost | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const disable = async () => {
    try {
      await session.platform.call('ingress_disable', { door: agentId });
      session.toasts.getState().show({ kind: 'said', message: { key: 'ingress.disabled', values: { name } } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const common = {
    title: host ? (
      <Link kind="name" to={{ page: 'host', id: host.id }}>
        {name}
      </Link>
    ) : (
      name
    ),
    trailing: (
      <MenuButton
        compact
        label={i18n.t('hosts.actions', { name })}
        actions={[{ label: i18n.t('ingress.disable'), disabledReason: desktopOnlyReason(session, i18n, 'gateway'), isDanger: true, run: () => void disable() }]}
      />
    ),
  };
  const status = host?.link.state === 'connected' ? host.host?.door : undefined;
  if (!status) {
    return (
      <Item {...common} icon="dash">
        {i18n.t('ingress.unknown')}
      </Item>
    );
  }
  if (status.trouble !== undefined) {
    return (
      <Item {...common} icon="error" tone="no">
        {i18n.t('ingress.trouble')}
        <Disclosure title={i18n.t('details.technical')}>{status.trouble}</Disclosure>
      </Item>
    );
  }
  const hasPeer = status.machines.some(({ state }) => state === 'up');
  return (
    <Item {...common} icon={hasPeer ? 'check' : 'warning'} tone={hasPeer ? 'ok' : 'warn'}>
      {hasPeer ? i18n.t('ingress.is') : i18n.t('ingress.no_peers', { port: status.port })}
    </Item>
  );
}
