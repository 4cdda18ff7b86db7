// Walks `office.md` on real agents. `tests/integration/browser_tutorial.rs` runs the hosts, and does what the reader
// does outside the browser when this test asks for it.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test, type Page } from '@playwright/test';

import { AppPage } from '../support/fixtures.ts';
import { Reader, readLabels } from '../support/tutorial.ts';
import { variable } from './environment.ts';

const SLOW = { timeout: 180_000 };

/** Asks the other half of the test for a step, and returns its answer. */
async function ask(step: string): Promise<string> {
  const path = join(variable('EXCHANGE_DIR'), step);
  writeFileSync(`${path}.asked`, '');
  await expect.poll(() => existsSync(path), SLOW).toBe(true);
  return readFileSync(path, 'utf8');
}

async function follow(page: Page, title: string, walk: (reader: Reader) => Promise<void>): Promise<void> {
  await test.step(title, async () => {
    const reader = new Reader(page);
    await walk(reader);
    await page.screenshot({ path: test.info().outputPath(`${title}.png`), fullPage: true });
    expect([...reader.usedLabels].sort(), 'the labels used, against those that the section names').toEqual(readLabels('office.md').get(title));
  });
}

async function fill(reader: Reader, values: Readonly<Record<string, string>>): Promise<void> {
  for (const [label, value] of Object.entries(values)) await reader.field(label).fill(value);
}

/** Selects the option whose text has `text`, which the tutorial does not name in bold. */
async function selectByText(reader: Reader, label: string, text: string): Promise<void> {
  const field = reader.field(label);
  await field.selectOption(await field.locator('option', { hasText: text }).first().getAttribute('value'));
}

async function addHosts(reader: Reader, addresses: readonly string[]): Promise<void> {
  await reader.choose('Hosts', 'Add host');
  await fill(reader, { Host: addresses.join(', ') });
  await reader.page.locator('input[type=file]').first().setInputFiles(variable('PRIVATE_KEY'));
  await reader.choose('Connect', 'Trust host key');

  for (const next of addresses.slice(1)) {
    await reader.page.getByRole('button', { name: `Next: ${next}` }).click(SLOW);
    await reader.choose('Trust host key');
  }
  await reader.choose('Done');
}

async function addVault(reader: Reader): Promise<void> {
  await reader.choose('Backups', 'Add target');
  await fill(reader, {
    Name: 'Vault',
    Endpoint: variable('S3_ENDPOINT'),
    Bucket: 'vault',
    'Access key ID': variable('S3_KEY_ID'),
    'Secret access key': variable('S3_SECRET'),
  });
  await reader.choose('Save target');
  await expect(reader.page.getByRole('dialog')).toBeHidden();
}

