// Scripted backup jobs. A run succeeds at once, except for the instance `nvr`.

import type { BackupAction, BackupJob, BackupRun, BackupStatus, PoolHost, PoolSnapshot } from '../../api/generated/contract';
import { jobCovers } from '../../domain/backupJobs';
import { BACKUP_STATUS, listBackupRecords } from './backups';

const NEXT_RUN_AT = new Date(Date.now() + 12 * 3_600_000).toISOString();
const CREATED_AT = '2026-01-01T00:00:00Z';

export class ScriptedBackupJobs {
  private readonly jobs = new Map<string, BackupJob>();
  private readonly runs: { readonly host: string; readonly run: BackupRun }[] = [];

  /** Hosts with a job of their own. Until it is edited, that has the settings in `BACKUP_STATUS`. */
  readonly hosts = new Set<string>();

  get hasPoolJobs(): boolean {
    return [...this.jobs.values()].some(({ spec }) => spec.host === undefined);
  }

  private list(pool: PoolSnapshot): BackupJob[] {
    const saved = [...this.jobs.values()];
    const owners = pool.machines.filter(({ id }) => this.hosts.has(id));
    const own = owners.map((owner) => saved.find(({ spec }) => spec.host !== undefined && spec.host === owner.host?.id) ?? buildHostJob(pool, owner));
    return [...saved.filter(({ spec }) => spec.host === undefined), ...own];
  }

  /** Applies an action that changes a job, and ignores all others. */
  apply(pool: PoolSnapshot, action: BackupAction): void {
    const now = new Date().toISOString();
    if (action.kind === 'save_job')
      this.jobs.set(action.id, { id: action.id, spec: action.spec, recovery_key: 'age1qqqq', changed_at: now, scheduled_since: now });
    if (action.kind !== 'save_job' && action.kind !== 'delete_job' && action.kind !== 'run_job') return;

    const job = this.jobs.get(action.id) ?? this.list(pool).find(({ id }) => id === action.id);
    const owner = pool.machines.find(({ host }) => job?.spec.host !== undefined && host?.id === job.spec.host);
    if (owner && action.kind === 'save_job') this.hosts.add(owner.id);
    if (owner && action.kind === 'delete_job') this.hosts.delete(owner.id);
    if (action.kind === 'delete_job') this.jobs.delete(action.id);
    if (action.kind !== 'run_job') return;
    for (const { id: host } of pool.machines) {
      const records = listBackupRecords(pool, host).filter(({ instance }) => listCoveredIds(pool, host, job).includes(instance));
      const results = records.map(({ instance, name, added_mib: added, problem }) => ({
        instance,
        name,
        added_mib: problem ? 0 : added,
        finished_at: now,
        ...(problem && { problem }),
      }));
      if (results.length > 0) this.runs.unshift({ host, run: { job: action.id, scheduled_at: now, is_manual: true, results } });
    }
  }

  listRuns(host: string, job: string): BackupRun[] {
    return this.runs.filter((part) => part.host === host && part.run.job === job).map(({ run }) => run);
  }

  /** Adds the jobs to the status that a host has without the pool's jobs. */
  extendStatus(pool: PoolSnapshot, host: string, status: BackupStatus): BackupStatus {
    const jobs = this.list(pool).map((job) => {
      const [lastRun] = this.listRuns(host, job.id);
      return { job, ...(!job.spec.is_paused && { next_run_at: NEXT_RUN_AT }), ...(lastRun && { last_run: lastRun }) };
    });
    const all = this.list(pool).filter(({ spec }) => spec.host === undefined);
    const job = all.find((candidate) => listCoveredIds(pool, host, candidate).length > 0);
    if (!job) return { ...status, jobs };
    const covered = all.filter(({ spec }) => !spec.is_paused).flatMap((active) => listCoveredIds(pool, host, active));
    const instances = listBackupRecords(pool, host).map((record) => ({
      ...record,
      is_left_out: !covered.includes(record.instance) && (!status.keep || record.is_left_out),
    }));
    return { ...(BACKUP_STATUS.check && { check: BACKUP_STATUS.check }), ...status, jobs, instances, target: job.spec.target };
  }
}

function buildHostJob(pool: PoolSnapshot, owner: PoolHost): BackupJob {
  const records = listBackupRecords(pool, owner.id);
  const instances = records.filter((record) => !record.is_left_out).map((record) => record.instance);
  const spec = {
    name: `${owner.name} only`,
    schedule: { start: '02:00', time_zone: 'UTC', days: [], every_hours: 24 },
    host: owner.host?.id ?? owner.id,
    ...(instances.length < records.length && { selection: { instances, groups: [] } }),
    retention: { daily: 7, weekly: 8, monthly: 0 },
    target: { folder: '/mnt/nas' },
    is_paused: false,
  };
  return { id: `job-of-${owner.id}`, spec, recovery_key: 'age1qqqq', changed_at: CREATED_AT, scheduled_since: CREATED_AT };
}

function listCoveredIds(pool: PoolSnapshot, hostId: string, job: BackupJob | undefined): readonly string[] {
  const host = pool.machines.find(({ id }) => id === hostId);
  if (!host || !job) return [];
  return pool.instances.filter(({ machine, instance }) => machine === hostId && jobCovers(job.spec, host, instance)).map(({ instance }) => instance.id);
}
