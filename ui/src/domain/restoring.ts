import type { Instance, RestoreStatus } from '../api/generated/contract';
import { formatPercent } from './format';
import type { Message } from './message';
import type { Pool } from './pool';

export function describeRestoreProgress({ percent }: RestoreStatus, locale: string): Message {
  return percent === undefined ? { key: 'restoring.opening' } : { key: 'restoring.progress', values: { share: formatPercent(percent / 100, locale) } };
}

/** Returns why an instance's disks cannot be copied or changed now: a restore or a disk move has them to itself. */
export function disksReservedReason({ restoring, disk_move: diskMove }: Pick<Instance, 'restoring' | 'disk_move'>): Message | undefined {
  if (restoring) return { key: 'error.restore_incomplete' };
  return diskMove && { key: 'disk_move.in_progress' };
}

/** Returns whether the instance that has replaced an orphan still lacks data, so that only the orphan is complete. */
export function isReplacementRestoring(pool: Pool, { left_of: replaced }: Instance): boolean {
  if (replaced === undefined) return false;
  return [...pool.instances.values()].some((instances) => instances.some(({ spec, restoring }) => restoring && spec.name === replaced));
}
