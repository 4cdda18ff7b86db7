// Full-text search over the manual's sections.

import MiniSearch from 'minisearch';

import { listIndexedWords, splitWords, termOf } from './terms';

/** A section of the manual. */
export interface SearchEntry {
  /** Relative to the manual's root. */
  readonly address: string;
  /** The title of the section's page. */
  readonly title: string;
  readonly heading: string;
  readonly text: string;
  /** Multiplies the section's score. */
  readonly weight: number;
}

export interface SearchHit {
  readonly entry: SearchEntry;
  /** The words to highlight: every form that the manual has of the terms that matched. */
  readonly words: readonly string[];
}

export interface SearchResult {
  readonly hits: readonly SearchHit[];
  /** No section has every word of the query, so the hits have only some of them. */
  readonly isPartial: boolean;
}

export type Search = (query: string) => SearchResult;

/** How well a section matches one word of the query. */
interface WordMatch {
  readonly word: string;
  readonly score: number;
  readonly terms: readonly string[];
}

const FIELD_WEIGHTS = { heading: 4, title: 3, text: 1 };
/** Applies to all but the best field, so that repeating one word does not make up for barely having another. */
const FURTHER_FIELD_WEIGHT = 0.3;
/** Applies to longer words that start with the last one, if that is a word already. */
const COMPLETION_WEIGHT = 0.2;
/** Applies if the heading has the word as it was typed: "delete" asks for "Delete…" sooner than for "Restore a deleted…". */
const LITERAL_HEADING_WEIGHT = 1.5;

/** Shorter words have too many near neighbours to guess at a typing error. */
const FUZZY_LENGTH_MIN = 5;

export function createSearch(entries: readonly SearchEntry[]): Search {
  const termByWord = new Map<string, string>();
  const learnWord = (word: string) => {
    const term = termByWord.get(word) ?? termOf(word);
    termByWord.set(word, term);
    return term;
  };

  const index = new MiniSearch({
    fields: Object.keys(FIELD_WEIGHTS),
    tokenize: listIndexedWords,
    processTerm: learnWord,
    searchOptions: { tokenize: (term) => [term], processTerm: (term) => term },
  });
  index.addAll(entries.map((entry, id) => ({ ...entry, id })));

  const headingWords = entries.map(({ heading }) => new Set(splitWords(heading)));
  const wordsByTerm = new Map<string, string[]>();
  for (const [word, term] of termByWord) wordsByTerm.set(term, [...(wordsByTerm.get(term) ?? []), word]);

  /** Returns the terms that a word of the query may stand for, each with its weight. */
  const interpret = (word: string, mayBeUnfinished: boolean): Map<string, number> => {
    const term = termOf(word);
    const isKnown = wordsByTerm.has(term);
    const weights = new Map<string, number>();

    // An unfinished word can be longer than its stem, so it is completed from the words and not from the terms.
    for (const [candidate, completion] of mayBeUnfinished ? termByWord : []) {
      if (candidate.startsWith(word)) weights.set(completion, isKnown ? COMPLETION_WEIGHT : 1);
    }
    if (isKnown) weights.set(term, 1);

    if (weights.size === 0 && word.length >= FUZZY_LENGTH_MIN) {
      for (const { terms } of index.search(term, { fuzzy: 0.25 })) terms.forEach((neighbour) => weights.set(neighbour, 1));
    }
    return weights;
  };

  return (query) => {
    const words = splitWords(query);
    const queryLength = words.join('').length;
    const matchesByWord = words.map((word, position) => matchWord(index, word, interpret(word, position === words.length - 1)));

    const candidates = entries.flatMap((entry, id) => {
      const matches = matchesByWord.flatMap((byId) => byId.get(id) ?? []);
      const scores = matches.map(({ word, score }) => (headingWords[id]?.has(word) ? LITERAL_HEADING_WEIGHT * score : score));
      const matchedLength = sum(matches.map(({ word }) => word.length));

      // A section that has less than half of the query is about something else.
      const isRelevant = matches.length > 0 && 2 * matchedLength >= queryLength;
      return isRelevant ? [{ entry, matches, score: entry.weight * sum(scores) }] : [];
    });
    const complete = candidates.filter(({ matches }) => matches.length === words.length);
    const isPartial = complete.length === 0;

    const hits = (isPartial ? candidates : complete)
      .sort((left, right) => right.matches.length - left.matches.length || right.score - left.score)
      .map(({ entry, matches }) => ({ entry, words: matches.flatMap(({ terms }) => terms.flatMap((term) => wordsByTerm.get(term) ?? [])) }));
    return { hits, isPartial };
  };
}

/** Returns the matches of one word by entry. A section scores by the best of the terms that the word may stand for. */
function matchWord(index: MiniSearch, word: string, weights: ReadonlyMap<string, number>): Map<number, WordMatch> {
  const matches = new Map<number, WordMatch>();

  for (const [term, weight] of weights) {
    for (const [id, score] of scoreTerm(index, term)) {
      const previous = matches.get(id);
      matches.set(id, { word, score: Math.max(previous?.score ?? 0, weight * score), terms: [...(previous?.terms ?? []), term] });
    }
  }
  return matches;
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function scoreTerm(index: MiniSearch, term: string): Map<number, number> {
  const scores = new Map<number, number>();

  for (const [field, weight] of Object.entries(FIELD_WEIGHTS)) {
    for (const result of index.search(term, { fields: [field] })) {
      const id = result.id as number;
      const previous = scores.get(id) ?? 0;
      const score = weight * result.score;

      scores.set(id, Math.max(previous, score) + FURTHER_FIELD_WEIGHT * Math.min(previous, score));
    }
  }
  return scores;
}
