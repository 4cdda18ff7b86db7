// Runs axe-core's WCAG checks on every page and tab, in both themes.

import { expect, test } from '@playwright/test';

import { COLOUR_RULES, findViolations } from '../support/axe.ts';
import { inspectEveryPage } from '../support/pages.ts';

for (const theme of ['light', 'dark'] as const) {
  test(`no page has accessibility violations: ${theme}`, { tag: theme === 'dark' ? ['@long'] : [] }, async ({ page }) => {
    test.setTimeout(300_000);
    // The themes differ only in colour, so the other rules run once.
    const rules = theme === 'dark' ? COLOUR_RULES : undefined;
    expect(await inspectEveryPage(page, theme, () => findViolations(page, rules))).toEqual([]);
  });
}
