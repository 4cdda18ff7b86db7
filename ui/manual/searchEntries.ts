// Lists the sections for the search, and weighs them so that instructions rank above reference material.

import { htmlPathOf } from '../plugins/manualSources';
import type { SearchEntry } from './client/search';
import type { Section } from './markdown';

/** The first pattern that matches a page applies. Other pages are the main guides, and have the weight 1. */
const PAGE_WEIGHTS: readonly (readonly [RegExp, number])[] = [
  // The generated command reference and the pages for developers mention everything.
  [/^(cli|formats|architecture|benchmarks|README)\.md$|^decisions\//, 0.2],
  // These repeat the subjects of the main guides for one tool or kind of reader.
  [/^(automation|coming-from|office|tutorial)\.md$/, 0.6],
];

/** Applies to the part of a guide below its heading "Reference". */
const REFERENCE_WEIGHT = 0.7;

export function listSearchEntries(page: string, sections: readonly Section[]): SearchEntry[] {
  const title = sections[0]?.heading ?? page;
  const pageWeight = PAGE_WEIGHTS.find(([pattern]) => pattern.test(page))?.[1] ?? 1;
  let isReference = false;

  return sections.map(({ level, anchor, heading, text }) => {
    if (level === 2) isReference = heading === 'Reference';

    const weight = isReference ? Math.min(pageWeight, REFERENCE_WEIGHT) : pageWeight;
    return { address: `${htmlPathOf(page)}#${anchor}`, title, heading, text, weight };
  });
}
