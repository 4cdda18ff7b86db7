import { describe, expect, it } from 'vitest';

import type { ConnectionState, InstanceProtection, PlanExecution, Safeguard } from '../api/generated/contract';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import { poolFromSnapshot } from './pool';
import { hasEnded, judgeOutcome, type AnnouncedLoss } from './protectionCheck';

const DB = fixtureId(100_001);
const EVERYTHING: Safeguard[] = ['host', 'restore_points', 'scheduled_backups', 'offsite_copy', 'replica'];
const TAKEN_AT = '2026-03-02T02:00:00Z';

function atlasWithDb({ link, plans = [], isMoving = false }: { link?: ConnectionState; plans?: PlanExecution[]; isMoving?: boolean } = {}) {
  const { version, machines, instances } = buildPool(
    [{ number: 2, name: 'atlas', gib: 8, ...(link && { link }) }],
    [{ number: 1, host: 2, name: 'db', mib: 512 }],
  );
  const moving = { machine: fixtureId(900_003), step: 'copying', percent: 50 } as const;
  return poolFromSnapshot({
    version,
    machines: machines.map((host) => ({ ...host, plans })),
    instances: instances.map((placed) => (isMoving ? { ...placed, instance: { ...placed.instance, moving } } : placed)),
  });
}

describe('the outcome of a change', () => {
  const db = (safeguards: Safeguard[], rest: Partial<InstanceProtection> = {}): InstanceProtection => ({
    id: DB,
    name: 'db',
    is_deleted: false,
    safeguards,
    restore_points: 5,
    last_backup_at: TAKEN_AT,
    ...rest,
  });
  const without = (lost: Safeguard) => db(EVERYTHING.filter((safeguard) => safeguard !== lost));
  const judge = (actual: InstanceProtection[], announced: AnnouncedLoss[] = [], pool = atlasWithDb()) => {
    const outcome = judgeOutcome([db(EVERYTHING)], announced, actual, pool);
    return outcome.kind === 'losses' ? outcome.losses.map(({ safeguard }) => safeguard) : outcome.kind;
  };

  it.each(EVERYTHING)('reports the loss of %s unless it was announced', (safeguard) => {
    expect(judge([without(safeguard)])).toEqual([safeguard]);
    expect(judge([without(safeguard)], [{ id: DB, safeguard, last_backup_at: null }])).toBe('as_announced');
    expect(judge([without(safeguard)], [{ id: 'another', safeguard, last_backup_at: null }])).toEqual([safeguard]);
  });

  it('reports the loss of all backups if the preview promised that one remains', () => {
    expect(judge([without('restore_points')], [{ id: DB, safeguard: 'restore_points', last_backup_at: TAKEN_AT }])).toEqual(['restore_points']);
  });

  it('names only the host of an instance that is lost', () => expect(judge([db(['restore_points'])])).toEqual(['host']));

  it('ignores pruning, and instances that were created or deleted meanwhile', () => {
    expect(judge([db(EVERYTHING, { restore_points: 1 })])).toBe('as_announced');
    expect(judge([db(['restore_points'], { is_deleted: true })])).toBe('as_announced');
    expect(judge([db(['host'], { id: 'new' })])).toBe('as_announced');
  });

  it('does not take a replica for lost while the host that knows of it is away', () => {
    expect(judge([without('replica')], [], atlasWithDb({ link: { state: 'connecting' } }))).toBe('unchecked');
  });
});

describe('the end of a drain', () => {
  const drain = { kind: 'drain', name: 'atlas', plan: 'plan' } as const;
  const plan = (progress: PlanExecution['progress']): PlanExecution => ({
    id: 'plan',
    purpose: 'drain',
    begun_at: TAKEN_AT,
    progress,
    steps: [{ moves: [{ instance: DB, name: 'db', from: fixtureId(900_002), to: fixtureId(900_003), state: 'moving' }] }],
    sleep: [],
  });

  it('is when its plan is done or stopped', () => {
    const states = ['running', 'paused', 'stopped', 'done'] as const;
    expect(states.filter((state) => hasEnded(drain, atlasWithDb({ plans: [plan(state)] })))).toEqual(['stopped', 'done']);
  });

  it('waits for a migration that outlasts the cancellation', () => {
    expect(hasEnded(drain, atlasWithDb({ plans: [plan('stopped')], isMoving: true }))).toBe(false);
  });

  it('is assumed for an unknown plan only once every host has had its say', () => {
    expect(hasEnded(drain, atlasWithDb({ link: { state: 'connecting' } }))).toBe(false);
    expect(hasEnded(drain, atlasWithDb())).toBe(true);
  });
});
