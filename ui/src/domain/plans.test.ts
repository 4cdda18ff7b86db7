import { describe, expect, it } from 'vitest';

import type { MoveReason, PlanRequest, PlanReport } from '../api/generated/contract';
import { generatePlan } from '../platform/testing/plans';
import { fixtureId, SCENES } from '../platform/testing/scenes';
import {
  describeStalePlan,
  planDurationMs,
  planMetrics,
  summarizePlan,
  isMigration,
  groupSkippedInstances,
  describeSkipReason,
  describeMigrationReason,
  plannedMigrations,
  describeNoValidHost,
  describeFailoverCapacity,
} from './plans';

const snapshot = SCENES['seven']?.() ?? { version: 1, machines: [], instances: [] };
const nameOf = (id: string) => snapshot.machines.find((host) => host.id === id)?.name ?? id;
const reportOf = (request: PlanRequest): PlanReport => generatePlan(request, snapshot).report;
const DRAIN: PlanRequest = { ask: 'drain', machine: fixtureId(3) };

describe('plan summary', () => {
  const report = reportOf(DRAIN);
  const emptyPlan = { ...report, steps: [], stranded: [], power: [] };
  const stranded = { ...emptyPlan, stranded: [{ instance: fixtureId(1), name: 'db-1', nearest: null, refusals: [] }] };

  it('counts the migrations', () =>
    expect(summarizePlan(DRAIN, report, nameOf)).toEqual({ key: 'plan.drain.migrations', values: { host: 'boreas', count: 2 } }));

  it('counts stranded instances', () => {
    expect(summarizePlan(DRAIN, stranded, nameOf)).toEqual({
      key: 'plan.drain.stranded',
      values: { host: 'boreas', count: 1 },
    });
    expect(summarizePlan({ ask: 'failure', machine: fixtureId(3) }, stranded, nameOf).key).toBe('plan.failure.stranded');
    expect(summarizePlan({ ask: 'what_if', edits: [] }, stranded, nameOf).key).toBe('plan.what_if.stranded');
  });

  it('distinguishes a CPU shortage from a lack of capacity', () => {
    const refusals = [{ reason: 'too_busy', expected_percent: 124, limit_percent: 100 } as const];
    const busy = { ...emptyPlan, stranded: [{ instance: fixtureId(1), name: 'db-1', nearest: fixtureId(2), refusals }] };
    expect(summarizePlan(DRAIN, busy, nameOf).key).toBe('plan.drain.too_busy');
    expect(summarizePlan({ ask: 'failure', machine: fixtureId(3) }, busy, nameOf).key).toBe('plan.recovery.too_busy');
    const recovery = { verdict: 'stranding' as const, failure: fixtureId(3), name: 'boreas', stranded: busy.stranded, failures: 1, also: [] };
    expect(describeFailoverCapacity(recovery, nameOf).key).toBe('plan.recovery.too_busy');
  });

  it('explains why no migration is needed', () => {
    const requests: PlanRequest[] = [
      DRAIN,
      { ask: 'failure', machine: fixtureId(3) },
      { ask: 'balance' },
      { ask: 'consolidate' },
      { ask: 'what_if', edits: [] },
    ];
    expect(requests.map((request) => summarizePlan(request, emptyPlan, nameOf).key)).toEqual([
      'plan.drain.empty',
      'plan.failure.nothing',
      'plan.balance.nothing',
      'plan.consolidate.nothing',
      'plan.what_if.nothing',
    ]);
  });

  it('reports an overload that no migration can relieve', () => {
    const busy = { ...emptyPlan, after: { ...report.after, highest_cpu_load: 1.392 } };
    expect(summarizePlan({ ask: 'balance' }, busy, nameOf)).toEqual({ key: 'plan.balance.no_help', values: { percent: 139 } });
  });

  it('counts the hosts that can be suspended and the power saved', () => {
    const consolidation: PlanReport = {
      ...emptyPlan,
      power: [{ change: 'sleep', machine: fixtureId(7) }],
      after: { ...report.before, power_w: report.before.power_w - 61.4 },
    };
    expect(summarizePlan({ ask: 'consolidate' }, consolidation, nameOf)).toEqual({
      key: 'plan.consolidate.sleeps',
      values: { count: 1, watts: 61 },
    });
  });
});