test('an office goes from one command to a pool that survives a failed host and ransomware', async ({ page }) => {
  test.setTimeout(1_500_000);
  const app = new AppPage(page);
  const dialog = page.getByRole('dialog');
  let recoveryKey = '';

  await follow(page, 'Start the console', async (reader) => {
    await page.goto(await ask('set-up'));
    await reader.see('Account');
    await reader.choose('Close');
    await reader.see('Protect this pool');
  });

  await follow(page, 'Add two hosts', (reader) => addHosts(reader, ['198.19.7.2', '198.19.7.3']));

  await follow(page, 'Get alerts by email', async (reader) => {
    await reader.choose('Settings', 'Mail server…');
    await reader.select('Provider', 'Other SMTP server');
    await fill(reader, {
      'Sender address': variable('MAIL_USER'),
      Server: '198.19.7.254',
      Port: variable('MAIL_PORT'),
      Username: variable('MAIL_USER'),
      Password: variable('MAIL_SECRET'),
    });
    // The test's server has a certificate of its own making.
    await dialog
      .getByText(/certificate authority/i)
      .first()
      .click();
    await dialog.locator('textarea').fill(readFileSync(variable('MAIL_CERTIFICATE'), 'utf8'));
    await page.screenshot({ path: test.info().outputPath('mail server.png') });
    await reader.choose('Save');
    await expect(dialog).toBeHidden();

    await reader.choose('Add target…');
    await fill(reader, { 'Webhook URL or email address': variable('MAIL_RECIPIENT') });
    await reader.choose('Save and send test');
    await ask('read-test-mails');
    await page.keyboard.press('Escape');
  });

  await follow(page, 'Start an instance with HA', async (reader) => {
    await reader.choose('Pool');
    await reader.drag('Tiny Linux', 'borea');
    await expect(page.locator('[data-instance-name="tiny-1"]')).toBeVisible();

    await reader.choose('High availability', 'Enable HA…', 'Enable HA');
    await expect(dialog).toBeHidden(SLOW);
    await reader.see('3 of 3 voters');
    await reader.choose('Enable replication…');
    await expect(reader.field('HA: fail over automatically if its host fails')).toBeChecked();
    await selectByText(reader, 'Target host', 'cygnus');
    await reader.choose('Enable replication');
    await expect(app.row('Recovery report', 'borea')).toContainText('Recovers automatically', SLOW);
    await reader.see('Recovery report', 'Recovers automatically');
  });

  await follow(page, 'Back up to a locked bucket', async (reader) => {
    await addVault(reader);
    await page.getByRole('button', { name: 'More actions for target Vault' }).click();
    await reader.choose('Lock backups…');
    await fill(reader, { Days: '1' });
    await page.screenshot({ path: test.info().outputPath('lock.png') });
    await reader.choose('Lock backups');
    await expect(app.row('S3 and SFTP targets', 'Vault')).toContainText('1 day');

    await reader.choose('New backup job');
    await selectByText(reader, 'Backup target', 'Vault');
    await reader.choose('Create job');
    recoveryKey = (await dialog.getByText(/^AGE-SECRET-KEY-1/).textContent()) ?? '';
    await reader.choose('I have saved the key', 'Run now', 'High availability');
    await reader.see('If a host is compromised');
    await expect(app.row('If a host is compromised', 'tiny-1')).toContainText('Backup of', SLOW);
  });

  await follow(page, 'Let a host fail', async (reader) => {
    await ask('cut-power');
    await reader.choose('Instances');
    await expect(app.row('Instances', 'tiny-1').filter({ hasText: 'cygnus' })).toContainText('running', SLOW);
    await ask('read-failure-mail');

    // Another host takes over the failed one's locks.
    await app.openPage('High availability');
    await expect(app.row('If a host is compromised', 'tiny-1')).toContainText('Backup of', SLOW);
  });

  await follow(page, 'Recover from ransomware', async (reader) => {
    const noted = await page.evaluate(() => new Date(Date.now() - new Date().getTimezoneOffset() * 60_000).toISOString().slice(0, 16));
    await page.goto(await ask('wipe'));
    await dialog.getByRole('button', { name: 'Close' }).click();
    // These steps are those of earlier sections.
    await addVault(new Reader(page));

    const restore = async (scope: string) => {
      await reader.choose('Backups', 'Restore from backup…');
      await selectByText(reader, 'Backup source', 'Vault');
      await reader.field('Use the locked backups as of an earlier date').check();
      await fill(reader, { 'As of': noted, 'Recovery key': recoveryKey });
      await reader.choose('List backups');
      await reader.select('Instance', 'All instances and pool configuration');
      await page.screenshot({ path: test.info().outputPath('as of.png') });
      await reader.choose('Show plan');
      await reader.select('What to restore', scope);
      await expect(dialog.getByRole('button', { name: 'Restore pool' })).not.toHaveAttribute('aria-disabled', 'true');
      await reader.choose('Restore pool');
      await expect(dialog).toBeHidden(SLOW);
    };
    await restore('Only the settings');
    await addHosts(new Reader(page), ['198.19.7.5']);
    await restore('Settings and instances');

    await app.openPage('Instances');
    await expect(app.row('Instances', 'tiny-1')).toContainText('running', SLOW);
    await app.openPage('Backups');
    await expect(app.row('S3 and SFTP targets', 'Vault')).toContainText('1 day');
  });
  await ask('check-restored-pool');
});
