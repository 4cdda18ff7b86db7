// What the HA page says about hosts that are down.

import type { PoolHost } from '../api/generated/contract';
import { summarizeHa } from './highAvailability';
import type { Pool } from './pool';

/** An instance that a failover has brought to `host`. */
interface Failover {
  readonly id: string;
  readonly name: string;
  readonly host: PoolHost;
  /** Agent id of the failed host. */
  readonly from: string;
  readonly at: string;
}

/** A host that is down, and what that has meant for HA. */
export interface Outage {
  readonly host: PoolHost;
  readonly isVoter: boolean;
  readonly failovers: readonly Failover[];
}

/** Returns the unreachable hosts that count towards quorum, or from which instances have failed over. */
export function findOutages(pool: Pool): readonly Outage[] {
  const hosts = [...pool.hosts.values()];
  const voters = summarizeHa(pool)?.voters ?? [];
  const failovers = hosts.flatMap((host) =>
    (pool.instances.get(host.id) ?? []).flatMap(({ id, spec, recovered }) => (recovered ? [{ id, name: spec.name, host, ...recovered }] : [])),
  );

  return hosts
    .filter(({ link }) => link.state === 'unreachable')
    .map((host) => ({ host, isVoter: voters.includes(host), failovers: failovers.filter(({ from }) => from === host.host?.id) }))
    .filter((outage) => outage.isVoter || outage.failovers.length > 0);
}
