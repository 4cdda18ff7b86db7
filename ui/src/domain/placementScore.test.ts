import { describe, expect, it } from 'vitest';

import type { PlacementPreview, ScoreTerm, PlacementResult } from '../api/generated/contract';
import { compareScores, roundingRemainder, roundTerms } from './placementScore';

function placementResult(hostId: string, terms: ScoreTerm[], refused = false): PlacementResult {
  return {
    machine: hostId,
    refusals: refused ? [{ reason: 'unreachable' }] : [],
    score: refused ? 0 : terms.reduce((sum, term) => sum + term.value * term.weight, 0),
    terms: refused ? [] : terms,
  };
}

const scoreTerms = (evenness: number, headroom: number, memory: number): ScoreTerm[] => [
  { name: 'evenness', value: evenness, weight: 0.5 },
  { name: 'headroom', value: headroom, weight: 0.3 },
  { name: 'memory_left', value: memory, weight: 0.2 },
];

const PREVIEW: PlacementPreview = {
  verdicts: [
    placementResult('atlas', scoreTerms(0.6, 0.5, 0.9)),
    placementResult('boreas', scoreTerms(0.8, 0.9, 0.4)),
    placementResult('castor', scoreTerms(0.1, 0.1, 0.1)),
    placementResult('dione', [], true),
  ],
  best: 'boreas',
};

describe('score comparison', () => {
  it('compares the best host with the runner-up and names its main advantages', () => {
    const comparison = compareScores(PREVIEW, 'boreas');
    expect(comparison).toMatchObject({ kind: 'ahead', other: 'atlas', reasons: ['headroom', 'evenness'] });
    if (comparison?.kind !== 'ahead') throw new Error('expected the host to be ahead');
    expect(comparison.margin).toBeCloseTo(0.12);
    expect(comparison.differences.map(({ value }) => Math.round(value * 100))).toEqual([10, 12, -10]);
  });

  it('compares any other host with the best and names the advantages of the best', () => {
    expect(compareScores(PREVIEW, 'atlas')).toMatchObject({ kind: 'behind', other: 'boreas', reasons: ['headroom', 'evenness'] });
    expect(compareScores(PREVIEW, 'castor')).toMatchObject({ kind: 'behind', other: 'boreas' });
  });

  it('has per-term differences that sum to the score difference', () => {
    const comparison = compareScores(PREVIEW, 'castor');
    if (comparison?.kind !== 'behind') throw new Error('expected the host to be behind');
    const sum = comparison.differences.reduce((total, { value }) => total + value, 0);
    expect(-sum).toBeCloseTo(comparison.margin);
  });

  it('reports a sole candidate and a tie', () => {
    const singleHost = { verdicts: [placementResult('atlas', scoreTerms(1, 1, 1)), placementResult('dione', [], true)], best: 'atlas' };
    expect(compareScores(singleHost, 'atlas')).toEqual({ kind: 'only' });
    const tied = { verdicts: [placementResult('atlas', scoreTerms(1, 1, 1)), placementResult('boreas', scoreTerms(1, 1, 1))], best: 'atlas' };
    expect(compareScores(tied, 'atlas')).toEqual({ kind: 'equal', other: 'boreas' });
    expect(compareScores(tied, 'boreas')).toEqual({ kind: 'equal', other: 'atlas' });
  });

  it('names an advantage even if the margin is tiny', () => {
    const results = [placementResult('atlas', scoreTerms(0.5, 0.5, 0.5)), placementResult('boreas', scoreTerms(0.5, 0.5, 0.501))];
    expect(compareScores({ verdicts: results, best: 'boreas' }, 'boreas')).toMatchObject({ kind: 'ahead', other: 'atlas', reasons: ['memory_left'] });
  });

  it('is undefined for a refusing or unknown host', () => {
    expect(compareScores(PREVIEW, 'dione')).toBeUndefined();
    expect(compareScores(PREVIEW, 'unknown')).toBeUndefined();
  });
});

describe('displayed score terms', () => {
  const equalWeights = (...values: [number, number, number]) => scoreTerms(...values).map((term) => ({ ...term, weight: 1 / 3 }));

  it('have weights that sum to 100%', () => {
    expect(roundTerms(placementResult('atlas', equalWeights(1, 1, 1))).map(({ weight }) => weight)).toEqual([0.334, 0.333, 0.333]);
  });

  it('have points equal to rating times weight', () => {
    const uneven: ScoreTerm[] = [
      { name: 'memory_left', value: 0.989, weight: 0.0243 },
      { name: 'evenness', value: 0.444, weight: 0.7552 },
      { name: 'headroom', value: 0.9, weight: 0.2205 },
    ];
    for (const { value, weight, points } of roundTerms(placementResult('atlas', uneven))) expect(Math.abs(value * weight - points)).toBeLessThan(0.001);
  });

  it('have the same points for the same rating and weight, regardless of other terms', () => {
    for (const evenness of [0.383, 0.3831, 0.3833, 0.3835, 0.3837, 0.3839]) {
      const disk: ScoreTerm = { name: 'disk_left', value: 0.176, weight: 0.009 };
      expect(roundTerms(placementResult('atlas', [disk, { name: 'evenness', value: evenness, weight: 0.991 }]))[0]?.points).toBe(0.002);
    }
  });

  it('sum to the total once the rounding remainder is added', () => {
    // 10 + 20.04 + 10.04 = 40.08, displayed as 40.1.
    const rounded = placementResult('atlas', scoreTerms(0.2, 0.668, 0.502));
    expect(roundTerms(rounded).map(({ points }) => points)).toEqual([0.1, 0.2, 0.1]);
    expect(roundingRemainder(rounded)).toBe(0.001);
  });

  it('have differences that match the displayed points and sum to the margin', () => {
    const results = [placementResult('atlas', equalWeights(0.5, 0.6012, 0.6009)), placementResult('boreas', equalWeights(0.5, 0.3, 0.3))];
    const comparison = compareScores({ verdicts: results, best: 'atlas' }, 'atlas');
    if (comparison?.kind !== 'ahead') throw new Error('expected the host to be ahead');
    expect(comparison.margin).toBeCloseTo(0.2, 6);
    const [ownPoints = [], rivalPoints = []] = results.map((result) => roundTerms(result).map(({ points }) => points));
    expect(comparison.differences.map(({ value }) => value)).toEqual(
      ownPoints.map((points, row) => expect.closeTo(points - (rivalPoints[row] ?? 0), 6) as number),
    );
    expect(comparison.differences.reduce((sum, { value }) => sum + value, 0)).toBeCloseTo(0.2, 6);
  });
});
