// The web console that an agent serves, with no desktop app running.

import { once } from 'node:events';
import { chmodSync, chownSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer, type AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

import { expect, test as base, type Page } from '@playwright/test';
import { TOTP } from 'otpauth';

import { Agent } from '../support/agent.ts';
import { findViolations } from '../support/axe.ts';
import { chromiumPath } from '../support/chromium.ts';
import { ALLOCATABLE_MIB, AppPage } from '../support/fixtures.ts';
import { createCertificate, startIdentityProvider } from '../support/identityProvider.ts';
import { buildInstaller } from '../support/installer.ts';

/** Browsers resolve it to this computer. */
const DOMAIN = 'pool.localhost';
const NOGROUP = 65_534;

interface Pool {
  readonly origin: string;
  readonly agent: Agent;
  /** Adds a user, and returns their personal link. */
  readonly invite: (name: string, role: string) => Promise<string>;
}

async function findFreePort(): Promise<number> {
  const server = createServer().listen(0);
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

const test = base.extend<{ pool: Pool }>({
  pool: async ({ context }, use) => {
    const dir = mkdtempSync(join(tmpdir(), 'millpond-web-'));
    const certificate = createCertificate(dir);
    const agent = await Agent.start(dir, ALLOCATABLE_MIB, { SSL_CERT_FILE: certificate });
    // The server of a root agent drops its privileges. The package would create a group for it.
    if (process.getuid?.() === 0) {
      for (const path of [dir, certificate, dirname(agent.socket), agent.socket]) {
        chownSync(path, 0, NOGROUP);
        chmodSync(path, path === agent.socket ? 0o660 : 0o750);
      }
    }
    const port = await findFreePort();
    const origin = `https://${DOMAIN}:${String(port)}`;
    const provider = await startIdentityProvider(certificate, `${origin}/`);
    // Its pages would load a font from the Internet.
    await context.route(
      ({ hostname }) => ![DOMAIN, '127.0.0.1'].includes(hostname),
      (route) => route.abort(),
    );
    try {
      await agent.send('PUT', '/v1/web-console', { port, domain: DOMAIN, oidc: { ...provider.settings, roles: { it: 'admin' } } });
      await expect.poll(() => agent.send('GET', '/v1/web-console')).toMatchObject({ is_running: true, problem: null });
      const invite = async (name: string, role: string) => {
        const [{ secret }] = (await agent.send('POST', '/v1/users', { users: [{ name, role, quota: { memory_mib: 256 } }] })) as [{ secret: string }];
        return `${origin}/#key=${secret}`;
      };
      await use({ origin, agent, invite });
    } finally {
      provider.stop();
      await agent.stop();
      rmSync(dir, { recursive: true, force: true });
    }
  },
});

// Chromium has no passkeys on a page whose certificate error was only overridden.
test.use({
  actionTimeout: 20_000,
  launchOptions: { executablePath: chromiumPath(), args: ['--no-sandbox', '--disable-dev-shm-usage', '--ignore-certificate-errors'] },
});

/** Clicks the button in the open dialog, or else on the page. */
async function press(page: Page, name: string): Promise<void> {
  const dialog = page.getByRole('dialog');
  await ((await dialog.isVisible()) ? dialog : page).getByRole('button', { name, exact: true }).first().click();
}

async function signInWithProvider(page: Page, login: string): Promise<void> {
  await page.context().clearCookies();
  await page.getByRole('button', { name: 'Sign in with single sign-on' }).click();
  await page.locator('[name=login]').fill(login);
  await page.getByPlaceholder('and password').fill('any');
  await press(page, 'Sign-in');
  await press(page, 'Continue');
}

test('a new browser signs in with a passkey, uploads an ISO and installs from it', async ({ page, context, pool }) => {
  const devTools = await context.newCDPSession(page);
  await devTools.send('WebAuthn.enable');
  await devTools.send('WebAuthn.addVirtualAuthenticator', {
    options: { protocol: 'ctap2', transport: 'internal', hasResidentKey: true, hasUserVerification: true, isUserVerified: true },
  });
  const link = await pool.invite('mei', 'admin');
  await page.goto(link);
  await press(page, 'Add passkey');
  await expect(page.getByRole('region', { name: 'Ways to sign in' })).toContainText('Passkey');
  expect(await findViolations(page)).toEqual([]);

  // Only the authenticator is left.
  await page.goto('about:blank');
  await devTools.send('Storage.clearDataForOrigin', { origin: pool.origin, storageTypes: 'all' });
  await page.goto(link);
  await expect(page.getByText('Your passkey or password has replaced this link.')).toBeVisible();
  await press(page, 'Sign in with a passkey');

  const app = new AppPage(page);
  const iso = buildInstaller(test.info().outputPath());
  const offsets: (string | null)[] = [];
  let chunksBeforeOutage = 1;
  await page.route('**/api/uploads/**', (route) => {
    if (offsets.length >= chunksBeforeOutage) return route.abort();
    offsets.push(new URL(route.request().url()).searchParams.get('at'));
    return route.continue();
  });
  const upload = async () => {
    await app.openPage('Images');
    await page
      .getByRole('button', { name: /^Add image/ })
      .first()
      .click();
    await page.locator('input[type=file]').setInputFiles(iso);
    await press(page, 'Add image');
  };
  await upload();
  await page.waitForEvent('requestfailed', (request) => request.url().includes('/api/uploads/'));
  await page.reload();
  chunksBeforeOutage = Infinity;
  await upload();
  await expect(app.row('Images in the pool', /installer/)).toBeVisible();
  expect(offsets.slice(0, 3)).toEqual(['0', '4194304', '8388608']);

  await app.openPage('Pool');
  const form = await app.openNewInstanceForm();
  await form.getByLabel('Image').selectOption('installer');
  await form.getByLabel('Memory, MiB').fill('256');
  await form.getByLabel('Disk, MiB').fill('64');
  await press(page, 'Start');
  await app.openCreatedInstance();
  await app.openTab('Console');
  await page.getByRole('radiogroup', { name: 'Console type' }).getByText('Serial').click();
  await expect(app.consoleText()).toContainText('records out', { timeout: 60_000 });
  await page.getByRole('radiogroup', { name: 'Console type' }).getByText('Display').click();
  await expect.poll(() => app.brightPixelRatio(page.getByRole('application', { name: /^Display of / })), { timeout: 60_000 }).toBeGreaterThan(0.03);

  await app.openPage('Tasks');
  await app.openTab('Audit log');
  await expect(
    page
      .getByRole('row')
      .filter({ hasText: /mei.*created/ })
      .first(),
  ).toBeVisible();
});

test('an owner signs in with a password and a code, and manages instances within their quota', async ({ page, pool }) => {
  const password = 'correct horse 电池';
  await page.goto(await pool.invite('omar', 'owner'));
  await press(page, 'Account');
  await press(page, 'Set password');
  await page.getByLabel('New password').fill(password);
  await page.getByLabel('Repeat password').fill(password);
  const totp = new TOTP({ secret: await page.getByText(/^[A-Z2-7]{32}$/).innerText() });
  const usedCode = totp.generate();
  await page.getByLabel('One-time code').fill(usedCode);
  await press(page, 'Set password');
  const [recoveryCode = ''] = (await page.getByRole('dialog', { name: 'Recovery codes' }).locator('pre').innerText()).split('\n');
  await press(page, 'I have saved them');
  await press(page, 'Close');

  const signIn = async (code: string, typed = password) => {
    await page.getByLabel('User name').fill('Omar ');
    await page.getByLabel('Password').fill(typed);
    await page.getByLabel('One-time code').fill(code);
    const [response] = await Promise.all([page.waitForResponse('**/api/login'), press(page, 'Sign in with password')]);
    return response.ok();
  };
  await press(page, 'Sign out');

  // A user who is locked out reaches the manual without a session.
  const [manual] = await Promise.all([page.context().waitForEvent('page'), page.getByRole('link', { name: 'Lost your password' }).click()]);
  await expect(manual.getByRole('heading', { name: 'Reset a forgotten password' })).toBeInViewport();
  await manual.close();

  const { records } = (await pool.agent.send('GET', '/v1/records?prefix=accounts/')) as { records: { version: number }[] };
  expect([await signIn(usedCode), await signIn(recoveryCode, 'wrong'), await signIn(recoveryCode)]).toEqual([false, false, true]);
  await press(page, 'Sign out');

  // As from a host that was cut off, on which the code is still unused.
  await pool.agent.send('PATCH', '/v1/records', { records: records.map((record) => ({ ...record, version: record.version + 1000 })) });
  expect([await signIn(recoveryCode), await signIn(totp.generate({ timestamp: Date.now() + 30_000 }))]).toEqual([false, true]);

  await press(page, 'Create instance');
  await page.getByLabel('Name').fill('lab');
  await page.getByLabel('Image').selectOption('tiny-linux');
  await page.getByLabel('Memory, MiB').fill('384');
  await press(page, 'Create instance');
  await expect(page.locator('[data-form-note]')).toContainText('quota');
  await page.getByLabel('Memory, MiB').fill('128');
  await press(page, 'Create instance');
  await expect(new AppPage(page).consoleText()).toContainText('login:', { timeout: 90_000 });

  // A size that is refused does not restart the guest.
  const readStartTimes = async () => ((await pool.agent.send('GET', '/v1/instances')) as { started_at: string }[]).map((instance) => instance.started_at);
  const startTimes = await readStartTimes();
  await press(page, 'Resize');
  await page.getByLabel('Memory, MiB').fill('384');
  await press(page, 'Resize');
  await expect(page.locator('[data-form-note]')).toContainText('quota');
  expect(await readStartTimes()).toEqual(startTimes);

  await page.getByLabel('Memory, MiB').fill('192');
  await press(page, 'Resize');
  await expect(page.getByRole('dialog')).toBeHidden({ timeout: 60_000 });
  await expect(page.getByRole('region', { name: 'omar-lab', exact: true })).toContainText('192 MiB');
  await press(page, 'Delete');
  await press(page, 'Delete');
  await expect(page.getByText('No instances yet')).toBeVisible();

  await press(page, 'Sign out');
  await page.getByLabel('User name').waitFor();
  const guess = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ name: 'omar', password: 'guess', code: '' }) };
  expect(await page.evaluate((request) => Promise.all(Array.from({ length: 21 }, async () => (await fetch('/api/login', request)).status)), guess)).toContain(
    429,
  );
});

