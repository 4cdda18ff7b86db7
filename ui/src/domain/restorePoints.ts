// Merges the hosts' lists of restore points, and indexes them by instance.

import type { BackupInfo, RestorePoint as ListedPoint, RestorePointList } from '../api/generated/contract';
import { NO_INSTANCES, type Pool } from './pool';

export interface RestorePoint {
  /** The pool host on which to open it. */
  readonly hostId: string;
  readonly backup: BackupInfo;
  /** Its retention, and the pool host that reported it. */
  readonly listed: { readonly hostId: string; readonly point: ListedPoint };
}

/** Chooses a host for each point of a list: its instance's host if that shares the list, so that it can be restored in place. */
export function placeRestorePoints(pool: Pick<Pool, 'hosts' | 'instances'>, listedBy: string, list: RestorePointList): readonly RestorePoint[] {
  const connected = [...pool.hosts.values()].filter(({ link }) => link.state === 'connected');
  const sharing = connected.filter(({ host }) => host && list.hosts.includes(host.id));
  const instanceHosts = new Map(sharing.flatMap(({ id }) => (pool.instances.get(id) ?? NO_INSTANCES).map((instance) => [instance.id, id] as const)));
  return list.points.map((point) => {
    // The host that owns a repository needs no key for it.
    const owner = point.needs_key ? connected.find(({ host }) => host?.id === point.machine) : undefined;
    const hostId = owner?.id ?? instanceHosts.get(point.instance) ?? sharing.find(({ host }) => host?.id === point.taken_by)?.id ?? listedBy;
    return { hostId, backup: point, listed: { hostId: listedBy, point } };
  });
}

/** Orders by ownership epoch and sequence number, which a wrong clock cannot change. */
function isNewer(a: RestorePoint, b: RestorePoint): boolean {
  const [epochA, epochB] = [a.listed.point.epoch, b.listed.point.epoch];
  return epochA !== undefined && epochB !== undefined && epochA !== epochB ? epochA > epochB : a.listed.point.sequence > b.listed.point.sequence;
}

/** Maps each instance ID to its restore points, newest first. Each list is in that order, and several may have the same point. */
export function indexRestorePoints(lists: Iterable<readonly RestorePoint[]>): ReadonlyMap<string, readonly RestorePoint[]> {
  const byInstance = new Map<string, RestorePoint[]>();
  const seen = new Set<string>();
  for (const list of lists) {
    const positions = new Map<string, number>();
    for (const point of list) {
      const { instance, backup } = point.backup;
      if (seen.has(backup)) continue;
      seen.add(backup);
      const points = byInstance.get(instance) ?? [];
      byInstance.set(instance, points);
      const older = points.findIndex((other, index) => index >= (positions.get(instance) ?? 0) && isNewer(point, other));
      const position = older < 0 ? points.length : older;
      points.splice(position, 0, point);
      positions.set(instance, position + 1);
    }
  }
  return byInstance;
}

/** For each of the last `count` local calendar days, oldest first, whether it has a restore point. */
export function daysWithRestorePoint(points: readonly RestorePoint[], now: Date, count: number): readonly boolean[] {
  const days = new Set(points.map(({ backup }) => new Date(backup.taken_at).toDateString()));
  return Array.from({ length: count }, (_, index) => days.has(new Date(now.getFullYear(), now.getMonth(), now.getDate() - (count - 1 - index)).toDateString()));
}
