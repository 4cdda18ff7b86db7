// Three PCs that have booted from the USB stick become a pool with HA. `tests/integration/stick` runs them.

import { expect, test, type Page } from '@playwright/test';

import { AppPage } from '../support/fixtures.ts';
import { variable } from './environment.ts';

/** The PCs are emulated, and share the cores of one computer. */
const SLOW = { timeout: 25 * 60_000 };
const PASSWORD = 'a password for the keyboard';

async function capture(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: test.info().outputPath(`${name}.png`) });
}

async function dragIntoPool(page: Page, name: string): Promise<void> {
  await page.getByRole('region', { name: 'Waiting hosts' }).getByRole('button', { name }).hover(SLOW);
  await page.mouse.down();

  const map = await page.locator('[data-pool-map]').boundingBox();
  if (!map) throw new Error('the map is not shown');
  await page.mouse.move(map.x + 120, map.y + map.height / 2, { steps: 10 });
  await capture(page, `drag-${name}`);
  await page.mouse.up();
}

test('three PCs become a pool with HA', async ({ page }) => {
  test.setTimeout(60 * 60_000);
  const app = new AppPage(page);
  const dialog = page.getByRole('dialog');
  const press = (name: string) => page.getByRole('button', { name, exact: true }).click(SLOW);
  const enterLogin = async () => {
    await page.getByLabel(/^Password of the Linux login/).fill(PASSWORD, SLOW);
    await page.getByText(/^SSH keys/).click();
    await page.getByLabel('Public keys, one per line').fill(variable('PUBLIC_KEY'));
  };

  await test.step('the first host, from the code on its screen', async () => {
    await page.goto(variable('FIRST_LINK'));
    await page.getByLabel('Host name').fill('atlas', SLOW);
    await enterLogin();
    await capture(page, 'first-host');
    await press('Erase and install');

    // The page has no state that the PC lacks.
    await expect(page.getByRole('progressbar')).toBeVisible();
    await page.reload();
    await press('Start a new pool');
    await press('Open the console');

    await page.getByRole('dialog', { name: 'Account' }).getByRole('button', { name: 'Close' }).click(SLOW);
    await expect(page.getByText('Protect this pool')).toBeVisible();
  });

  for (const [pc, name, words, mirror] of [
    ['pc-0702', 'borea', variable('SECOND_WORDS'), false],
    ['pc-0703', 'cygnus', variable('THIRD_WORDS'), true],
  ] as const) {
    await test.step(`${name}, from the map`, async () => {
      await dragIntoPool(page, pc);
      await dialog.getByLabel('Four words').fill(words.replaceAll('-', ' '));
      await press('Continue');

      await dialog.getByLabel('Host name').fill(name, SLOW);
      if (mirror) await dialog.getByLabel(/^Mirror/).selectOption({ index: 1 });
      await enterLogin();
      await capture(page, `settings-${name}`);
      await press('Erase and install');

      // The task goes on without its dialog.
      await press('Done');
    });
  }

  await test.step('HA', async () => {
    await app.openPage('Hosts');
    await expect(page.getByText('3 online')).toBeVisible(SLOW);

    await app.openPage('High availability');
    await press('Enable HA…');
    await dialog.getByRole('button', { name: 'Enable HA', exact: true }).click();
    await expect(page.getByText('3 of 3 voters')).toBeVisible(SLOW);
    await capture(page, 'ha');
  });
});