test('an administrator works in eight tabs, keeps their own access, and admits a removed colleague again', async ({ page, context, browser, pool }) => {
  const colleague = await (await browser.newContext()).newPage();
  await colleague.route(
    ({ hostname }) => ![DOMAIN, '127.0.0.1'].includes(hostname),
    (route) => route.abort(),
  );
  await colleague.goto(pool.origin);
  await signInWithProvider(colleague, 'ann@it');
  await expect(colleague.getByRole('navigation', { name: 'Main navigation' })).toBeVisible();

  const link = await pool.invite('mei', 'admin');
  const users = (await pool.agent.send('GET', '/v1/users')) as { user: { id: string; spec: object } }[];
  const [ann, mei] = users.map(({ user }) => user);
  await pool.agent.send('DELETE', `/v1/users/${String(ann?.id)}`);
  await signInWithProvider(colleague, 'ann@it');
  await expect(colleague.getByText('Your user has been removed from this pool.')).toBeVisible();

  const [grant] = await Promise.all([page.waitForResponse('**/api/login'), page.goto(link)]);
  const { token } = (await grant.json()) as { token: string };
  await press(page, 'Close');
  for (let tabs = 1; tabs < 8; tabs++) {
    const tab = await context.newPage();
    await tab.goto(`${pool.origin}/#/tasks`);
    await expect(tab.getByRole('navigation', { name: 'Main navigation' })).toBeVisible();
  }

  await page.bringToFront();
  for (const command of [
    { name: 'user_secret_issue', args: { id: mei?.id } },
    { name: 'users_remove', args: { batch: crypto.randomUUID(), users: [mei?.id], delete_instances: false } },
    { name: 'users_save', args: { request: { users: [{ ...mei?.spec, role: 'viewer' }], update_existing: true } } },
  ]) {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const request = { method: 'POST', headers, body: JSON.stringify({ request_id: crypto.randomUUID(), command }) };
    expect(await page.evaluate(async (init) => (await fetch('/api/call', init)).text(), request)).toContain('own_access');
  }

  await new AppPage(page).openPage('Settings');
  await page.getByText('1 removed user has tried to sign in').click();
  await press(page, 'Admit again');
  await expect(page.getByText('1 removed user has tried to sign in')).toBeHidden();
  await signInWithProvider(colleague, 'ann@it');
  await expect(colleague.getByRole('navigation', { name: 'Main navigation' })).toBeVisible();
});

