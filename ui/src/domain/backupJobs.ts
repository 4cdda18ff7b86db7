// Combines the hosts' views of the backup jobs, and their parts of each run.

import type { BackupDestination, BackupJob, BackupJobSpec, BackupRun, BackupRunResult, BackupSelection, Instance, PoolHost } from '../api/generated/contract';
import type { BackupReports } from './backupCoverage';
import { isSameTarget, listBackupHosts } from './backups';
import { NO_INSTANCES, type Pool } from './pool';

/** The result of a run for one instance, and the host that produced it. */
export interface RunResult extends BackupRunResult {
  readonly hostId: string;
}

export const RESULT_STATES = ['failed', 'queued', 'succeeded'] as const;

export type ResultState = (typeof RESULT_STATES)[number];

export function resultStateOf({ finished_at: finishedAt, problem }: BackupRunResult): ResultState {
  if (problem) return 'failed';
  return finishedAt === undefined ? 'queued' : 'succeeded';
}

const CLOCK_SKEW_MAX_MS = 3_600_000;

/** A run on all hosts. */
export interface PoolRun {
  readonly id: string;
  readonly scheduledAt: string;
  readonly isManual: boolean;
  readonly results: readonly RunResult[];
}

/** An instance that migrated during a run has a result on each host. The best one counts, but hides no failure. */
function combineResults(first: RunResult, second: RunResult): RunResult {
  const rank = (result: RunResult) => RESULT_STATES.indexOf(resultStateOf(result));
  const [best, other] = rank(first) < rank(second) ? [second, first] : [first, second];
  const earlierProblem = best.earlier_problem ?? other.problem ?? other.earlier_problem;

  return {
    ...best,
    is_added_later: first.is_added_later === true && second.is_added_later === true,
    ...(earlierProblem && resultStateOf(best) === 'succeeded' && { earlier_problem: earlierProblem }),
  };
}

/** Merges the hosts' parts into whole runs, newest first. */
export function mergeRuns(parts: Iterable<readonly [hostId: string, runs: readonly BackupRun[]]>): readonly PoolRun[] {
  const merged = new Map<string, { run: BackupRun; results: Map<string, RunResult> }>();
  const dates = new Map<string, number>();
  for (const [hostId, runs] of parts) {
    let dateMs = 0;
    for (const run of runs) {
      const id = `${run.scheduled_at}-${String(run.is_manual)}`;
      // A run from a clock that was ahead follows the one that its host lists before it.
      if (Date.parse(run.scheduled_at) <= Date.now() + CLOCK_SKEW_MAX_MS) dateMs = Date.parse(run.scheduled_at);
      dates.set(id, Math.max(dateMs, dates.get(id) ?? 0));
      const results = merged.get(id)?.results ?? new Map<string, RunResult>();
      merged.set(id, { run, results });
      for (const result of run.results) {
        const known = results.get(result.instance);
        const part = { ...result, hostId };
        results.set(result.instance, known ? combineResults(known, part) : part);
      }
    }
  }
  const runs = [...merged].map(([id, { run, results }]) => ({ id, scheduledAt: run.scheduled_at, isManual: run.is_manual, results: [...results.values()] }));
  return runs.sort((a, b) => (dates.get(b.id) ?? 0) - (dates.get(a.id) ?? 0));
}

/** A job of the pool, in the latest version that any host reports. */
export interface PoolJob {
  readonly job: BackupJob;
  readonly nextRunAt: string | undefined;
  readonly lastRun: PoolRun | undefined;
}

export function listPoolJobs(reports: BackupReports): readonly PoolJob[] {
  const views = [...reports].flatMap(([hostId, { status }]) => (status?.jobs ?? []).map((view) => ({ hostId, ...view })));
  views.sort((a, b) => Date.parse(a.job.changed_at) - Date.parse(b.job.changed_at));
  const latest = new Map(views.map((view) => [view.job.id, view]));
  const jobs = [...latest.values()].map(({ job, next_run_at: nextRunAt }) => {
    const parts = views.filter((view) => view.job.id === job.id).map(({ hostId, last_run: run }) => [hostId, run ? [run] : []] as const);
    return { job, nextRunAt, lastRun: mergeRuns(parts)[0] };
  });
  return jobs.sort((a, b) => a.job.spec.name.localeCompare(b.job.spec.name));
}

/** Starts the IDs of the self-test's instances. */
const THROWAWAY_ID_PREFIX = '5e1f7e57-0000-80';

/** Whether a selection includes an instance. No selection includes all of the user's. */
export function isSelected(selection: BackupSelection | undefined, id: string, group: string | undefined): boolean {
  if (!selection) return !id.startsWith(THROWAWAY_ID_PREFIX);
  return selection.instances.includes(id) || (group !== undefined && selection.groups.includes(group));
}

type JobScope = Pick<BackupJobSpec, 'host' | 'selection' | 'target'>;

/** Whether a job runs on the host with this agent ID. The host that stores the backups is left out. */
export function runsOn({ host, target }: JobScope, agentId: string | undefined): boolean {
  return (host === undefined || host === agentId) && (target.machine === undefined || target.machine !== agentId);
}

/** Whether a job backs up an instance while it is on `host`. The agent's rule is tested with the same `jobCoverage.cases.json`. */
export function jobCovers(job: JobScope, host: PoolHost, { id, spec, rehearsal }: Instance): boolean {
  const hasData = spec.disks.length > 0 && !rehearsal;
  return hasData && runsOn(job, host.host?.id) && isSelected(job.selection, id, spec.placement?.group ?? undefined);
}

/** The instances of one host that a job backs up. */
export function listCoveredInstances(spec: JobScope, pool: Pick<Pool, 'instances'>, host: PoolHost): readonly Instance[] {
  return (pool.instances.get(host.id) ?? NO_INSTANCES).filter((instance) => jobCovers(spec, host, instance));
}

/** The targets of some jobs, each once. */
export function listJobTargets(jobs: readonly PoolJob[]): readonly BackupDestination[] {
  const targets = jobs.map(({ job }) => job.spec.target);
  return targets.filter((target, index) => targets.findIndex((other) => isSameTarget(other, target)) === index);
}

/**
 * The connected hosts that accept a change of the jobs, or of one `job`, for the whole pool. A 0.4.0 agent does not
 * know the jobs of single hosts.
 */
export function listJobHosts(pool: Pick<Pool, 'hosts'>, reports: BackupReports, job?: BackupJob): readonly PoolHost[] {
  return listBackupHosts(pool.hosts.values()).filter(({ id }) => {
    const known = reports.get(id)?.status?.jobs;
    return known !== undefined && (job?.spec.host === undefined || known.some((other) => other.job.id === job.id));
  });
}
