import { expect, it } from 'vitest';

import type { ApiError, BackupJobSpec, BackupJobStatus, BackupObstacle, BackupStatus, InstanceBackup } from '../api/generated/contract';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import { isNotBackedUp, listBackupCoverage, summarizeBackups } from './backupCoverage';
import { RETENTION_PRESETS } from './backups';
import { poolFromSnapshot } from './pool';
import { defaultSchedule } from './schedule';

const NO_FOLDER: ApiError = { code: 'backup_failed', message: 'directory /mnt/nas does not exist on this host', details: {} };
const NEVER_BACKED_UP: InstanceBackup = { instance: fixtureId(100_001), name: 'web', added_mib: 0, size_mib: 0, is_late: false, is_left_out: false };
const BACKED_UP: InstanceBackup = { ...NEVER_BACKED_UP, taken_at: '2026-03-02T02:00:00Z' };

function job(problem: ApiError | undefined, change: Partial<BackupJobSpec> = {}): BackupJobStatus {
  const spec = { name: 'Nightly', schedule: defaultSchedule(), retention: RETENTION_PRESETS.week, target: { folder: '/mnt/nas' }, is_paused: false, ...change };
  return { job: { id: 'nightly', spec, recovery_key: '', changed_at: '', scheduled_since: '' }, ...(problem && { problem }) };
}

function coverageOf(status: BackupStatus, obstacle?: BackupObstacle) {
  const obstacles = obstacle && { [BACKED_UP.instance]: obstacle };
  const pool = poolFromSnapshot(buildPool([{ number: 2, name: 'atlas', gib: 8 }], [{ number: 1, host: 2, name: 'web', mib: 512, snapshots: [] }]));
  const [coverage] = listBackupCoverage(pool, new Map([[fixtureId(2), { status, obstacles, error: undefined }]]));
  if (!coverage) throw new Error('expected an instance');
  return coverage;
}

it('does not count an instance as backed up once its host cannot use the target', () => {
  const coverage = coverageOf({ instances: [BACKED_UP], jobs: [job(NO_FOLDER), job(undefined, { is_paused: true })] }, 'target_unusable');
  expect(coverage).toMatchObject({ state: 'blocked', error: NO_FOLDER });
  expect(summarizeBackups([coverage])).toMatchObject({ succeeded: 0, scheduled: 1, runnable: 0 });
  expect(isNotBackedUp(coverage, true)).toBe(true);
});

it('still knows of the unusable target after a backup has failed on it', () => {
  const coverage = coverageOf({ instances: [{ ...BACKED_UP, problem: NO_FOLDER }], jobs: [job(NO_FOLDER)] }, 'target_unusable');
  expect(summarizeBackups([coverage])).toMatchObject({ failed: 1, runnable: 0 });
});

it('counts an instance as blocked only if the recovery report does', () => {
  const status = { instances: [BACKED_UP], jobs: [job(NO_FOLDER), job(undefined)] };
  expect([coverageOf(status).state, coverageOf(status, 'target_down').state]).toEqual(['succeeded', 'blocked']);
});

it('counts the restore points on an earlier target as backups', () => {
  const coverage = coverageOf({ instances: [NEVER_BACKED_UP], jobs: [job(undefined)] });
  expect(isNotBackedUp(coverage, true)).toBe(false);
  expect(isNotBackedUp(coverage, false)).toBe(true);
});
