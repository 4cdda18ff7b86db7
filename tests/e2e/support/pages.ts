// A tour of every page and tab of the console, for checks that apply to all of them.

import { expect, type Page } from '@playwright/test';

import { openScene, serveTestPage } from './views.ts';

/** The pages in the sidebar, in order. */
export const SECTIONS = [
  'Pool',
  'Instances',
  'Hosts',
  'Services',
  'Storage',
  'Images',
  'Network',
  'Backups',
  'High availability',
  'Tasks',
  'Settings',
] as const;

type Section = (typeof SECTIONS)[number];

/** A stop of the tour: a page in the sidebar, or the page of an object that it lists. */
interface Stop {
  readonly section: Section;
  readonly object?: string;
}

/** Each page is visited in a scene that gives it content. */
const STOPS_BY_SCENE: Readonly<Record<string, readonly Stop[]>> = {
  infrastructure: [
    ...SECTIONS.filter((section) => section !== 'Services' && section !== 'Backups').map((section) => ({ section })),
    { section: 'Instances', object: 'db-01' },
    { section: 'Hosts', object: 'kvm-02' },
  ],
  serving: [{ section: 'Services' }],
  backed_up: [{ section: 'Backups' }],
};

export function sidebarLink(page: Page, section: Section) {
  return page.getByRole('navigation', { name: 'Main navigation' }).getByRole('link', { name: section, exact: true });
}

/** Opens every page and each of its tabs, and returns the problems that `inspect` finds there. */
export async function inspectEveryPage(page: Page, theme: 'light' | 'dark', inspect: () => Promise<readonly string[]>): Promise<string[]> {
  await serveTestPage(page.context());
  const problems: string[] = [];
  const inspectAs = async (label: string) => {
    await waitUntilLoaded(page);
    problems.push(...(await inspect()).map((problem) => `${label}: ${problem}`));
  };
  for (const [scene, stops] of Object.entries(STOPS_BY_SCENE)) {
    await openScene(page, scene);
    await page.evaluate((settings) => stage.choose(settings), { theme });
    await expect(page.locator('html')).toHaveAttribute('data-theme', theme);
    for (const { section, object } of stops) {
      await sidebarLink(page, section).click();
      if (object !== undefined) await page.getByRole('row').getByRole('link', { name: object }).click();
      const title = object ?? section;
      await expect(page.getByRole('heading', { level: 1 })).toHaveText(title);
      await inspectAs(title);
      for (const tab of (await page.getByRole('tab').all()).slice(1)) {
        await tab.click();
        await expect(tab).toHaveAttribute('aria-selected', 'true');
        await inspectAs(`${title}, ${await tab.innerText()}`);
      }
    }
  }
  return problems;
}

async function waitUntilLoaded(page: Page): Promise<void> {
  await expect(page.locator('main [role="tabpanel"]:empty')).toHaveCount(0);
  await expect(page.getByRole('main').getByText(/^(Loading|Calculating).*…$/)).toHaveCount(0);
}
