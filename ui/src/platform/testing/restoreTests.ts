// Scripted restore tests. A test passes at once, except that the backup of `mail` does not boot.

import type { BackupAction, BackupActionResult, BackupStatus, PoolSnapshot, RestoreTest, Schedule } from '../../api/generated/contract';

const CONSOLE_TAIL = '[    1.912] VFS: Cannot open root device "vda1"\n[    1.915] Kernel panic - not syncing: VFS: Unable to mount root fs';

export class ScriptedRestoreTests {
  private readonly schedules = new Map<string, Schedule | undefined>();
  private readonly results = new Map<string, readonly RestoreTest[]>();

  /** Answers an action on restore tests. Returns undefined for all others. */
  handle(pool: PoolSnapshot, action: BackupAction): BackupActionResult | undefined {
    if (action.kind === 'list_restore_tests') return { restore_tests: [...(this.results.get(action.instance) ?? [])] };
    if (action.kind === 'schedule_restore_tests') {
      this.schedules.set(action.job, action.schedule);
      return {};
    }
    if (action.kind !== 'test_restore') return undefined;
    const restored = { started_at: new Date().toISOString(), backup_taken_at: new Date(Date.now() - 5 * 3_600_000).toISOString(), restore_ms: 94_000 };
    const result: RestoreTest =
      pool.instances.find(({ instance }) => instance.id === action.instance)?.instance.spec.name === 'mail'
        ? {
            ...restored,
            outcome: 'boot_failed',
            problem: { code: 'guest_panicked', message: 'the guest kernel panicked', details: {} },
            console_tail: CONSOLE_TAIL,
          }
        : { ...restored, outcome: 'passed', boot_ms: 12_000 };
    this.results.set(action.instance, [result, ...(this.results.get(action.instance) ?? [])]);
    return {};
  }

  /** Adds the tests to the status in another action's result. */
  extend(result: BackupActionResult): BackupActionResult {
    return result.backups ? { ...result, backups: this.extendStatus(result.backups) } : result;
  }

  private extendStatus(status: BackupStatus): BackupStatus {
    const jobs = status.jobs?.map((entry) => {
      const schedule = this.schedules.get(entry.job.id);
      return { ...entry, ...(schedule && { restore_tests: { schedule } }) };
    });
    const isScheduled = jobs?.some(({ restore_tests: tests }) => tests) === true;
    const instances = status.instances.map((record) => {
      const [last] = this.results.get(record.instance) ?? [];
      const passed = last?.outcome === 'passed' && { last_passed: last };
      return { ...record, restore_test: { is_scheduled: isScheduled, is_running: false, is_overdue: false, ...(last && { last }), ...passed } };
    });
    return { ...status, instances, ...(jobs && { jobs }) };
  }
}
