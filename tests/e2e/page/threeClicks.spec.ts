// Each daily job takes at most three clicks from the home page to its form or its answer.

import { expect, test, type Locator, type Page } from '@playwright/test';

import { openScene, serveTestPage } from '../support/views.ts';

type Find = (page: Page) => Locator;

interface Job {
  readonly scene: string;
  /** The type admits no fourth click. */
  readonly clicks: readonly [Find, Find?, Find?];
  /** Typed after the last click. */
  readonly text?: string;
  /** The form or the answer. */
  readonly goal: Find;
}

const link =
  (name: string): Find =>
  (page) =>
    page.getByRole('navigation', { name: 'Main navigation' }).getByRole('link', { name, exact: true });
const button =
  (name: string | RegExp): Find =>
  (page) =>
    page.getByRole('button', { name, exact: true }).first();
const tab =
  (name: string): Find =>
  (page) =>
    page.getByRole('tab', { name, exact: true });
const radio =
  (name: RegExp): Find =>
  (page) =>
    page.getByRole('radiogroup').getByText(name);
const form =
  (name: string | RegExp): Find =>
  (page) =>
    page.getByRole('dialog', { name });
const row =
  (name: RegExp): Find =>
  (page) =>
    page.getByRole('main').getByRole('row', { name }).first();
/** An instance's block on the map. */
const instance = (name: string) => button(new RegExp(`^${name}, `));

const JOBS: Readonly<Record<string, Job>> = {
  'enable HA': { scene: 'rack', clicks: [link('High availability'), button('Enable HA…')], goal: form('Enable high availability (HA)?') },
  'live-migrate': {
    scene: 'office',
    clicks: [instance('wiki'), button('Migrate…')],
    goal: (page) => form('Migrate wiki')(page).getByText(/^Live migration\./),
  },
  'set up replication': { scene: 'office', clicks: [instance('wiki'), button('Enable… (Replication)')], goal: form('Enable replication for wiki?') },
  'schedule nightly backups': {
    scene: 'office',
    clicks: [link('Backups'), button('New backup job')],
    goal: (page) => form('New backup job')(page).getByLabel('Start time'),
  },
  'check last night’s backups': { scene: 'backed_up', clicks: [link('Backups')], goal: row(/^nvr .*Failed/) },
  restore: { scene: 'backed_up', clicks: [link('Backups'), button('Restore from backup…')], goal: form('Restore from backup') },
  'see storage usage': { scene: 'infrastructure', clicks: [link('Storage')], goal: (page) => page.getByRole('meter', { name: 'Usage' }).first() },
  'forward a port': {
    scene: 'office',
    clicks: [link('Network'), button('Add port forward')],
    goal: (page) => form('Add port forward')(page).getByLabel('Instance port'),
  },
  'see a VM’s last day': {
    scene: 'office',
    clicks: [instance('db-01'), tab('Metrics'), radio(/^24 hours$/)],
    goal: (page) => page.getByRole('img', { name: /^Chart of CPU/ }),
  },
  'see failed tasks': { scene: 'office', clicks: [link('Tasks'), radio(/^Failed/)], goal: row(/^Back up nvr .*Failed/) },
  'add a disk': { scene: 'office', clicks: [instance('db-01'), tab('Hardware'), button('Add disk…')], goal: form('Add a disk to db-01') },
  'enter maintenance': {
    scene: 'office',
    clicks: [link('Hosts'), (page) => page.getByRole('link', { name: 'kvm-02' }), button('Enter maintenance…')],
    goal: form('Enter maintenance on kvm-02'),
  },
  'find a VM by IP': {
    scene: 'infrastructure',
    clicks: [button('Search by name, IP or action')],
    text: '10.77.1.11',
    goal: (page) => page.getByRole('option', { name: /^db-01/, selected: true }),
  },
};

for (const [name, { scene, clicks, text, goal }] of Object.entries(JOBS)) {
  test(`at most three clicks: ${name}`, async ({ page, context }) => {
    await serveTestPage(context);
    await openScene(page, scene);
    await expect(page.getByRole('heading', { level: 1, name: 'Pool' })).toBeVisible();
    await expect(goal(page)).toBeHidden();
    for (const find of clicks) await find?.(page).click();
    if (text !== undefined) await page.getByRole('dialog').getByRole('combobox').pressSequentially(text);
    await expect(goal(page)).toBeVisible();
  });
}
