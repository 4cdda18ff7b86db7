import { describe, expect, it } from 'vitest';

import type { PlacementPreview, PlacementResult } from '../api/generated/contract';
import { resolveDrop, describeConnection, describeRefusal, placementFitOf, defaultHostFor, describePlacementResult } from './placement';

const FITS: PlacementResult = { machine: 'a', refusals: [], score: 0.6, terms: [] };
const BEST: PlacementResult = { machine: 'b', refusals: [], score: 0.9, terms: [] };
const REFUSED: PlacementResult = {
  machine: 'c',
  refusals: [{ reason: 'insufficient_memory', needed_mib: 8192, free_mib: 2048 }],
  score: 0,
  terms: [],
};
const PREVIEW: PlacementPreview = { verdicts: [FITS, BEST, REFUSED], best: 'b' };

describe('a placement result', () => {
  it('is classified as best, fitting or refused', () => {
    expect(PREVIEW.verdicts.map((result) => placementFitOf(result, 'b'))).toEqual(['fits', 'best', 'refused']);
  });
  it('is described with its numbers', () => {
    expect(describePlacementResult(REFUSED, 'b', 'castor', 0)).toEqual({
      key: 'refusal.insufficient_memory',
      values: { host: 'castor', needed: 8192, free: 2048 },
    });
    expect(describePlacementResult(BEST, 'b', 'boreas', 512)).toEqual({ key: 'placement_result.best', values: { left: 512 } });
    expect(describeRefusal({ reason: 'no_engine', needed: null }, 'dione').key).toBe('refusal.no_engine');
    expect(describeRefusal({ reason: 'no_engine', needed: 'microvm' }, 'dione').key).toBe('refusal.no_engine.microvm');
    expect(describeRefusal({ reason: 'too_many_vcpus', needed: 8, threads: 2 }, 'dione').values).toEqual({
      host: 'dione',
      needed: 8,
      threads: 2,
    });
  });
});

it('defaults to this computer only if no other host fits', () => {
  const hosts = new Map([['b', { address: { kind: 'local' as const } }]]);
  expect(defaultHostFor(PREVIEW, hosts)).toBe('a');
  expect(defaultHostFor({ verdicts: [BEST, REFUSED], best: 'b' }, hosts)).toBe('b');
  expect(defaultHostFor(PREVIEW, new Map())).toBe('b');
  expect(defaultHostFor({ verdicts: [REFUSED], best: null }, hosts)).toBeNull();
});

describe('a drop', () => {
  it('on a host that fits creates the instance on it', () => expect(resolveDrop(PREVIEW, { kind: 'machine', id: 'a' })).toEqual({ kind: 'create', host: 'a' }));
  it('on the map background creates the instance on the best host', () =>
    expect(resolveDrop(PREVIEW, { kind: 'water' })).toEqual({ kind: 'create', host: 'b' }));
  it('on a refusing host creates nothing and returns the refusals', () =>
    expect(resolveDrop(PREVIEW, { kind: 'machine', id: 'c' })).toEqual({
      kind: 'refused',
      host: 'c',
      refusals: REFUSED.refusals,
    }));
  it('on the map background creates nothing if no host fits', () =>
    expect(resolveDrop({ verdicts: [REFUSED], best: null }, { kind: 'water' })).toEqual({ kind: 'nowhere_fits' }));
  it('outside the map is cancelled', () => expect(resolveDrop(PREVIEW, { kind: 'outside' })).toEqual({ kind: 'cancelled' }));
  it('on a host added since the preview lets that host decide', () =>
    expect(resolveDrop(PREVIEW, { kind: 'machine', id: 'new' })).toEqual({ kind: 'create', host: 'new' }));
});

it('reports when an unreachable host will be retried', () => {
  const connection = {
    state: 'unreachable',
    since: '2026-01-31T08:00:00Z',
    error: { code: 'unreachable', message: '', details: {} },
    retry_at: '2026-01-31T08:00:08Z',
  } as const;
  expect(describeConnection(connection, Date.parse('2026-01-31T08:00:00.500Z'))).toEqual({
    key: 'connection.unreachable_retry',
    values: { seconds: 8 },
  });
  const describeWithRetryAt = (retryAt: string) => describeConnection({ ...connection, retry_at: retryAt }, Date.parse('2026-01-31T08:00:00Z'));
  expect(describeWithRetryAt('2026-01-31T08:01:30Z')).toMatchObject({ values: { seconds: 90 } });
  expect(describeWithRetryAt('2026-01-31T08:09:06Z')).toEqual({ key: 'connection.unreachable_later', values: { minutes: 9 } });
  expect(describeConnection(connection, Date.parse('2026-01-31T08:00:09Z'))).toEqual({ key: 'connection.unreachable' });
});
