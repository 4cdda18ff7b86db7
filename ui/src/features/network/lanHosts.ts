import type { PoolHost } from '../../api/generated/contract';

/** Returns the host by way of which the LAN networks are read and changed. An older agent lists no interfaces. */
export function findLanEntryHost(hosts: Iterable<PoolHost>): PoolHost | undefined {
  const candidates = [...hosts].filter(({ link, host }) => link.state === 'connected' && host?.hardware?.lan_interfaces !== undefined);
  return candidates.find(({ host }) => host?.links !== undefined) ?? candidates[0];
}

/** Lists the hosts that could have a network of `entry`'s pool. */
export function listLanHosts(hosts: Iterable<PoolHost>, entry: PoolHost | undefined): readonly PoolHost[] {
  return [...hosts].filter(({ host }) => host && host.witness !== true && host.pool?.id === entry?.host?.pool?.id);
}
