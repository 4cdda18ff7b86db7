import type { Instance, RestoreStatus } from '../api/generated/contract';
import { formatPercent } from './format';
import type { Message } from './message';
import type { Pool } from './pool';

export function describeRestoreProgress({ percent }: RestoreStatus, locale: string): Message {
  return percent === undefined ? { key: 'restoring.opening' } : { key: 'restoring.progress', values: { share: formatPercent(percent / 100, locale) } };
}

/** Says what a stalled restore means for the guest. Undefined unless the instance's restore is stalled. */
export function describeRestoreStall({ restoring, state, failure }: Pick<Instance, 'restoring' | 'state' | 'failure'>): Message | undefined {
  // Other data may arrive, which clears the restore's problem, while the guest still waits for its own.
  if (state === 'paused' && failure?.code === 'restore_incomplete') return { key: 'restoring.stalled.paused' };
  return restoring?.problem && { key: 'restoring.stalled' };
}

export function isRestoreStalled(instance: Instance): boolean {
  return describeRestoreStall(instance) !== undefined;
}

/** Returns why an instance's disks cannot be copied or changed now: a restore or a disk move has them to itself. */
export function disksReservedReason({ restoring, disk_move: diskMove }: Pick<Instance, 'restoring' | 'disk_move'>): Message | undefined {
  if (restoring) return { key: 'error.restore_incomplete' };
  return diskMove && { key: 'disk_move.in_progress' };
}

/** Returns whether the instance that has replaced an orphan still lacks data, so that only the orphan is complete. */
export function isReplacementRestoring(pool: Pool, { id, left_of: replaced }: Instance): boolean {
  if (replaced === undefined) return false;

  // The replacement can be renamed, and the orphan can migrate, so either link counts.
  return [...pool.instances.values()].some((instances) =>
    instances.some((instance) => instance.restoring && (instance.spec.name === replaced || findDisplaced(instance, instances)?.id === id)),
  );
}

/** Returns the first orphan that a host has made since it opened an instance's backup, which a restore in place does at once. */
function findDisplaced({ restored, rehearsal }: Instance, onSameHost: readonly Instance[]): Instance | undefined {
  if (!restored || rehearsal) return undefined;

  const delayMs = ({ created_at: createdAt }: Instance) => Date.parse(createdAt) - Date.parse(restored.at);
  const later = onSameHost.filter((instance) => instance.left_of !== undefined && delayMs(instance) >= 0);
  return later.sort((a, b) => delayMs(a) - delayMs(b))[0];
}
