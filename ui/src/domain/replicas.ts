// The state of replicas: which one a failover would use, how current it is, and how much data a failover lost.

import type { Instance, PoolHost, ReplicaLocation } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatElapsed } from './format';
import type { Pool } from './pool';

/**
 * The replica that a failover would start from. After the replica host changes, this remains the previous replica
 * until the new one is complete.
 */
export function completeReplica({ copy }: Pick<Instance, 'copy'>): ReplicaLocation | undefined {
  return copy?.taken_at === undefined ? copy?.previous : { machine: copy.machine, taken_at: copy.taken_at };
}

/** Describes the data lost in a failover, given the seconds of missing writes. */
export function describeLostWrites(seconds: number, i18n: Pick<I18n, 't' | 'locale'>): string {
  return seconds === 0 ? i18n.t('ha.lost_writes.none') : i18n.t('ha.lost_writes', { time: formatElapsed(seconds * 1000, i18n.locale) });
}

/** An instance that can have a replica, and the state of that replica. */
export interface ReplicationEntry {
  readonly instance: Instance;
  readonly host: PoolHost;
  readonly replica: ReplicaLocation | undefined;
  /** `late` and `failing` are as reported by the instance's host. */
  readonly state: 'disabled' | 'initial' | 'current' | 'late' | 'failing';
}

/**
 * Whether an instance has data that only a replica would keep available. Service members are stateless or replicate to
 * each other, an orphan has been replaced, and a copy in a rehearsal is there to be discarded.
 */
export function needsReplica({ spec, left_of: leftOf, rehearsal }: Instance): boolean {
  return spec.disks.length > 0 && spec.placement?.service === undefined && leftOf === undefined && !rehearsal;
}

/** Lists the instances that are replicated or need to be. */
export function listReplicationEntries(pool: Pick<Pool, 'hosts' | 'instances'>): readonly ReplicationEntry[] {
  const isEligible = (instance: Instance) => instance.copy !== undefined || needsReplica(instance);
  return [...pool.hosts.values()].flatMap((host) => {
    const lateNames = new Set(host.host?.health?.problems.flatMap((problem) => (problem.kind === 'replication_late' ? problem.instances : [])));
    return (pool.instances.get(host.id) ?? [])
      .filter(isEligible)
      .map((instance) => ({ instance, host, replica: completeReplica(instance), state: replicationState(instance, lateNames) }));
  });
}

function replicationState(instance: Instance, lateNames: ReadonlySet<string>): ReplicationEntry['state'] {
  if (!instance.copy) return 'disabled';
  if (instance.copy.problem) return 'failing';
  if (!completeReplica(instance)) return 'initial';
  return lateNames.has(instance.spec.name) ? 'late' : 'current';
}
