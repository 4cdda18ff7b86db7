import { expect, test } from '../support/fixtures.ts';

test('the display shows a CD’s boot menu and forwards key presses to the guest', { tag: '@long' }, async ({ app, page }) => {
  const form = await app.openNewInstanceForm();
  await form.getByLabel('Image').selectOption('A system on a CD');
  await expect(form.getByLabel('Disk, MiB')).toHaveValue('32768');
  await form.getByLabel('Memory, MiB').fill('256');
  await form.getByLabel('Disk, MiB').fill('64');
  await form.getByRole('button', { name: 'Start' }).click();
  await app.openCreatedInstance();

  const instance = app.instancePage();
  await app.openTab('Console');
  await instance.getByRole('radiogroup', { name: 'Console type' }).getByText('Display').click({ timeout: 30_000 });
  const display = page.getByRole('application', { name: /^Display of / });
  // The boot menu is in text mode, with one highlighted line on a black background.
  await expect.poll(() => app.brightPixelRatio(display), { timeout: 60_000 }).toBeGreaterThan(0.03);

  await display.click();
  await page.keyboard.press('c');
  await expect.poll(() => app.brightPixelRatio(display)).toBeLessThan(0.03);
  await instance.getByRole('button', { name: 'Type text…' }).click();
  const typeDialog = page.getByRole('dialog', { name: 'Type text into the display' });
  await typeDialog.getByLabel('Text').fill('halt\n');
  await typeDialog.getByRole('button', { name: 'Type', exact: true }).click();
  await expect(app.instanceState('stopped')).toBeVisible({ timeout: 30_000 });

  await app.deleteOpenInstance();
});
