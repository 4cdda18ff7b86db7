import { expect, it } from 'vitest';

import { mergeRuns } from './backupJobs';
import { indexRestorePoints, type RestorePoint } from './restorePoints';

function point(backup: string, epoch: number, sequence: number, year: number): RestorePoint {
  const info = { backup, machine: 'atlas', machine_name: 'atlas', instance: 'db', name: 'db', taken_at: `${String(year)}-01-01T00:00:00Z` };
  return {
    hostId: 'a',
    backup: info,
    listed: { hostId: 'a', point: { ...info, taken_by: 'atlas', target: { folder: '/nas' }, epoch, sequence, needs_key: false, retention: 'retained' } },
  };
}

it('merges the lists of several hosts by epoch and sequence, whatever their dates', () => {
  const [newest, future, stale] = [point('newest', 2, 6, 2020), point('future', 2, 5, 2099), point('stale', 1, 9, 2030)];
  const merged = indexRestorePoints([
    [future, stale],
    [newest, stale],
  ]);
  expect(merged.get('db')).toEqual([newest, future, stale]);
});

it('does not take a run from a clock that was ahead for the last one', () => {
  const run = (year: number) => ({ job: 'job', scheduled_at: `${String(year)}-01-01T00:00:00Z`, is_manual: false, results: [] });
  const runs = mergeRuns([
    ['idle', [run(2999)]],
    ['busy', [run(2021), run(2998), run(2020)]],
  ]);
  expect(runs.map(({ scheduledAt }) => scheduledAt.slice(0, 4))).toEqual(['2021', '2998', '2020', '2999']);
});
