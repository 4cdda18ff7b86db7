// Scripted backup jobs. A run succeeds at once, except for the instance `nvr`.

import type { BackupAction, BackupJob, BackupRun, BackupStatus, PoolSnapshot } from '../../api/generated/contract';
import { jobCovers } from '../../domain/backupJobs';
import { BACKUP_STATUS, listBackupRecords } from './backups';

const NEXT_RUN_AT = new Date(Date.now() + 12 * 3_600_000).toISOString();

export class ScriptedBackupJobs {
  private readonly jobs = new Map<string, BackupJob>();
  private readonly runs: { readonly host: string; readonly run: BackupRun }[] = [];

  get isEmpty(): boolean {
    return this.jobs.size === 0;
  }

  /** Applies an action that changes a job, and ignores all others. */
  apply(pool: PoolSnapshot, action: BackupAction): void {
    const now = new Date().toISOString();
    if (action.kind === 'save_job')
      this.jobs.set(action.id, { id: action.id, spec: action.spec, recovery_key: 'age1qqqq', changed_at: now, scheduled_since: now });
    if (action.kind === 'delete_job') this.jobs.delete(action.id);
    if (action.kind !== 'run_job') return;
    for (const { id: host } of pool.machines) {
      const records = listBackupRecords(pool, host).filter(({ instance }) => listCoveredIds(pool, host, this.jobs.get(action.id)).includes(instance));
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

  /** Adds the jobs to the status that a host has under its own settings. */
  extendStatus(pool: PoolSnapshot, host: string, status: BackupStatus): BackupStatus {
    const all = [...this.jobs.values()];
    const jobs = all.map((job) => {
      const [lastRun] = this.listRuns(host, job.id);
      return { job, ...(!job.spec.is_paused && { next_run_at: NEXT_RUN_AT }), ...(lastRun && { last_run: lastRun }) };
    });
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

function listCoveredIds(pool: PoolSnapshot, hostId: string, job: BackupJob | undefined): readonly string[] {
  const host = pool.machines.find(({ id }) => id === hostId);
  if (!host || !job) return [];
  return pool.instances.filter(({ machine, instance }) => machine === hostId && jobCovers(job.spec, host, instance)).map(({ instance }) => instance.id);
}
