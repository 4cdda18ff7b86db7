// Explains placement scores: compares hosts and rounds score terms so that the displayed numbers add up.

import type { PlacementPreview, ScoreTerm, TermName, PlacementResult } from '../api/generated/contract';

/** One score term's contribution to the difference between two hosts. */
export interface TermDifference {
  readonly name: TermName;
  /** Positive if the term favours the host being explained, negative if it favours the other. */
  readonly value: number;
}

/** A host compared with its closest rival: the best host with the runner-up, any other host with the best. */
export type ScoreComparison =
  | { readonly kind: 'only' }
  | { readonly kind: 'equal'; readonly other: string }
  | {
      readonly kind: 'ahead' | 'behind';
      readonly other: string;
      /** The difference between the displayed scores; 0 if under a tenth of a point. */
      readonly margin: number;
      /** The terms that most favour the leading host, at most two. */
      readonly reasons: readonly TermName[];
      /** Each term's displayed contribution to the difference, from the perspective of the host being explained. */
      readonly differences: readonly TermDifference[];
    };

/** Scores closer than this are equal; sums of floating-point measurements differ in their last digits. */
const SCORE_EPSILON = 1e-9;

/** The most reasons that fit in one sentence. */
const MAX_REASONS = 2;

/** Display resolution: scores in tenths of a point, weights in tenths of a per cent. */
const SCORE_STEPS = 1000;
const WEIGHT_STEPS = 1000;

/** Compares a host with its closest rival. Returns undefined if the instance does not fit on the host. */
export function compareScores(preview: PlacementPreview, hostId: string): ScoreComparison | undefined {
  const own = preview.verdicts.find((result) => result.machine === hostId);
  if (!own || own.refusals.length > 0) return undefined;
  const rivals = preview.verdicts.filter((result) => result !== own && result.refusals.length === 0);
  const rival =
    hostId === preview.best
      ? rivals.reduce<PlacementResult | undefined>((best, candidate) => (best && best.score >= candidate.score ? best : candidate), undefined)
      : rivals.find((result) => result.machine === preview.best);
  if (!rival) return { kind: 'only' };
  const delta = own.score - rival.score;
  if (Math.abs(delta) < SCORE_EPSILON) return { kind: 'equal', other: rival.machine };
  const differences = termDifferences(own, rival);
  const isAhead = delta > 0;
  const reasons = differences
    .map(({ name, value }) => ({ name, value: isAhead ? value : -value }))
    .filter(({ value }) => value > 0)
    .sort((a, b) => b.value - a.value)
    .slice(0, MAX_REASONS);
  const displayedDelta = roundScore(own.score) - roundScore(rival.score);
  const rivalPoints = new Map(roundTerms(rival).map(({ name, points }) => [name, points]));
  return {
    kind: isAhead ? 'ahead' : 'behind',
    other: rival.machine,
    margin: Math.abs(displayedDelta),
    reasons: reasons.map(({ name }) => name),
    differences: roundTerms(own).map(({ name, points }) => ({ name, value: roundScore(points - (rivalPoints.get(name) ?? 0)) })),
  };
}

/** Rounds a score as displayed, so that displayed differences match the displayed scores. */
export function roundScore(score: number): number {
  return Math.round(score * SCORE_STEPS) / SCORE_STEPS;
}

/** A score term rounded for display. */
export interface RoundedTerm extends ScoreTerm {
  /** The term's contribution to the score, from 0 to 1. */
  readonly points: number;
}

/**
 * Rounds a result's terms so that the weights sum to 1 and each term's points equal its displayed rating times its
 * displayed weight.
 */
export function roundTerms({ terms }: PlacementResult): readonly RoundedTerm[] {
  const weights = apportion(
    terms.map(({ weight }) => weight),
    WEIGHT_STEPS,
  );
  return terms.map(({ name, value }, index) => {
    const [rating, weight] = [Math.round(value * SCORE_STEPS), weights[index] ?? 0];
    const points = Math.round((rating * weight) / WEIGHT_STEPS);
    return { name, value: rating / SCORE_STEPS, weight: weight / WEIGHT_STEPS, points: points / SCORE_STEPS };
  });
}

/** The displayed score minus the sum of the displayed points. May be negative. */
export function roundingRemainder(result: PlacementResult): number {
  return roundScore(roundTerms(result).reduce((remainder, { points }) => remainder - points, roundScore(result.score)));
}

/** The resources that count towards load balance, each with the term that rates its free share. */
const RESOURCE_TERMS = [
  ['cpu', 'cpu_left'],
  ['memory', 'memory_left'],
  ['disk', 'disk_left'],
] as const;

/** A host's load on one resource after placement, as the scheduler saw it. */
export interface ResourceLoad {
  readonly resource: (typeof RESOURCE_TERMS)[number][0];
  /** From 0 to 1, in whole per cent. CPU load is the forecast for the next hour and is capped at 1. */
  readonly share: number;
}

/** The loads that can be derived from a result. A resource that the policy does not score is omitted. */
export function resourceLoads({ terms }: PlacementResult): readonly ResourceLoad[] {
  return RESOURCE_TERMS.flatMap(([resource, termName]) =>
    terms.filter(({ name }) => name === termName).map(({ value }) => ({ resource, share: (100 - Math.round(value * 100)) / 100 })),
  );
}

/**
 * Compares a host's load with the pool's mean, using its evenness rating. The planner counts half of the instance, so
 * "above" also holds with the entire instance and "below" also holds without it.
 */
export function compareLoadToMean(evenness: number): 'above' | 'level' | 'below' {
  const rating = roundScore(evenness);
  return rating < 0.5 ? 'above' : rating > 0.5 ? 'below' : 'level';
}

/** Distributes `steps` among fractions that sum to 1, using the largest remainder method. */
function apportion(fractions: readonly number[], steps: number): readonly number[] {
  const floored = fractions.map((part) => ({ down: Math.floor(part * steps), rest: part * steps - Math.floor(part * steps) }));
  const shortfall = steps - floored.reduce((sum, { down }) => sum + down, 0);
  const roundedUp = new Set([...floored].sort((a, b) => b.rest - a.rest).slice(0, Math.max(0, shortfall)));
  return floored.map((part) => part.down + (roundedUp.has(part) ? 1 : 0));
}

/** Every host is scored on the same terms, but they are matched by name in case a result omits one. */
function termDifferences(own: PlacementResult, rival: PlacementResult): readonly TermDifference[] {
  const rivalValues = new Map(rival.terms.map((term) => [term.name, term.value]));
  return own.terms.map(({ name, value, weight }) => ({ name, value: weight * (value - (rivalValues.get(name) ?? 0)) }));
}