it('sums the longest migration of each step to get the duration', () => {
  const [first] = plannedMigrations(reportOf(DRAIN));
  if (!first) throw new Error('expected a migration');
  const steps = [
    {
      moves: [
        { ...first, duration_s: 3 },
        { ...first, duration_s: 9 },
      ],
    },
    { moves: [{ ...first, duration_s: 2 }] },
  ];
  expect(planDurationMs({ steps })).toBe(11_000);
  expect(planDurationMs({ steps: [] })).toBe(0);
});

it('gives the reason for each migration, except for a drain', () => {
  const rule = { reason: 'not_apart', from: 'web-1' } as const;
  const reasons: [MoveReason, string | undefined][] = [
    [{ reason: 'drain' }, undefined],
    [{ reason: 'recover' }, 'plan.reason.recover'],
    [{ reason: 'balance', gain: 0.0421 }, 'plan.reason.balance'],
    [{ reason: 'balance', gain: 0.0002 }, 'plan.reason.balance_little'],
    [{ reason: 'exchange', with: [fixtureId(1)], gain: 0.0421 }, 'plan.reason.exchange'],
    [{ reason: 'exchange', with: [fixtureId(1)], gain: 0.0002 }, 'plan.reason.balance_little'],
    [{ reason: 'overload', load: 0.97 }, 'plan.reason.overload'],
    [{ reason: 'empty_for_sleep' }, 'plan.reason.empty_for_sleep'],
    [{ reason: 'makes_room', instance: fixtureId(1) }, 'plan.reason.makes_room'],
    [{ reason: 'placed' }, 'plan.reason.recover'],
    [{ reason: 'breaks_rule', rule }, 'refusal.not_apart'],
  ];
  for (const [reason, key] of reasons) expect(describeMigrationReason({ reason, from: fixtureId(2) }, nameOf)?.key, reason.reason).toBe(key);
  expect(describeMigrationReason({ reason: { reason: 'balance', gain: 0.0421 }, from: null }, nameOf)?.values).toEqual({ points: 4.2 });
  expect(describeMigrationReason({ reason: { reason: 'placed' }, from: null }, nameOf)?.key).toBe('plan.reason.placed');
});

it('does not treat recovery or initial placement as a migration', () => {
  expect(isMigration({ reason: { reason: 'balance', gain: 0.1 } })).toBe(true);
  expect(isMigration({ reason: { reason: 'recover' } })).toBe(false);
  expect(isMigration({ reason: { reason: 'placed' } })).toBe(false);
});

it('groups skipped instances by reason', () => {
  const skipped = (instance: string | null, name: string | null, gain: number) => ({
    instance,
    name,
    reason: { reason: 'gain_too_small', gain, needed: 0.004 } as const,
  });
  const leftOut = [skipped(fixtureId(1), 'web-1', -0.02), skipped(fixtureId(2), 'wiki', 0.002), skipped(fixtureId(3), 'web-2', -0.03)];
  const labelOf = (id: string, name: string) => (id === fixtureId(3) ? 'Ada' : name);
  expect(groupSkippedInstances({ left_out: leftOut }, nameOf, labelOf)).toEqual([
    { names: ['web-1', 'Ada'], reasons: [{ key: 'plan.left.gain_none' }] },
    { names: ['wiki'], reasons: [{ key: 'plan.left.gain_too_small', values: { gain: 0.2, needed: 0.4 } }] },
  ]);
  const poolWide = { instance: null, name: null, reason: { reason: 'balanced_enough', imbalance: 0.03, threshold: 0.05 } as const };
  expect(groupSkippedInstances({ left_out: [poolWide] }, nameOf, labelOf).map(({ names }) => names)).toEqual([[]]);
});

