// Rehearsals: what can be copied and from when, what a copy cannot do, and how long the copies last.

import type { ApiError, Instance, PoolHost, RehearsalCopy, RestorePoint } from '../api/generated/contract';
import { canRehearse } from './agentRevision';
import type { Message } from './message';
import { findInstance, type Pool } from './pool';
import { takeSnapshotDisabledReason } from './snapshots';

const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;

export const DEFAULT_LIFETIME_S = DAY_S;

/** Must match `REHEARSAL_LIFETIME_S` in the `api-types` crate. */
const LIFETIME_S_MAX = 7 * DAY_S;

/** The selectable lifetimes of a rehearsal, shortest first. */
export const LIFETIMES_S: readonly number[] = [HOUR_S, 4 * HOUR_S, DAY_S, 3 * DAY_S, LIFETIME_S_MAX];

/** An instance that is a copy in a rehearsal. */
export type CopyInstance = Instance & { readonly rehearsal: RehearsalCopy };

type ListedPoint = Pick<RestorePoint, 'instance' | 'name' | 'taken_at' | 'needs_key'>;

/** Returns why an action that would take a copy out of its rehearsal is disabled. Undefined for any other instance. */
export function sealedReason({ rehearsal }: Pick<Instance, 'rehearsal'>): Message | undefined {
  return rehearsal && { key: 'error.wrong_state.rehearsal' };
}

/** Returns why the instance with this ID, which may be deleted, cannot be copied from `source`. */
export function rehearseDisabledReason(pool: Pool, id: string, source: 'now' | 'restore_point'): Message | undefined {
  const found = findInstance(pool, id);
  if (found?.instance.rehearsal) return { key: 'rehearsal.blocked.copy' };

  if (source === 'now') {
    if (!found) return { key: 'rehearsal.blocked.deleted' };
    const { host, instance } = found;
    if (instance.spec.disks.length === 0) return { key: 'instance.diskless' };
    return unfitHostReason(host) ?? takeSnapshotDisabledReason(instance, host.link);
  }

  // The copy of a restore point goes to its original's host while that responds.
  const connected = [...pool.hosts.values()].filter(({ link }) => link.state === 'connected');
  const reasons = (found?.host.link.state === 'connected' ? [found.host] : connected).map(unfitHostReason);
  return reasons.length === 0 ? { key: 'blocked.link' } : commonReason(reasons);
}

/** Returns the first reason if every entry has one. */
export function commonReason(reasons: readonly (Message | undefined)[]): Message | undefined {
  return reasons.includes(undefined) ? undefined : reasons[0];
}

function unfitHostReason(host: PoolHost): Message | undefined {
  if (host.link.state !== 'connected') return { key: 'blocked.link' };
  if (!canRehearse(host)) return { key: 'error.version_mismatch.rehearsal', values: { machine: host.name } };
  return host.host?.network === 'pool' ? undefined : { key: 'rehearsal.blocked.user_mode', values: { host: host.name } };
}

/**
 * Explains that a copy does not fit, without the usual advice to choose another host, which a rehearsal does not offer.
 * `host` has the original of a copy of the present state. It is undefined for a restore point, whose host the agents choose.
 */
export function describeShortage({ code, details }: ApiError, host: string | undefined): Message | undefined {
  const { needed_mib: needed, free_mib: free } = details;
  const isShortage = code === 'insufficient_memory' || code === 'insufficient_disk';
  if (!isShortage || typeof needed !== 'number' || typeof free !== 'number') return undefined;

  return host === undefined ? { key: `rehearsal.${code}.point`, values: { needed, free } } : { key: `rehearsal.${code}`, values: { needed, free, host } };
}

/** Maps the IDs of the instances that the pool has, or has restore points of, to their names. */
export function listOriginals(pool: Pick<Pool, 'instances'>, points: readonly ListedPoint[]): ReadonlyMap<string, string> {
  const names = new Map([...pool.instances.values()].flat().map(({ id, spec }) => [id, spec.name]));

  // The points are listed newest first, so a deleted instance gets its last name.
  for (const { instance, name, needs_key: needsKey } of points) if (!needsKey && !names.has(instance)) names.set(instance, name);
  return names;
}

/** Lists the times of some instances' restore points, newest first, each with the IDs of those that have one then. */
export function listRestoreTimes(points: readonly ListedPoint[], ids: readonly string[]): readonly (readonly [time: string, ids: readonly string[]])[] {
  const times = new Map<string, readonly string[]>();
  for (const { instance, taken_at: time, needs_key: needsKey } of points) {
    const others = times.get(time) ?? [];
    if (!needsKey && ids.includes(instance) && !others.includes(instance)) times.set(time, [...others, instance]);
  }
  return [...times].sort(([a], [b]) => Date.parse(b) - Date.parse(a));
}

/** Lists the copies of a rehearsal, except those that are being deleted. */
export function listCopies(pool: Pick<Pool, 'instances'>, rehearsal: string): readonly CopyInstance[] {
  const isCopy = (instance: Instance): instance is CopyInstance => instance.rehearsal?.rehearsal === rehearsal && instance.state !== 'deleting';
  return [...pool.instances.values()].flat().filter(isCopy);
}

/** Returns when the first of `copies` expires. */
export function findEndMs(copies: readonly CopyInstance[]): number | undefined {
  return copies.length === 0 ? undefined : Math.min(...copies.map(({ rehearsal }) => Date.parse(rehearsal.expires_at)));
}

/** Lists the lifetimes that would extend `copies`, or else the longest. A lifetime counts from now, and one that ends sooner changes nothing. */
export function listExtensions(copies: readonly CopyInstance[], nowMs: number): readonly number[] {
  const endMs = findEndMs(copies) ?? nowMs;
  return LIFETIMES_S.filter((seconds) => seconds === LIFETIME_S_MAX || nowMs + seconds * 1000 > endMs);
}
