// An edit that restarts a real guest, which its host completes without the page.

import { expect as baseExpect, test } from '../support/fixtures.ts';

/** The emulated guest shuts down and boots again, which is slow on a busy host. */
const expect = baseExpect.configure({ timeout: 120_000 });

test('an edit with a restart is completed although the page is reloaded', async ({ app, page }) => {
  test.setTimeout(360_000);
  await app.createInstanceWithDisk('before-edit');

  // A refusal leaves the form open, with its input.
  await app.openTab('Hardware');
  await page.getByRole('button', { name: 'Add disk…' }).click();
  const size = page.getByRole('dialog').getByLabel('Size');
  await size.fill('4000 GiB');
  await page.keyboard.press('Enter');
  await expect(page.getByRole('alert').filter({ hasText: /disk space/ })).toBeVisible();
  await expect(size).toHaveValue('4000 GiB');
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click();

  await app.chooseFromMore(/^Edit name and notes/);
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('textbox', { name: /^Name/ }).fill('after-edit');
  await dialog.getByRole('button', { name: 'Save and restart' }).click();

  // An earlier reload could keep the request from being sent. From here on, a dropped edit would leave the guest off.
  await app.instanceState('running').waitFor({ state: 'hidden', timeout: 120_000 });
  await expect(dialog).toBeHidden();
  await page.reload();

  await expect(page.getByRole('heading', { level: 1, name: 'after-edit' })).toBeVisible();
  await expect(app.instanceState('running')).toBeVisible();
  await app.deleteOpenInstance();
});
