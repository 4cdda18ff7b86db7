// Locked S3 targets, and their earlier states.

import type { LockPoint, RemoteTarget, TargetLockStatus } from '../api/generated/contract';
import type { BackupReports } from './backupCoverage';

export const LOCK_DAYS_MAX = 365;

/** The lock of a target on all hosts. The worst host decides its state. */
export interface PoolTargetLock {
  readonly days: number;
  readonly state: 'failing' | 'unproven' | 'proven';
}

export function summarizeLock(reports: BackupReports, { id }: Pick<RemoteTarget, 'id'>): PoolTargetLock | undefined {
  const parts: readonly TargetLockStatus[] = [...reports.values()].flatMap(({ status }) => status?.target_locks?.find(({ target }) => target === id) ?? []);
  if (parts.length === 0) return undefined;

  const days = Math.min(...parts.map((part) => part.days));
  if (parts.some(({ problem }) => problem !== undefined)) return { days, state: 'failing' };
  return { days, state: parts.some(({ proven_at: provenAt }) => provenAt !== undefined) ? 'proven' : 'unproven' };
}

/** Returns undefined unless the text is a whole number of days within the limits. */
export function parseLockDays(text: string): number | undefined {
  const days = /^\d+$/.test(text.trim()) ? Number(text) : 0;
  return days >= 1 && days <= LOCK_DAYS_MAX ? days : undefined;
}

/** The folder that names a target's state at the end of a minute, which is the value of a `datetime-local` input. */
export function folderAsOf(folder: string, minute: string): string | undefined {
  const start = new Date(minute).getTime();
  return Number.isNaN(start) ? undefined : `${folder}@${new Date(start + 59_999).toISOString()}`;
}

/** Formats a time as the value of a `datetime-local` input. */
export function toLocalMinute(time: string): string {
  const date = new Date(time);
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

/** The times of the first and the last lock point. As in a restore, those with a doubtful date count only if all have one. */
export function findLockedPeriod(points: readonly LockPoint[]): { readonly first: string; readonly last: string } | undefined {
  const confirmed = points.filter((point) => point.is_date_confirmed);
  const usable = confirmed.length > 0 ? confirmed : points;
  const [first, last] = [usable[0], usable.at(-1)];
  return first && last && { first: first.taken_at, last: last.taken_at };
}
