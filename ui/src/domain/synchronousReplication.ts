// Synchronous replication: the state of a replica, and which instances can have one.

import type { Instance, InstanceReplication, PoolHost, SyncState } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import type { Message } from './message';
import { listStoragePools } from './storagePools';

/** The replication interval that selects synchronous replication. */
export const SYNCHRONOUS_INTERVAL = 0;

export type KnownSyncState = Exclude<SyncState, 'unknown'>;

export const SYNC_STATE_TONES = { in_sync: 'ok', resynchronizing: 'accent', stale: 'no' } as const;

export function isSynchronous(replication: InstanceReplication | undefined): boolean {
  return replication?.every_minutes === SYNCHRONOUS_INTERVAL;
}

/**
 * The state of a synchronous replica. Undefined with an interval or while the instance is stopped; the age of the last
 * checkpoint then describes the replica.
 */
export function syncStateOf({ copy, wanted_running: shouldRun }: Pick<Instance, 'copy' | 'wanted_running'>): KnownSyncState | undefined {
  if (!copy || !isSynchronous(copy)) return undefined;
  // A guest that is still starting has no state yet.
  if (copy.sync === undefined) return shouldRun ? 'resynchronizing' : undefined;
  return copy.sync === 'unknown' ? 'stale' : copy.sync;
}

/** Whether the replica is synchronous but may lack writes, so that HA does not start it. */
export function isOutOfSync(instance: Pick<Instance, 'copy' | 'wanted_running'>): boolean {
  return (syncStateOf(instance) ?? 'in_sync') !== 'in_sync';
}

/** Whether HA would start the instance's replica, given quorum. */
export function failsOverAutomatically(instance: Pick<Instance, 'copy' | 'wanted_running'>): boolean {
  return instance.copy?.is_guarded === true && !isOutOfSync(instance);
}

/** Names the state in a word or two, with the progress of a resynchronization if it is known. */
export function describeSyncState(state: KnownSyncState, percent: number | undefined, i18n: Pick<I18n, 't'>): string {
  return state === 'resynchronizing' && percent !== undefined ? i18n.t('sync.state.resynchronizing.percent', { percent }) : i18n.t(`sync.state.${state}`);
}

/** Returns why an instance cannot be replicated synchronously to `target`, even in a pool with HA. The hosts apply the same rules. */
export function synchronousDisabledReason({ engine, spec }: Instance, source: PoolHost, target: PoolHost): Message | undefined {
  if ((engine?.kind ?? spec.engine) === 'microvm') return { key: 'sync.blocked.microvm' };
  const targetIds = new Set(listStoragePools(target).map(({ id }) => id));
  const shared = listStoragePools(source).find(
    ({ id, name, kind }) => (kind === 'ceph' || targetIds.has(id)) && spec.disks.some(({ storage }) => storage === name),
  );
  return shared && { key: 'sync.blocked.shared', values: { storage: shared.name } };
}
