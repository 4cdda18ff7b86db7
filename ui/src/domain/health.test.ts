import { expect, it } from 'vitest';

import type { Problem } from '../api/generated/contract';
import { buildHost } from '../platform/testing/scenes';
import { isUnexpectedlyDown, plannedDowntime, urgentProblems, describeHostConnection, listHostProblems } from './health';

const atlas = (problems: readonly Problem[]) => buildHost({ number: 1, name: 'atlas', gib: 16, problems });

it('reports no problems for a healthy or disconnected host', () => {
  expect(listHostProblems(atlas([]), 'en')).toEqual([]);
  const almostFull: Problem = { kind: 'disk_almost_full', folder: '/', free_gib: 2 };
  const disconnected = { ...atlas([almostFull]), link: { state: 'connecting' } as const };
  expect(listHostProblems(disconnected, 'en')).toEqual([]);
});

it('reports the free space of an almost full disk and the day a filling disk will be full', () => {
  const problems: Problem[] = [
    { kind: 'disk_almost_full', folder: '/', free_gib: 0 },
    { kind: 'disk_filling', folder: '/srv', free_gib: 300, full_on: '2026-02-05T12:00:00Z' },
  ];
  expect(listHostProblems(atlas(problems), 'en').map(({ title }) => title)).toEqual([
    { key: 'problem.disk_almost_full', values: { free: '<1' } },
    { key: 'problem.disk_filling', values: { day: 'Thu, Feb 5' } },
  ]);
});

it('keeps a problem’s id stable while its numbers change', () => {
  const idAt = (percent: number) => listHostProblems(atlas([{ kind: 'memory_pressure', stalled_percent: percent }]), 'en')[0]?.id;
  expect(idAt(20)).toBe(idAt(60));
});

it('does not count deferrable or instance problems as urgent', () => {
  const hostProblems = listHostProblems(
    atlas([
      { kind: 'restart_pending' },
      { kind: 'instance_failed', id: 'x', name: 'shop' },
      { kind: 'array_degraded', array: 'md0', missing: 1, rebuilding: false },
    ]),
    'en',
  );
  expect(hostProblems).toHaveLength(3);
  expect(urgentProblems(hostProblems).map(({ title }) => title.key)).toEqual(['problem.array_degraded']);
});

it('names the instances that must restart to resolve a duplicate address', () => {
  const [problem] = listHostProblems(atlas([{ kind: 'duplicate_address', address: '10.77.1.1', instances: ['db', 'scratch'] }]), 'en');
  expect(problem).toMatchObject({ isShared: true, description: { values: { keeper: 'db', names: 'scratch' } } });
});

it('reports clock skew with its size', () => {
  const [clock] = listHostProblems({ ...atlas([]), clock_ahead_s: -7200 }, 'en');
  expect(clock?.title).toEqual({ key: 'problem.clock_behind', values: { time: '2 h' } });
});

it('shows a skew that the agent reports once, as urgent', () => {
  const problems = listHostProblems({ ...atlas([{ kind: 'clock_skew', seconds: 7200, is_ahead: true }]), clock_ahead_s: 7200 }, 'en');
  expect(problems.map(({ title }) => title)).toEqual([{ key: 'problem.clock_ahead', values: { time: '2 h' } }]);
  expect(urgentProblems(problems)).toHaveLength(1);
});

it('treats a host powered off from the app as suspended, not failed', () => {
  const error = { code: 'unreachable', message: '', details: {} } as const;
  const link = { state: 'unreachable', since: '2026-01-31T08:00:00Z', retry_at: '2026-01-31T08:01:00Z', error } as const;
  expect(describeHostConnection({ ...atlas([]), link, asleep: true }, 0)).toEqual({ key: 'connection.asleep' });
  expect(plannedDowntime({ ...atlas([]), asleep: true })).toBeUndefined();
  expect([{ asleep: true }, { restarts: true }, {}].map((flags) => isUnexpectedlyDown({ ...atlas([]), link, ...flags }))).toEqual([false, false, true]);
});
