import { afterEach, expect, it, vi } from 'vitest';

import { describeRestoreOutcome, createRestoreTracker, wouldLoseBackups } from './backups';
import { createToastStore } from './toasts';

const restore = { host: 'atlas', name: 'web' };
const failure = (name: string) => ({ name, problem: { code: 'backup_failed', message: '', details: {} } as const });

afterEach(() => vi.useRealTimers());

it('shows one toast when the host finishes the restore', async () => {
  vi.useFakeTimers();
  const call = vi
    .fn()
    .mockResolvedValueOnce({ backups: { instances: [], work: { name: 'web', is_restore: true } } })
    .mockRejectedValueOnce(new Error('unreachable'))
    .mockResolvedValue({ backups: { instances: [], keep: { folder: '/mnt/nas' } } });
  const toasts = createToastStore();
  createRestoreTracker({ call }, toasts).track(restore);
  await vi.advanceTimersByTimeAsync(4000);
  expect(toasts.getState().toasts).toEqual([]);
  await vi.advanceTimersByTimeAsync(20_000);
  expect(toasts.getState().toasts).toMatchObject([{ body: { message: { key: 'backups.restore.done.named', values: { name: 'web' } } } }]);
});

it('reports the restore of a pool as complete once, when its last host has finished', async () => {
  vi.useFakeTimers();
  const busy = new Set(['borea']);
  const call = vi
    .fn()
    .mockImplementation((_: string, { machine }: { machine: string }) =>
      Promise.resolve({ backups: { instances: [], work: { is_restore: busy.has(machine) } } }),
    );
  const toasts = createToastStore();
  createRestoreTracker({ call }, toasts).trackPool(['atlas', 'borea']);
  await vi.advanceTimersByTimeAsync(10_000);
  expect(toasts.getState().toasts).toEqual([]);

  busy.clear();
  await vi.advanceTimersByTimeAsync(10_000);
  expect(toasts.getState().toasts).toMatchObject([{ body: { message: { key: 'backups.restore.done' } } }]);
});

it('does not call the restore of a pool complete if it left something out', async () => {
  vi.useFakeTimers();
  const call = vi.fn().mockResolvedValue({ backups: { instances: [] } });
  const toasts = createToastStore();
  createRestoreTracker({ call }, toasts).trackPool(['atlas'], { isPartial: true });
  await vi.advanceTimersByTimeAsync(10_000);
  expect(toasts.getState().toasts).toMatchObject([{ body: { message: { key: 'pool_restore.done.partial' } } }]);
});

it('does not report a failed restore as successful', () => {
  expect(describeRestoreOutcome(restore, { instances: [], failed: [failure('web')] }).key).toBe('backups.restore.failed.named');
});

it('warns that the restored instance is no longer backed up if its host has no backups', () => {
  expect(describeRestoreOutcome(restore, { instances: [] }).key).toBe('backups.restore.done.unset');
});

it('warns that the restored instance is no longer backed up if its host leaves it out', () => {
  const keep = { folder: '/mnt/nas', every_hours: 24, daily: 7, weekly: 0, monthly: 0, recovery_key: 'age1qqqq' };
  const record = { instance: 'id', name: 'web', added_mib: 0, size_mib: 0, is_late: false, is_left_out: true };
  expect(describeRestoreOutcome(restore, { keep, instances: [record] }).key).toBe('backups.restore.done.unset');
});

it('reports a restored instance under the name that its host has given it', () => {
  const record = { instance: 'id', name: 'web-restored', added_mib: 0, size_mib: 0, is_late: false, is_left_out: false };
  expect(describeRestoreOutcome({ ...restore, instance: 'id' }, { instances: [record] }).values).toEqual({ name: 'web-restored' });
});

it('warns before a migration unless a job on the destination selects the instance', async () => {
  // Two hosts store each other's backups, and the job that applies to borea selects one group.
  const jobs = [
    { job: { spec: { target: { machine: 'borea' } } } },
    { job: { spec: { target: { machine: 'atlas' }, selection: { instances: [], groups: ['shop'] } } } },
  ];
  const call = vi.fn().mockResolvedValue({ backups: { instances: [{ instance: 'web', is_left_out: false }], jobs } });
  const wouldLose = (group: string | undefined) => wouldLoseBackups({ call }, { id: 'web', group }, 'atlas', 'borea', 'borea');
  expect([await wouldLose(undefined), await wouldLose('shop')]).toEqual([true, false]);
});
