// Rules for working with several pools: their names and totals, and which instances can move between them.

import type { Instance, InstanceRequest, PoolHost, PoolPlacement, PoolSummary, Template } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { hasPassthrough } from './hardware';
import type { Message } from './message';
import { isMigrating } from './migration';
import { sealedReason } from './rehearsal';

/** ID of the pool that has this computer, and that cannot be forgotten. */
export const FIRST_POOL = '00000000-0000-0000-0000-000000000000';

export function poolName({ name }: { readonly name: string | null }, i18n: Pick<I18n, 't'>): string {
  return name ?? i18n.t('pools.first');
}

/** Adds up the capacity of all pools. */
export function sumPools(pools: readonly PoolSummary[]): Omit<PoolSummary, 'id' | 'name'> {
  const sum = (amount: Exclude<keyof PoolSummary, 'id' | 'name'>) => pools.reduce((total, pool) => total + pool[amount], 0);
  return {
    hosts: sum('hosts'),
    connected_hosts: sum('connected_hosts'),
    instances: sum('instances'),
    threads: sum('threads'),
    memory_allocated_mib: sum('memory_allocated_mib'),
    memory_free_mib: sum('memory_free_mib'),
    disk_allocated_mib: sum('disk_allocated_mib'),
    disk_free_mib: sum('disk_free_mib'),
  };
}

/** Returns the first pool that has a host for the instance. */
export function findPoolWithRoom(placements: readonly PoolPlacement[]): PoolPlacement | undefined {
  return placements.find(({ preview }) => preview.best !== null);
}

/** Returns a template for the same instance in another pool, which has other hosts, groups and storage. */
export function templateForOtherPool({ name_prefix, spec }: InstanceRequest): Template {
  const portable = { ...spec, disks: spec.disks.map(({ size_mib, limit }) => ({ size_mib, ...(limit && { limit }) })) };
  delete portable.placement;
  return { id: 'other-pool', title: name_prefix, name_prefix, spec: portable, catalogue: null };
}

/** Returns why an instance cannot move to another pool. Its host checks further conditions. */
export function poolMoveDisabledReason(instance: Instance, link: PoolHost['link']): Message | undefined {
  if (instance.rehearsal) return sealedReason(instance);
  if (link.state !== 'connected') return { key: 'blocked.link' };
  if (isMigrating(instance.moving)) return { key: 'migration.blocked.migrating' };
  if (instance.restoring) return { key: 'error.restore_incomplete' };
  if (instance.spec.placement?.service !== undefined) return { key: 'pools.move.blocked.service' };
  if (instance.copy) return { key: 'pools.move.blocked.replication' };
  return hasPassthrough(instance.spec) ? { key: 'pools.move.blocked.passthrough' } : undefined;
}
