// The main job of each page, in a pool with one running instance. Backups, Tasks and the map have specs of their own.

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';

import type { APIRequestContext } from '@playwright/test';

import { Agent } from '../support/agent.ts';
import { expect, test, withSeparateApp, type AppPage } from '../support/fixtures.ts';
import { GRUB_RESCUE_ISO } from '../support/image.ts';
import { findFreePort, SshServer } from '../support/sshd.ts';

/** All tests share this instance, because booting a guest takes longer than any of them. */
const INSTANCE = 'intranet';

async function openInstance(app: AppPage): Promise<void> {
  await app.openPage('Instances');
  await app.row('Instances', INSTANCE).getByRole('link').click();
}

/** Waits until the web server of a Tiny Linux guest responds on a local port. */
async function expectWebServer(request: APIRequestContext, port: number): Promise<void> {
  await expect(async () => expect(await request.get(`http://127.0.0.1:${String(port)}/`, { timeout: 5_000 })).toBeOK()).toPass({ timeout: 60_000 });
}

test.beforeAll(({ browser, backend }) => withSeparateApp(browser, backend, (app) => app.createInstanceWithDisk(INSTANCE)));

test.afterAll(({ browser, backend }) =>
  withSeparateApp(browser, backend, async (app) => {
    await openInstance(app);
    await app.deleteOpenInstance();
  }),
);

test('Hosts adds a host, and High availability reports what a failure would lose', { tag: '@long' }, async ({ app, page, backend }) => {
  const agent = await Agent.start(join(backend.dir, 'standby'), 300);
  const server = await SshServer.start(join(backend.dir, 'standby-ssh'), agent.socket);
  try {
    await app.openPage('Hosts');
    await app.addHost('standby', server);
    await app.openPage('Hosts');
    await expect(app.row('Hosts', 'This computer')).toContainText('128 of 600 MiB');
    await expect(app.row('Hosts', 'standby')).toContainText('Online');

    await app.openPage('High availability');
    await expect(app.row('Recovery report', 'standby')).toContainText('No running instances');
    await expect(app.row('Recovery report', 'This computer')).toContainText('1 instance stays down');
    const details = page.getByRole('region', { name: 'If this computer fails now' });
    await expect(details.getByRole('row').filter({ hasText: INSTANCE })).toContainText('All data');
    await app.removeHost('standby');
  } finally {
    await server.stop();
    await agent.stop();
  }
});

test('Services creates a service that answers on its port, and deletes it', { tag: '@long' }, async ({ app, page, request }) => {
  const port = await findFreePort();
  await app.openPage('Services');
  await page.getByRole('button', { name: 'Create service…' }).click();
  const form = page.getByRole('dialog', { name: 'Create service' });
  await form.getByLabel('Based on').selectOption({ label: 'Template: Tiny Linux' });
  await form.getByLabel('Name').fill('shop');
  await form.getByLabel('Members', { exact: true }).fill('1');
  await form.getByLabel('Load balancer port').fill(String(port));
  await form.getByRole('button', { name: 'Create service' }).click();
  await expect(app.row('Services and stacks', 'shop')).toContainText('1 of 1', { timeout: 90_000 });
  await expectWebServer(request, port);

  await app.chooseFromMore(/^Delete service/);
  await page.getByRole('dialog').getByRole('button', { name: 'Delete service' }).click();
  await expect(page.getByText('No services yet')).toBeVisible({ timeout: 60_000 });
  await app.openPage('Pool');
  await expect(app.instanceBlocks()).toHaveCount(1, { timeout: 60_000 });
});

test('Storage shows what uses a location, and adds and removes a folder', { tag: '@long' }, async ({ app, page, backend }) => {
  await app.openPage('Storage');
  await expect(app.row('Storage', 'Local disk').getByRole('meter', { name: 'Usage' })).toHaveAttribute('aria-valuetext', /^\d+%$/);
  await expect(app.row('Contents', INSTANCE)).toContainText('64 MiB');

  const folder = join(backend.dir, 'archive');
  mkdirSync(folder);
  await page.getByRole('button', { name: /^Add storage/ }).click();
  await page.getByRole('dialog').getByLabel('Folder').fill(folder);
  await page.getByRole('dialog').getByRole('button', { name: 'Add storage' }).click();
  const row = app.row('Storage', 'archive');
  await expect(row).toContainText('Folder');

  await row.getByRole('button', { name: /^Actions for / }).click();
  await page.getByRole('menuitem', { name: 'Remove from this computer' }).click();
  await expect(row).toBeHidden();
});

