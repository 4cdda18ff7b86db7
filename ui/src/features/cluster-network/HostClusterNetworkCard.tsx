import type { PeerLink, PeerState, PoolHost } from '../../api/generated/contract';
import { createAgentNamer } from '../../domain/agentNames';
import { joinStateOf, noAddressesReason } from '../../domain/clusterNetwork';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Status, type Tone } from '../../primitives/Page';
import { Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { JoinButton } from './JoinButton';

const PEER_TONES: Readonly<Record<PeerState, Tone>> = { up: 'ok', connecting: 'accent', silent: 'warn', unknown: 'plain' };

/** A host's cluster peers and their state, with advice if one is unreachable, or why the host has not joined. */
export function HostClusterNetworkCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const peerName = createAgentNamer({ hosts: session.pool((state) => state.pool.hosts) }, i18n);
  const network = host.host?.links;
  const joinState = joinStateOf(host);
  if (!network) {
    return (
      <Card padded title={i18n.t('cluster_network.title')} actions={joinState === 'ready' && <JoinButton />}>
        <p>
          {i18n.t(
            joinState === 'no_addresses'
              ? `cluster_network.why.${noAddressesReason(host)}`
              : joinState === 'ready'
                ? 'cluster_network.not_joined'
                : 'blocked.link',
          )}
        </p>
      </Card>
    );
  }
  const isConnected = host.link.state === 'connected';
  const leaveButton = (
    <Button
      small
      disabledReason={isConnected ? undefined : i18n.t('blocked.link')}
      onClick={() => session.view.getState().openDialog({ kind: 'leave_cluster_network', host: host.id })}
    >
      {i18n.t('cluster_network.leave')}
    </Button>
  );
  // The peer states that a disconnected host last reported are out of date.
  const peers = network.machines.map((peer) => (isConnected ? peer : { ...peer, state: 'unknown' as const, links: [] }));
  return (
    <Card padded title={i18n.t('cluster_network.title')} actions={leaveButton}>
      {network.trouble !== undefined && <Notice tone="no">{i18n.t('problem.cluster_network.line', { why: network.trouble })}</Notice>}
      <Facts>
        <Fact name={i18n.t('hosts.column.address')} note={i18n.t('cluster_network.transport', { port: network.port })}>
          <code>{network.address}</code>
        </Fact>
        <Fact name={i18n.t('cluster_network.peers')}>
          {peers.length === 0 && i18n.t('cluster_network.no_peers')}
          {peers.map(({ machine: agentId, name, state }) => (
            <div key={agentId}>
              <Status tone={PEER_TONES[state]}>{i18n.t(`cluster_network.peer.${state}`, { host: peerName(agentId, name) })}</Status>
            </div>
          ))}
        </Fact>
        {peers.map(
          ({ machine: agentId, name, links = [] }) =>
            links.length > 0 && (
              <Fact key={agentId} name={i18n.t('cluster_network.links_to', { host: peerName(agentId, name) })}>
                {links.map((link) => (
                  <PeerLinkLine key={link.address} link={link} />
                ))}
              </Fact>
            ),
        )}
      </Facts>
      {peers.some(({ state }) => state === 'silent') && <Notice tone="warn">{i18n.t('cluster_network.unreachable', { port: network.port })}</Notice>}
    </Card>
  );
}

function PeerLinkLine({ link }: { link: PeerLink }) {
  const i18n = useI18n();
  const state = link.is_active ? 'active' : link.state;
  return (
    <div>
      <Status tone={link.is_active ? 'ok' : PEER_TONES[link.state]}>{i18n.t(`cluster_network.link.${state}`, { name: link.interface })}</Status>{' '}
      <code>{link.address}</code> {link.mbit_per_s !== undefined && i18n.t('cluster_network.link.speed', { speed: link.mbit_per_s })}
    </div>
  );
}
