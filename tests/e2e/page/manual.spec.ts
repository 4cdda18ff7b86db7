// The manual that `make manual` builds, without a network: as files, and under the policy of the app's window.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { expect, test, type Page } from '@playwright/test';

import { findViolations } from '../support/axe.ts';
import { REPO_ROOT } from '../support/process.ts';

const MANUAL_DIR = join(REPO_ROOT, 'target/manual/html');

/** Never resolved: requests to this origin are answered from the built files. */
const ORIGIN = 'https://window.test';

interface TauriConfig {
  readonly app: { readonly security: { readonly csp: Record<string, string> } };
}

/** Serves the manual as the desktop app does, whose policy is stricter than that of the web console. */
async function serveAsInWindow(page: Page): Promise<string> {
  const config = JSON.parse(readFileSync(join(REPO_ROOT, 'src-tauri/tauri.conf.json'), 'utf8')) as TauriConfig;
  const directives = Object.entries(config.app.security.csp).map((directive) => directive.join(' '));
  const headers = { 'Content-Security-Policy': directives.join('; ') };

  await page.addInitScript(() => Object.freeze(Object.prototype));
  await page.route(`${ORIGIN}/manual/**`, (route) => {
    const path = new URL(route.request().url()).pathname.replace('/manual/', '');
    return route.fulfill({ path: join(MANUAL_DIR, path), headers });
  });
  return `${ORIGIN}/manual`;
}

const FILES_URL = pathToFileURL(MANUAL_DIR).href;
const PLACES = { 'from files': () => Promise.resolve(FILES_URL), 'in the window': serveAsInWindow };

test.use({ offline: true });

for (const [place, serve] of Object.entries(PLACES)) {
  test(`the search finds a section ${place}`, async ({ page }) => {
    // The browser reports a blocked script or a failed request only in its console.
    const errors: string[] = [];
    page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
    page.on('pageerror', (error) => errors.push(error.message));

    const root = await serve(page);
    await page.goto(`${root}/architecture.html`);
    await expect(page.locator('figure svg')).toContainText('Instance manager');

    // The results' addresses must also be right on a page in a subdirectory.
    await page.getByRole('main').getByRole('link', { name: 'decision records' }).click();
    await page.waitForURL(`${root}/decisions/index.html`);
    await page.keyboard.press('/');
    await page.keyboard.type('loss of quorum');
    await expect(page.getByRole('list', { name: 'Search results' }).getByRole('link').first()).toContainText('Recover from a loss of quorum');
    await page.keyboard.press('Enter');

    await expect(page).toHaveURL(`${root}/high-availability.html#recover-from-a-loss-of-quorum`);
    await expect(page.getByRole('heading', { name: 'Recover from a loss of quorum' })).toBeInViewport();
    expect(errors).toEqual([]);
  });
}

test('the search forgives a typing error, and says when nothing matches', async ({ page }) => {
  await page.goto(`${FILES_URL}/index.html`);
  const field = page.getByRole('searchbox');
  const results = page.getByRole('list', { name: 'Search results' }).getByRole('link');

  await field.fill('wachdog');
  await expect(results.first()).toContainText('Watchdog');

  await field.fill('<b>(zzzzqq');
  await expect(page.getByRole('status')).toHaveText('Nothing found. Try fewer or other words, in English.');
  await expect(results).toHaveCount(0);
});

for (const colorScheme of ['light', 'dark'] as const) {
  test(`a page is accessible and fits a phone in the ${colorScheme} theme`, async ({ page }) => {
    await page.emulateMedia({ colorScheme });
    await page.goto(`${FILES_URL}/CHANGELOG.html`);
    expect(await findViolations(page)).toEqual([]);

    await page.setViewportSize({ width: 360, height: 640 });
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(360);
  });
}
