// An office with only a browser builds a pool, starting from the link that `millpondctl setup` has printed.

import { readFileSync, statSync } from 'node:fs';

import { expect, test, type Page } from '@playwright/test';

import { AppPage } from '../support/fixtures.ts';
import { variable } from './environment.ts';

async function press(page: Page, name: string | RegExp): Promise<void> {
  await page.getByRole('dialog').getByRole('button', { name, exact: true }).click();
}

/** The wizard has the key's field, and then the package's. */
async function chooseFile(page: Page, field: 'key' | 'package', path: string): Promise<void> {
  await page
    .locator('input[type=file]')
    .nth(field === 'key' ? 0 : 1)
    .setInputFiles(path);
}

/** Waits for an installation to end either way, so that a failure does not use up the long timeout. */
async function expectInstallation(page: Page, result: string): Promise<void> {
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: /^(Done|Retry)$/ }).waitFor({ timeout: 400_000 });
  expect(await dialog.textContent()).toContain(result);
}

async function openAddHost(app: AppPage, page: Page, address: string): Promise<void> {
  await app.openPage('Hosts');
  await page.getByRole('button', { name: 'Add host', exact: true }).click();
  await page.getByRole('dialog').getByLabel('Host', { exact: true }).fill(address);
}

async function chooseHostAction(app: AppPage, page: Page, host: string, action: RegExp): Promise<void> {
  await app.openPage('Hosts');
  await app.row('Hosts', host).getByRole('link').first().click();
  await page.getByRole('button', { name: 'More', exact: true }).click();
  await page.getByRole('menuitem', { name: action }).click();
}

test('an administrator adds, upgrades and removes hosts, and exports an instance', async ({ page }) => {
  const app = new AppPage(page);
  const dialog = page.getByRole('dialog');
  await page.goto(variable('LOGIN_LINK'));
  await page.getByRole('dialog', { name: 'Account' }).getByRole('button', { name: 'Close' }).click();
  await expect(page.getByText('Add a second host')).toBeVisible();

  await test.step('two hosts that have an agent, as a list and with a key', async () => {
    await openAddHost(app, page, '198.19.7.2, 198.19.7.3');
    await chooseFile(page, 'key', variable('PRIVATE_KEY'));
    await page.screenshot({ path: test.info().outputPath('address.png') });
    await press(page, 'Connect');
    await press(page, 'Trust host key');
    await press(page, 'Next: 198.19.7.3');
    await press(page, 'Trust host key');
    await expect(dialog).toContainText('cygnus joined the pool');
    await press(page, 'Done');

    await app.openPage('Pool');
    await expect(page.getByText('The pool has a third vote')).toBeVisible();
    await page.screenshot({ path: test.info().outputPath('checklist.png') });
  });

  await test.step('a clean host, with a password and an uploaded package', async () => {
    await openAddHost(app, page, `${variable('SSH_USER')}@198.19.7.4`);
    await dialog.getByLabel('Display name').fill('delta');
    await chooseFile(page, 'package', variable('PRIVATE_KEY'));
    await expect(dialog).toContainText('is not the agent’s package');
    await chooseFile(page, 'package', variable('AGENT_PACKAGE'));
    await expect(dialog).toContainText('for amd64');

    await press(page, 'Connect');
    await press(page, 'Trust host key');
    await dialog.getByLabel('Password').fill(variable('SSH_PASSWORD'));
    await press(page, 'Continue');
    await dialog.getByLabel('Join as a witness').check();
    await press(page, 'Install');
    await expectInstallation(page, 'delta joined the pool');
    await expect(dialog).not.toContainText('cannot reach it');
    await press(page, 'Done');
  });

  await test.step('an upgrade, which notices the address of another host', async () => {
    await chooseHostAction(app, page, 'delta', /^Upgrade/);
    await dialog.getByLabel('Host', { exact: true }).fill('198.19.7.2');
    await chooseFile(page, 'key', variable('PRIVATE_KEY'));
    await press(page, 'Connect');
    await press(page, 'Trust host key');
    await expect(dialog).toContainText('Another host than delta');

    await press(page, 'Back');
    await dialog.getByLabel('Host', { exact: true }).fill(`${variable('SSH_USER')}@198.19.7.4`);
    await press(page, 'Connect');
    await press(page, 'Trust host key');
    await dialog.getByLabel('Password').fill(variable('SSH_PASSWORD'));
    await press(page, 'Continue');
    await dialog
      .locator('button[type=submit]')
      .filter({ hasText: /Install|Start/ })
      .click();
    await expectInstallation(page, 'delta runs version');
    await press(page, 'Done');
  });

  await test.step('an export, as a download', async () => {
    await app.openPage('Instances');
    await app.row('Instances', 'files').getByRole('link').first().click();
    await app.instancePage().getByRole('button', { name: 'More', exact: true }).click();
    await page.getByRole('menuitem', { name: 'Export…' }).click();
    await press(page, 'Export instance');

    const download = page.waitForEvent('download');
    await press(page, /^Download files\.ova/);
    const path = await (await download).path();
    expect(statSync(path).size % 512).toBe(0);
    expect(readFileSync(path, 'latin1')).toContain('<Envelope');
    await page.screenshot({ path: test.info().outputPath('export.png') });
    await press(page, 'Delete from host');
  });

  await test.step('a host that leaves the cluster network, and is added again', async () => {
    await app.openPage('Hosts');
    await app.row('Hosts', 'cygnus').getByRole('link').first().click();
    await page.getByRole('tab', { name: 'Network' }).click();
    await page.getByRole('button', { name: 'Leave cluster network…' }).click();
    await press(page, 'Leave cluster network');
    await expect(dialog).toBeHidden();

    await openAddHost(app, page, '198.19.7.3');
    await chooseFile(page, 'key', variable('PRIVATE_KEY'));
    await press(page, 'Connect');
    await press(page, 'Trust host key');
    await expect(dialog).toContainText('cygnus joined the pool');
    await expect(dialog).not.toContainText('cannot reach it');
    await press(page, 'Done');
  });

  await test.step('the removal of any host but the one that serves the page', async () => {
    await chooseHostAction(app, page, 'atlas', /^Remove from pool/);
    await press(page, /^Remove/);
    await expect(page.getByText(/^atlas serves this page/)).toBeVisible();
    await page.keyboard.press('Escape');

    await chooseHostAction(app, page, 'delta', /^Remove from pool/);
    await press(page, /^Remove/);
    await expect(app.row('Hosts', 'delta')).toBeHidden();
  });
});
