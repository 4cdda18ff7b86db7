// The pool's virtual IP: one address for services and port forwards, whichever host runs them.

import type { PoolHost } from '../api/generated/contract';
import { joinStateOf } from './clusterNetwork';
import { hostLanAddress } from './displayNames';
import type { Pool } from './pool';
import { hostsServing, poolAutomationOf } from './services';

type PoolHosts = Pick<Pool, 'hosts'>;

/** The connected hosts that take part in maintaining the virtual IP. */
export function virtualIpHosts(pool: PoolHosts): readonly PoolHost[] {
  return [...pool.hosts.values()].filter(({ link, host }) => link.state === 'connected' && host?.pool_address !== undefined);
}

/** Returns the virtual IP, or undefined if none is configured or no host can hold it. */
export function activeVirtualIp(pool: PoolHosts): string | undefined {
  return virtualIpHosts(pool).some(({ host }) => host?.pool_address?.trouble === undefined) ? poolAutomationOf(pool)?.address : undefined;
}

/** The best address at which this computer reaches a service: the virtual IP, or else that of a host that serves it. */
export function loadBalancerAddress(pool: PoolHosts, serviceId: string): string | undefined {
  const [host] = hostsServing(pool, serviceId);
  return activeVirtualIp(pool) ?? (host && (hostLanAddress(host) ?? 'localhost'));
}

/** Whether a virtual IP is useful, that is, whether instances can migrate between hosts. */
export function canUseVirtualIp(pool: PoolHosts): boolean {
  return [...pool.hosts.values()].filter((host) => joinStateOf(host) === 'linked').length > 1;
}

/** Whether a virtual IP would be useful but is not configured. */
export function needsVirtualIp(pool: PoolHosts): boolean {
  return canUseVirtualIp(pool) && poolAutomationOf(pool)?.address === undefined;
}

/** Returns an example address near the end of the hosts' subnet, which routers rarely assign by DHCP. */
export function exampleVirtualIp(pool: PoolHosts): string {
  const joined = [...pool.hosts.values()].filter((host) => joinStateOf(host) === 'linked');
  const [prefix] = joined.flatMap((host) => /^(\d+\.){3}(?=\d+$)/.exec(hostLanAddress(host) ?? '')?.[0] ?? []);
  return `${prefix ?? '192.168.1.'}250`;
}