it('includes the numbers in the reason for a skipped instance', () => {
  expect(describeSkipReason({ reason: 'moves_spent', moves_max: 2 }, nameOf)).toEqual([{ key: 'plan.left.moves_spent', values: { count: 2 } }]);
  expect(describeSkipReason({ reason: 'cooldown', remaining_s: 61 }, nameOf)).toEqual([{ key: 'plan.left.cooldown', values: { count: 2 } }]);
  expect(describeSkipReason({ reason: 'balanced_enough', imbalance: 0.031, threshold: 0.05 }, nameOf)[0]?.values).toEqual({
    imbalance: 3.1,
    threshold: 5,
  });
  expect(
    describeSkipReason(
      { reason: 'stays_awake', machine: fixtureId(2), machine_name: 'x', why: { because: 'saves_too_little', saved_w: 4.6, needed_w: 10 } },
      nameOf,
    ),
  ).toEqual([{ key: 'plan.left.awake.saves_too_little', values: { host: 'atlas', saved: 5, needed: 10 } }]);
});

it('explains an unplaceable instance with the refusals of the closest match', () => {
  const refusal = { reason: 'insufficient_memory', needed_mib: 8192, free_mib: 2048 } as const;
  expect(describeNoValidHost(fixtureId(4), [refusal], nameOf)).toEqual([
    { key: 'refusal.insufficient_memory', values: { host: 'castor', needed: 8192, free: 2048 } },
  ]);
  expect(describeNoValidHost(null, [], nameOf)).toEqual([{ key: 'plan.left.alone' }]);
  expect(describeNoValidHost(fixtureId(4), [], nameOf)).toEqual([{ key: 'plan.left.room_alone', values: { host: 'castor' } }]);
});

it('explains a pinned instance by its pin, without a closest match', () => {
  expect(describeNoValidHost(null, [{ reason: 'pinned_elsewhere', machine: 'atlas' }], nameOf)).toEqual([
    { key: 'refusal.pinned_elsewhere', values: { pinned: 'atlas' } },
  ]);
});

it('names the host whose failure would strand instances, and counts them', () => {
  expect(describeFailoverCapacity({ verdict: 'recoverable' }, nameOf).key).toBe('recovery.any');
  const stranded = [{ instance: fixtureId(1), name: 'files', nearest: null, refusals: [] }];
  expect(describeFailoverCapacity({ verdict: 'stranding', failure: fixtureId(2), name: 'x', stranded, failures: 1, also: [] }, nameOf)).toEqual({
    key: 'recovery.stranding',
    values: { host: 'atlas', count: 1 },
  });
});

it('explains what made a plan stale', () => {
  expect(describeStalePlan({ changed: 'instance_elsewhere', instance: fixtureId(1), name: 'db-1', is: 'castor' }, nameOf)).toEqual({
    key: 'plan.changed.instance_elsewhere',
    values: { instance: 'db-1', host: 'castor' },
  });
  expect(describeStalePlan({ changed: 'instance_elsewhere', instance: fixtureId(1), name: 'db-1', is: null }, nameOf).key).toBe(
    'plan.changed.instance_nowhere',
  );
  expect(describeStalePlan({ changed: 'machine_holds', machine: fixtureId(2), name: 'x' }, nameOf).values).toEqual({ host: 'atlas' });
});

it('lists the pool’s metrics before and after a plan', () => {
  const metrics = planMetrics(reportOf(DRAIN));
  expect(metrics.map(({ name }) => name)).toEqual(['cpu', 'fullest', 'memory', 'unevenness', 'awake', 'power']);
  expect(metrics.find(({ name }) => name === 'awake')).toMatchObject({ before: 7, after: 6 });
});