test('Images adds an image from a file, and deletes only an unused one', { tag: '@long' }, async ({ app, page }) => {
  await app.openPage('Images');
  await page.getByRole('button', { name: 'Add image…' }).click();
  await page.getByRole('dialog').getByLabel('URL or file').fill(GRUB_RESCUE_ISO);
  await page.getByRole('dialog').getByLabel('Name').fill('appliance');
  await page.getByRole('dialog').getByRole('button', { name: 'Add image' }).click();
  const row = app.row('Images in the pool', 'appliance');
  await expect(row).toContainText('Not in use', { timeout: 60_000 });

  await app.row('Images in the pool', INSTANCE).getByRole('button', { name: 'Tiny Linux', exact: true }).click();
  await expect(page.getByRole('button', { name: 'Delete Tiny Linux from this computer' })).toBeDisabled();

  await row.getByRole('button', { name: 'Create instance from the image appliance' }).click();
  const form = page.getByRole('dialog', { name: 'New instance' });
  await form.getByRole('button', { name: 'Save as template…' }).click();
  await form.getByLabel('Template title').fill('Kiosk');
  await form.getByRole('button', { name: 'Save template' }).click();
  await expect(form).toContainText('Template “Kiosk” saved.');
  await form.getByRole('button', { name: 'Cancel' }).click();

  await row.getByRole('button', { name: 'appliance', exact: true }).click();
  const remove = page.getByRole('button', { name: 'Delete appliance from this computer' });
  await expect(row).toContainText('Template Kiosk');
  await expect(remove).toBeDisabled();

  await page.getByRole('button', { name: 'More actions for Kiosk' }).click();
  await page.getByRole('menuitem', { name: 'Remove template' }).click();
  await expect(row).toContainText('Not in use');
  await remove.click();
  await remove.click();
  await expect(row).toBeHidden();
});

test('Network removes a port forward, and adds one that reaches the guest', { tag: '@long' }, async ({ app, page, request }) => {
  const port = await findFreePort();
  await app.openPage('Network');
  // The template forwards the guest's web server from a port that the host chooses.
  const row = app.row('Port forwards and load balancers', INSTANCE);
  await row.getByRole('button', { name: /^Actions for / }).click();
  await page.getByRole('menuitem', { name: 'Remove port forward…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Remove port forward' }).click();
  await expect(page.getByText('No port is forwarded.')).toBeVisible();

  await page.getByRole('button', { name: 'Add port forward' }).click();
  const form = page.getByRole('dialog', { name: 'Add port forward' });
  await form.getByLabel('Instance port').fill('80');
  await form.getByLabel('Host port').fill(String(port));
  await form.getByLabel('Access').selectOption('private');
  await page.keyboard.press('Enter');
  await expect(row).toContainText(`127.0.0.1:${String(port)}`);
  await expect(row).toContainText('Listening', { timeout: 60_000 });
  await expectWebServer(request, port);
});

test('Settings keeps a preference, and creates and revokes an API token', { tag: '@long' }, async ({ app, page }) => {
  await app.openPage('Settings');
  const policy = page.getByRole('radiogroup', { name: 'Placement policy' });
  await policy.getByRole('radio', { name: /^Pack/ }).click();
  await page.getByRole('button', { name: 'Create token…' }).click();
  await page.getByRole('dialog').getByLabel('Token name').fill('nightly tests');
  await page.keyboard.press('Enter');
  await expect(page.getByText(/Authorization: Bearer \S+/)).toBeVisible();

  await page.reload();
  await expect(policy.getByRole('radio', { name: /^Pack/ })).toBeChecked();
  await policy.getByRole('radio', { name: /^Spread/ }).click();
  const revoke = app.row('Tokens', 'nightly tests').getByRole('button', { name: 'Revoke nightly tests' });
  await revoke.click();
  await revoke.click();
  await expect(page.getByText('No tokens yet.')).toBeVisible();
});

test('the Metrics tab draws what the agent recorded while no page showed it', { tag: '@long' }, async ({ app, page }) => {
  await openInstance(app);
  await app.openTab('Metrics');
  for (const range of ['1 hour', '24 hours']) {
    await page.getByRole('radiogroup', { name: 'Time range' }).getByText(range).click();
    await expect(app.row('Memory', 'Used')).toContainText(/[1-9][\d.]* MiB/, { timeout: 60_000 });
    const chart = page.getByRole('img', { name: /^Chart of CPU/ });
    await expect.poll(() => chart.evaluate((image: HTMLImageElement) => image.naturalWidth)).toBeGreaterThan(0);
  }
});

test('Instances filters by state and stops the selection', { tag: '@long' }, async ({ app, page }) => {
  await app.openPage('Instances');
  const row = app.row('Instances', INSTANCE);
  await expect(row).toContainText('running');
  await row.getByRole('checkbox').click();
  await page.getByRole('toolbar', { name: 'Actions' }).getByRole('button', { name: 'Stop' }).click();
  await page.getByRole('dialog').getByRole('button', { name: /^Stop/ }).click();
  await expect(row).toContainText('stopped', { timeout: 60_000 });

  await row.getByRole('checkbox').click();
  await page.getByRole('radiogroup', { name: 'State' }).getByText('Running').click();
  await expect(page.getByText('No instance matches the filter.')).toBeVisible();
});
