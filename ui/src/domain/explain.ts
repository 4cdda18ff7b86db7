import type { Preview, Term, TermName, Verdict } from '../api/generated/contract';

/** One part of what sets two machines apart. */
export interface Difference {
  readonly name: TermName;
  /** By how much it lifts the one's score above the other's; negative where it lowers it. */
  readonly value: number;
}

/** How a machine compares with the one that matters: for the best the runner-up, for any other the best. */
export type Comparison =
  | { readonly kind: 'only' }
  | { readonly kind: 'equal'; readonly other: string }
  | {
      readonly kind: 'ahead' | 'behind';
      readonly other: string;
      /** The difference of the scores as they are shown; 0 where that is less than a tenth of a point. */
      readonly by: number;
      /** What speaks most for the one that is ahead, at most two. */
      readonly reasons: readonly TermName[];
      /** Every term's share in the difference as it is shown, seen from the machine itself. */
      readonly differences: readonly Difference[];
    };

/** Scores closer than this are the same: sums of measured numbers differ in their last digits. */
const SAME = 1e-9;

/** How many reasons one sentence bears. */
const REASONS_MAX = 2;

/** In how many steps a whole is shown: a score in tenths of a point, a weight in tenths of a per cent. */
const SCORE_STEPS = 1000;
const WEIGHT_STEPS = 1000;

/** Compares a machine that fits; undefined for one that does not. */
export function compare(preview: Preview, machine: string): Comparison | undefined {
  const own = preview.verdicts.find((verdict) => verdict.machine === machine);
  if (!own || own.refusals.length > 0) return undefined;
  const others = preview.verdicts.filter((verdict) => verdict !== own && verdict.refusals.length === 0);
  const other =
    machine === preview.best
      ? others.reduce<Verdict | undefined>((found, one) => (found && found.score >= one.score ? found : one), undefined)
      : others.find((verdict) => verdict.machine === preview.best);
  if (!other) return { kind: 'only' };
  const by = own.score - other.score;
  if (Math.abs(by) < SAME) return { kind: 'equal', other: other.machine };
  const differences = differencesOf(own, other);
  const ahead = by > 0;
  const reasons = differences
    .map(({ name, value }) => ({ name, value: ahead ? value : -value }))
    .filter(({ value }) => value > 0)
    .sort((a, b) => b.value - a.value)
    .slice(0, REASONS_MAX);
  const shownBy = shown(own.score) - shown(other.score);
  const theirs = new Map(shownTerms(other).map(({ name, points }) => [name, points]));
  return {
    kind: ahead ? 'ahead' : 'behind',
    other: other.machine,
    by: Math.abs(shownBy),
    reasons: reasons.map(({ name }) => name),
    differences: shownTerms(own).map(({ name, points }) => ({ name, value: shown(points - (theirs.get(name) ?? 0)) })),
  };
}

/** A score as people read it: what they subtract is to come to what they are told. */
export function shown(score: number): number {
  return Math.round(score * SCORE_STEPS) / SCORE_STEPS;
}

/** A term as people read it. */
export interface ShownTerm extends Term {
  /** What it adds to the score, 0..=1. */
  readonly points: number;
}

/** A verdict's terms, rounded: their weights add up to the whole, and their points are the rating times the weight as both are shown. */
export function shownTerms({ terms }: Verdict): readonly ShownTerm[] {
  const weights = apportioned(terms.map(({ weight }) => weight), WEIGHT_STEPS);
  return terms.map(({ name, value }, index) => {
    const [rating, weight] = [Math.round(value * SCORE_STEPS), weights[index] ?? 0];
    const points = Math.round((rating * weight) / WEIGHT_STEPS);
    return { name, value: rating / SCORE_STEPS, weight: weight / WEIGHT_STEPS, points: points / SCORE_STEPS };
  });
}

/** What the points that are shown lack to the score that is shown; negative where they come to more. */
export function roundingOf(verdict: Verdict): number {
  return shown(shownTerms(verdict).reduce((rest, { points }) => rest - points, shown(verdict.score)));
}

/** What an even load is made of, and the term that tells what is left of each. */
const LOADS = [['cpu', 'cpu_left'], ['memory', 'memory_left'], ['disk', 'disk_left']] as const;

/** One of a machine's loads with the instance on it, as the choice saw it. */
export interface Load {
  readonly of: (typeof LOADS)[number][0];
  /** In whole per cent, 0..=1. That of the CPU is what is expected in the next hour, and may be more than the 1 that stands here. */
  readonly share: number;
}

/** The loads that a verdict tells of: a policy that does not count what is left of one says nothing of it. */
export function loadsOf({ terms }: Verdict): readonly Load[] {
  return LOADS.flatMap(([of, left]) =>
    terms.filter(({ name }) => name === left).map(({ value }) => ({ of, share: (100 - Math.round(value * 100)) / 100 })),
  );
}

/**
 * How a machine's load stands to the pool's mean, by its rating for an even load. The planner counts half of the instance: what is above the
 * mean by that is so with all of it, and what is below is so without it.
 */
export function againstMean(evenness: number): 'above' | 'level' | 'below' {
  const rating = shown(evenness);
  return rating < 0.5 ? 'above' : rating > 0.5 ? 'below' : 'level';
}

/** The parts of a whole in steps: rounded down, and the steps that it then lacks given to those with the largest remainders. */
function apportioned(parts: readonly number[], steps: number): readonly number[] {
  const cut = parts.map((part) => ({ down: Math.floor(part * steps), rest: part * steps - Math.floor(part * steps) }));
  const lacking = steps - cut.reduce((sum, { down }) => sum + down, 0);
  const raised = new Set([...cut].sort((a, b) => b.rest - a.rest).slice(0, Math.max(0, lacking)));
  return cut.map((part) => part.down + (raised.has(part) ? 1 : 0));
}

/** Which terms count does not depend on the machine, but an answer that left one out would be compared by name all the same. */
function differencesOf(own: Verdict, other: Verdict): readonly Difference[] {
  const values = new Map(other.terms.map((term) => [term.name, term.value]));
  return own.terms.map(({ name, value, weight }) => ({ name, value: weight * (value - (values.get(name) ?? 0)) }));
}
