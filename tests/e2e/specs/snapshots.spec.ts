// Disk snapshots of a real guest: rollback and saving as an image.

import type { Page } from '@playwright/test';

import { expect as baseExpect, test, type AppPage } from '../support/fixtures.ts';

/** The emulated guest boots three times in this test, which is slow on a busy host. */
const expect = baseExpect.configure({ timeout: 120_000 });

/** Runs a command in the console of the open instance, logging in if necessary, and waits for `expectedOutput`. */
async function runInGuest(app: AppPage, page: Page, command: string, expectedOutput: string): Promise<void> {
  await app.openTab('Console');
  await app.console().click();
  await expect(app.consoleText()).toHaveText(/(login:|#)\s*$/);
  if (/login:\s*$/.test(await app.consoleText().innerText())) await page.keyboard.type('root\n');
  await expect(app.consoleText()).toHaveText(/#\s*$/);
  await page.keyboard.type(`clear; ${command}\n`);
  await expect(app.consoleText()).toContainText(expectedOutput);
  await page.keyboard.press('Control+Shift+Escape');
  await app.openTab('Snapshots');
}

test('rolls an instance back to a snapshot and forward again, and saves it as an image while it runs', { tag: '@long' }, async ({ app, page }) => {
  test.setTimeout(600_000);
  await app.createInstanceWithDisk('traveller');

  // Neither write is followed by `sync`.
  await runInGuest(app, page, 'echo old >/data/note; echo $((40+2)) written', '42 written');
  await page.getByRole('button', { name: 'Take snapshot…' }).click();
  await page.getByRole('dialog').getByLabel('Name').fill('Before the update');
  await page.keyboard.press('Enter');
  await expect(app.row('Snapshots', 'Before the update')).toContainText('running, crash-consistent');
  await runInGuest(app, page, 'echo new >/data/note; echo $((40+3)) written', '43 written');

  /** Rolls back to the named snapshot and waits until the instance is ready again. */
  const rollBackTo = async (name: string) => {
    await app.row('Snapshots', name).getByRole('button', { name: 'Roll back…' }).click();
    await page
      .getByRole('dialog', { name: `Roll back traveller to “${name}”?` })
      .getByRole('button', { name: 'Roll back' })
      .click();
    await expect(app.instanceState('running')).toBeHidden();
    await expect(app.instanceState('running')).toBeVisible();
  };
  await rollBackTo('Before the update');
  await runInGuest(app, page, 'echo the $(cat /data/note) note', 'the old note');
  await expect(app.row('Snapshots', 'before-rollback-1')).toContainText('Safety, 7 days');
  await rollBackTo('before-rollback-1');
  await runInGuest(app, page, 'echo the $(cat /data/note) note', 'the new note');

  const snapshots = app.row('Snapshots', 'Roll back…');
  await expect(snapshots.first()).toBeVisible();
  const snapshotCount = await snapshots.count();
  await app.chooseFromMore(/^Save as image/);
  const saveForm = page.getByRole('dialog', { name: 'Save traveller as an image' });
  await saveForm.getByLabel('Name', { exact: true }).fill('Tiny Linux');
  await expect(saveForm).toContainText(/These templates would use it.*Tiny Linux/);
  await expect(saveForm.getByRole('button', { name: 'Save' })).toBeDisabled();
  await saveForm.getByLabel('Name', { exact: true }).fill('');
  await saveForm.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('button', { name: 'traveller-image', exact: true }).click();
  const images = page.getByRole('region', { name: 'traveller-image' });
  const remove = images.getByRole('button', { name: 'Delete traveller-image from this computer' });
  await remove.click();
  await remove.click();
  await expect(remove).toHaveCount(0);
  await page.goBack();
  // The temporary snapshot is gone.
  await expect(snapshots).toHaveCount(snapshotCount);

  await page.getByRole('button', { name: 'Add disk…' }).click();
  await page.getByRole('dialog').getByLabel('Size').fill('16 MiB');
  await page.keyboard.press('Enter');
  await expect(page.getByRole('dialog')).toBeHidden();
  await app.row('Snapshots', 'Before the update').getByRole('button', { name: 'Roll back…' }).click();
  await expect(page.getByRole('dialog')).toContainText('Disk 2 was added after the snapshot.');
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click();
  await app.deleteOpenInstance();
});
