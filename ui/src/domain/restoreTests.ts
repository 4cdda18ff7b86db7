// Derives the state of restore tests from the hosts' backup reports.

import type { RestoreTestOutcome, RestoreTestStatus, Schedule } from '../api/generated/contract';
import type { BackupReports } from './backupCoverage';
import { defaultSchedule } from './schedule';

/** The outcome of an instance's last test, or what has happened since. */
export type RestoreTestState = RestoreTestOutcome | 'untested' | 'running' | 'postponed' | 'overdue';

export function isFailure(outcome: RestoreTestOutcome | undefined): outcome is 'restore_failed' | 'boot_failed' {
  return outcome === 'restore_failed' || outcome === 'boot_failed';
}

/** A failure stays visible while the next test is late or postponed, because nothing has disproved it. */
export function restoreTestStateOf({ last, is_running: isRunning, is_overdue: isOverdue, postponed }: RestoreTestStatus): RestoreTestState {
  if (isRunning) return 'running';
  const outcome = last?.outcome;
  if (isFailure(outcome)) return outcome;
  if (isOverdue) return 'overdue';
  return postponed ? 'postponed' : (outcome ?? 'untested');
}

/** Returns a job's test schedule, as the first host that has one reports it. */
export function findRestoreTestSchedule(jobId: string, reports: BackupReports): Schedule | undefined {
  const statuses = [...reports.values()].flatMap(({ status }) => status?.jobs ?? []);
  return statuses.find(({ job, restore_tests: tests }) => job.id === jobId && tests)?.restore_tests?.schedule;
}

/** Sunday morning, after the night's backups. */
export function defaultRestoreTestSchedule(): Schedule {
  return { ...defaultSchedule(), start: '05:00', days: [7] };
}
