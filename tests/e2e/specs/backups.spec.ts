// Backups of a real guest with restic, from the Backups page.

import { join } from 'node:path';

import { expect as baseExpect, test } from '../support/fixtures.ts';

/** The guest is emulated, and restic derives its keys slowly by design. */
const expect = baseExpect.configure({ timeout: 120_000 });

test('creates and runs a backup job, and shows the backup of an instance and its restore point', { tag: '@long' }, async ({ app, page, backend }) => {
  test.setTimeout(400_000);
  await app.createInstanceWithDisk('ledger');

  await app.openPage('Backups');
  const row = page.getByRole('table', { name: 'By instance' }).getByRole('row', { name: /^ledger/ });
  await expect(row).toContainText('Not backed up');
  await row.getByRole('button', { name: 'Add to job…' }).click();
  await page.getByRole('textbox', { name: 'Folder' }).fill(join(backend.dir, 'backups'));
  await page.getByRole('button', { name: 'Create job', exact: true }).click();
  await expect(page.getByText(/^AGE-SECRET-KEY-1/)).toBeVisible();
  await page.getByRole('button', { name: 'I have saved the key' }).click();
  await page.getByRole('button', { name: 'Run now' }).click();
  await expect(page.getByRole('row', { name: /^Nightly/ })).toContainText('1 of 1 succeeded');
  await expect(row).toContainText('Succeeded');
  await expect(row.getByRole('cell', { name: '1', exact: true })).toBeVisible();

  // The backend is shared with other tests.
  await page.getByRole('button', { name: 'More actions for job Nightly' }).click();
  await page.getByRole('menuitem', { name: 'Delete job…' }).click();
  await page.getByRole('button', { name: 'Delete job', exact: true }).click();
  await expect(row).toContainText('Not backed up');
  await row.getByRole('link', { name: 'ledger' }).click();
  await app.deleteOpenInstance();
});
