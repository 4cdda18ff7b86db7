import { expect, it } from 'vitest';

import type { RestoreTestOutcome, RestoreTestStatus } from '../api/generated/contract';
import { restoreTestStateOf } from './restoreTests';

const postponed = { code: 'insufficient_memory', message: '', details: {} } as const;
const stateAfter = (outcome: RestoreTestOutcome | undefined, change: Partial<RestoreTestStatus> = {}) =>
  restoreTestStateOf({
    is_scheduled: true,
    is_running: false,
    is_overdue: false,
    ...(outcome && { last: { started_at: '2026-01-04T05:00:00Z', outcome } }),
    ...change,
  });

it('keeps showing a failure until the next test runs', () => {
  expect(stateAfter('boot_failed', { is_overdue: true, postponed })).toBe('boot_failed');
  expect(stateAfter('boot_failed', { is_running: true })).toBe('running');
});

it('does not show an old pass while tests are skipped', () => {
  expect(stateAfter('passed')).toBe('passed');
  expect(stateAfter('passed', { postponed })).toBe('postponed');
  expect(stateAfter('passed', { postponed, is_overdue: true })).toBe('overdue');
  expect(stateAfter(undefined)).toBe('untested');
});