test.describe('on a phone', () => {
  test.use({ viewport: { width: 375, height: 667 }, hasTouch: true });

  test('a provider’s group makes an administrator, who restarts an instance and opens its console', async ({ page, pool }) => {
    const spec = { name: 'shop', image: 'tiny-linux', vcpus: 1, memory_mib: 128, disks: [{ size_mib: 64 }] };
    await pool.agent.send('PUT', `/v1/instances/${crypto.randomUUID()}`, { generation: 1, spec, start: true });
    await page.goto(pool.origin);
    await signInWithProvider(page, 'omar@sales');
    await expect(page.getByText('None of your groups has a role in this pool.')).toBeVisible();
    await signInWithProvider(page, 'mei@it');

    const app = new AppPage(page);
    await app.openPage('Instances');
    await app.row('Instances', 'shop').getByRole('link').first().tap();
    await app.waitUntilBooted();
    await press(page, 'More power actions');
    await page.getByRole('menuitem', { name: /^Restart/ }).tap();
    await expect.poll(async () => JSON.stringify(await pool.agent.send('GET', '/v1/audit'))).toContain('restart');
    await app.openTab('Console');
    await expect(app.consoleText()).toContainText('login:', { timeout: 90_000 });
    await expect(app.console()).toBeInViewport({ ratio: 0.5 });

    await app.openPage('Settings');
    await page.getByText('1 session').tap();
    await press(page, 'End session');
    await expect(page.getByRole('heading', { name: 'Sign in to Millpond' })).toBeVisible();
  });
});
