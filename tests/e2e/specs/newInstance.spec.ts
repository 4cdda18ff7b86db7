import { expect, test } from '../support/fixtures.ts';

test('the “New instance” form validates rate limits and applies the disk limit', async ({ app }) => {
  const form = await app.openNewInstanceForm();
  await form.getByLabel('Name').fill('slow-disk');
  await form.getByLabel('Disk, MiB').fill('24');
  const diskLimit = form.getByLabel('Disk bandwidth limit, MiB/s');
  await diskLimit.fill('0');
  await expect(form.getByText('Enter an integer from 1 to 1,048,576.')).toBeVisible();
  await diskLimit.fill('20');
  const networkLimit = form.getByLabel('Network rate limit, Mbit/s');
  await networkLimit.fill('1000001');
  await expect(form.getByText('Enter an integer from 1 to 1,000,000.')).toBeVisible();
  await networkLimit.fill('');
  await form.getByRole('button', { name: 'Start' }).click();
  await app.openCreatedInstance();

  await app.waitUntilBooted();
  await app.openTab('Hardware');
  await expect(app.row('Devices', 'Disk 1')).toContainText('Limit: 20 MiB/s');
  await app.deleteOpenInstance();
});

test('the “New instance” form refuses to share a host port, and starts one instance however often it is submitted', async ({ app, page }) => {
  const countBefore = await app.instanceBlocks().count();
  const form = await app.openNewInstanceForm();
  await form.getByLabel('Count').fill('3');
  await form.getByLabel('Port forwards').fill('18080:80');
  await expect(form).toContainText('Several of the instances would need port 18080 of one host.');
  await expect(form.getByRole('button', { name: /^Start/ })).toBeDisabled();

  await form.getByLabel('Port forwards').fill('80');
  await form.getByLabel('Count').fill('1');

  // The form stays open for as long as its request is held back.
  let release = () => {};
  const released = new Promise<void>((resolve) => (release = resolve));
  let requestCount = 0;
  await page.route('**/api/**', async (route) => {
    if (route.request().postData()?.includes('"instance_create"')) {
      requestCount += 1;
      await released;
    }
    await route.continue();
  });
  await form.getByRole('button', { name: 'Start', exact: true }).dblclick();
  await form.getByLabel('Name').press('Enter');
  release();

  await expect(form).toBeHidden();
  await expect(app.instanceBlocks()).toHaveCount(countBefore + 1);
  await app.openCreatedInstance();
  await app.deleteOpenInstance();
  expect(requestCount).toBe(1);
});
