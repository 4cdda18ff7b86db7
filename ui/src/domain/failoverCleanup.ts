// Finds what remains to be cleaned up on a host after a failover, or after a restore in place.

import type { PlanExecution, PoolHost } from '../api/generated/contract';
import type { Message } from './message';
import { findPendingMigrations } from './planExecution';
import { NO_INSTANCES, type Pool } from './pool';
import { isReplacementRestoring } from './restoring';

/** After this long on its new host, an instance no longer counts as displaced. */
const DISPLACED_MAX_AGE_MS = 24 * 3_600_000;

/** The remaining effects of one host's failure, or of restores on it. */
export interface FailoverCleanup {
  readonly host: PoolHost;
  /** Whether instances have failed over from the host. Orphans alone prove no outage, because a restore leaves one too. */
  readonly hasReturned: boolean;
  /** Ids of the instances that failed over to other hosts and have no pending migration. */
  readonly displaced: readonly string[];
  /** The plan that is currently migrating displaced instances back. */
  readonly plan: PlanExecution | undefined;
  /** Ids of the orphaned instances on this host that are no longer needed. */
  readonly orphans: readonly string[];
}

/** Returns an entry for each connected host that has something to clean up. */
export function findFailoverCleanups(pool: Pool, nowMs: number): readonly FailoverCleanup[] {
  const pending = findPendingMigrations(pool);
  const recentlyRecovered = [...pool.instances.values()].flat().filter(({ recovered }) => recovered && nowMs - Date.parse(recovered.at) < DISPLACED_MAX_AGE_MS);
  return [...pool.hosts.values()].flatMap((host) => {
    if (host.link.state !== 'connected') return [];
    const instances = pool.instances.get(host.id) ?? NO_INSTANCES;
    const failedOver = recentlyRecovered.filter((instance) => instance.recovered?.from === host.host?.id && !instances.includes(instance)).map(({ id }) => id);
    const displaced = failedOver.filter((id) => !pending.has(id));
    const plan = failedOver.map((id) => pending.get(id)).find((migration) => migration?.plan && migration.to === host.host?.id)?.plan;
    const orphans = instances
      .filter((instance) => instance.left_of !== undefined && instance.state !== 'deleting' && !isReplacementRestoring(pool, instance))
      .map(({ id }) => id);
    return plan || displaced.length + orphans.length > 0 ? [{ host, hasReturned: failedOver.length > 0, displaced, plan, orphans }] : [];
  });
}

export function describeCleanup({ hasReturned }: FailoverCleanup, hostName: string): Message {
  return { key: hasReturned ? 'ha.failback.title' : 'ha.failback.title.orphans', values: { host: hostName } };
}
