// The printed lines tell the test that runs the hosts how far the browser is.

import { expect, test } from '@playwright/test';

import { AppPage } from '../support/fixtures.ts';

test('a page shows and starts an instance that was created after its host had failed', async ({ page }) => {
  const app = new AppPage(page);
  await page.goto(process.env['LOGIN_LINK'] ?? '');
  await page.getByRole('dialog', { name: 'Account' }).getByRole('button', { name: 'Close' }).click();
  await app.openPage('Instances');
  console.log('signed in');

  await app.row('Instances', 'later').getByRole('link').first().click();
  console.log('reconnected');
  await app.instancePage().getByRole('button', { name: 'Start', exact: true }).first().click();
  await app.openTab('Console');
  await expect(app.consoleText()).toContainText('login:');
});
