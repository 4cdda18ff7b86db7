import { describe, expect, it } from 'vitest';

import type { DiskSnapshot, Instance, ConnectionState, RunState } from '../api/generated/contract';
import { isFullyStopped, saveImageDisabledReason, snapshotName, snapshotActionsDisabledReason, MAX_SNAPSHOTS, takeSnapshotDisabledReason } from './snapshots';

const CONNECTED: ConnectionState = { state: 'connected', since: '2026-01-31T08:00:00Z' };
const NOON = new Date(2026, 0, 31, 12, 5);

function instanceIn(state: RunState, count = 0): Pick<Instance, 'state' | 'progress' | 'wanted_running' | 'snapshots'> {
  const snapshot = (index: number): DiskSnapshot => ({ id: String(index), name: 'x', taken_at: '2026-01-31T08:00:00Z', consistency: 'at_rest' });
  const snapshots = Array.from({ length: count }, (_, index) => snapshot(index));
  return { state, progress: null, wanted_running: state === 'running', snapshots };
}

describe('snapshots', () => {
  it('are named after the localized date and time by default', () => {
    expect(snapshotName('', {}, NOON, 'en')).toBe('Jan 31, 2026, 12:05');
    expect(snapshotName('  ', {}, NOON, 'zh-CN')).toBe('2026年1月31日 12:05');
    expect(snapshotName(' before\tthe update ', {}, NOON, 'en')).toBe('before the update');
  });

  it('get a number if one was taken in the same minute', () => {
    const snapshots = ['Jan 31, 2026, 12:05', 'Jan 31, 2026, 12:05 (2)'].map((name) => ({ id: name, name, taken_at: NOON.toISOString() }));
    expect(snapshotName('', { snapshots }, NOON, 'en')).toBe('Jan 31, 2026, 12:05 (3)');
  });

  it('can be taken of any created instance, running or not', () => {
    for (const state of ['running', 'starting', 'stopped', 'failed', 'paused'] as const) {
      expect(takeSnapshotDisabledReason(instanceIn(state), CONNECTED)).toBeUndefined();
    }
    expect(takeSnapshotDisabledReason(instanceIn('creating'), CONNECTED)).toEqual({ key: 'blocked.creating' });
    expect(takeSnapshotDisabledReason(instanceIn('running'), { state: 'connecting' })).toEqual({ key: 'blocked.link' });
  });

  it('cannot be taken at the limit, but remain usable', () => {
    const full = instanceIn('running', MAX_SNAPSHOTS);
    expect(takeSnapshotDisabledReason(full, CONNECTED)).toEqual({ key: 'snapshots.full', values: { max: 12 } });
    expect(snapshotActionsDisabledReason(full, CONNECTED)).toBeUndefined();
  });
});

it('needs a free snapshot slot to save an image only if the instance is running', () => {
  expect(saveImageDisabledReason(instanceIn('running', MAX_SNAPSHOTS), CONNECTED)).toMatchObject({ key: 'snapshots.full' });
  expect(saveImageDisabledReason(instanceIn('stopped', MAX_SNAPSHOTS), CONNECTED)).toBeUndefined();
  // A failed instance that should run is about to be restarted.
  expect(isFullyStopped({ state: 'failed', wanted_running: true })).toBe(false);
});
