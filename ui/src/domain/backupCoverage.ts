// Derives the backup state of each instance, and of the pool, from the hosts' reports.

import type { ApiError, BackupActionResult, BackupStatus, Instance, InstanceBackup, PoolHost } from '../api/generated/contract';
import { makesBackups } from './backups';
import { NO_INSTANCES, type Pool } from './pool';

/** A host's backup status, or the error that prevented reading it. */
export interface BackupReport {
  readonly status: BackupStatus | undefined;
  readonly obstacles?: BackupActionResult['obstacles'];
  readonly error: ApiError | undefined;
}

/** Reports by host ID. A host that is not connected, or has not responded yet, has no entry. */
export type BackupReports = ReadonlyMap<string, BackupReport>;

/** The backup states of an instance, most urgent first. */
export const BACKUP_STATES = [
  /** The last attempt failed, or the host cannot read its backup settings. */
  'failed',
  /** Jobs include the instance, but its host cannot use or reach their target. */
  'blocked',
  /** Two scheduled backups were missed. */
  'overdue',
  /** No schedule includes the instance. */
  'unprotected',
  /** The host is not connected, or did not report its status. */
  'unknown',
  /** The first backup to the current target has not finished yet. */
  'pending',
  'succeeded',
  /** The instance has no disk to back up. */
  'diskless',
  'loading',
] as const;

export type BackupState = (typeof BACKUP_STATES)[number];

/** The backup state of one instance, whichever schedule produced it. */
export interface BackupCoverage {
  readonly host: PoolHost;
  readonly instance: Instance;
  readonly state: BackupState;
  /** The host's record of the instance's backups. An instance that was later excluded still has one. */
  readonly record: InstanceBackup | undefined;
  /** The cause of the states `failed`, `blocked` and `unknown`, if the host gave one. */
  readonly error: ApiError | undefined;
  /** Whether its host can run none of the jobs that include it. Stays true when an attempt makes the state `failed`. */
  readonly isBlocked: boolean;
}

/** Why an instance's last backup failed. One that waits for the end of a migration has not failed. */
export function failureOf(record: InstanceBackup | undefined): ApiError | undefined {
  return record?.problem?.details['why'] === 'migrating' ? undefined : record?.problem;
}

export function backupCoverageOf(host: PoolHost, instance: Instance, reports: BackupReports): BackupCoverage {
  const report = reports.get(host.id);
  const record = report?.status?.instances.find((entry) => entry.instance === instance.id);

  const obstacle = report?.obstacles?.[instance.id];
  const isBlocked = obstacle === 'target_unusable' || obstacle === 'target_down';
  const targetProblem = isBlocked ? report?.status?.jobs?.find(({ job, problem }) => problem && !job.spec.is_paused)?.problem : undefined;
  const error = failureOf(record) ?? report?.status?.settings_problem ?? report?.error ?? targetProblem;

  return { host, instance, state: backupStateOf(host, instance, report, record, isBlocked), record, error, isBlocked };
}

function backupStateOf(
  host: PoolHost,
  instance: Instance,
  report: BackupReport | undefined,
  record: InstanceBackup | undefined,
  isBlocked: boolean,
): BackupState {
  if (instance.spec.disks.length === 0) return 'diskless';
  if (host.link.state !== 'connected') return 'unknown';
  if (!report) return 'loading';
  if (!report.status) return 'unknown';
  if (report.status.settings_problem) return 'failed';
  if (record ? record.is_left_out : !makesBackups(report.status)) return 'unprotected';
  if (failureOf(record)) return 'failed';
  // The last backup may have succeeded, but no other will follow it.
  if (isBlocked) return 'blocked';
  if (record?.is_late) return 'overdue';
  return record?.taken_at === undefined ? 'pending' : 'succeeded';
}

/** The backup state of every instance in the pool, except the copies in a rehearsal, which have none. */
export function listBackupCoverage(pool: Pick<Pool, 'hosts' | 'instances'>, reports: BackupReports): readonly BackupCoverage[] {
  return [...pool.hosts.values()].flatMap((host) => {
    const instances = (pool.instances.get(host.id) ?? NO_INSTANCES).filter(({ rehearsal }) => !rehearsal);
    return instances.map((instance) => backupCoverageOf(host, instance, reports));
  });
}

/**
 * The number of instances in each state. `scheduled` counts those that are known to be in a schedule, and `runnable`
 * those of them whose host can run it.
 */
export type BackupSummary = Readonly<Record<BackupState | 'scheduled' | 'runnable', number>>;

const SCHEDULED_STATES: readonly BackupState[] = ['failed', 'blocked', 'overdue', 'pending', 'succeeded'];

export function summarizeBackups(coverage: readonly BackupCoverage[]): BackupSummary {
  const counts = { failed: 0, blocked: 0, overdue: 0, unprotected: 0, unknown: 0, pending: 0, succeeded: 0, diskless: 0, loading: 0 };
  for (const { state } of coverage) counts[state] += 1;

  const scheduled = coverage.filter(({ state }) => SCHEDULED_STATES.includes(state));
  return { ...counts, scheduled: scheduled.length, runnable: scheduled.filter(({ isBlocked }) => !isBlocked).length };
}

/** Whether an instance will get no further backups, or is still without any. */
export function isNotBackedUp({ state, record, isBlocked }: BackupCoverage, hasRestorePoint: boolean): boolean {
  if (!SCHEDULED_STATES.includes(state)) return state === 'unprotected';

  // The record knows only of the current target.
  return isBlocked || (record?.taken_at === undefined && !hasRestorePoint);
}
