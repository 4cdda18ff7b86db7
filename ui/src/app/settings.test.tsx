// The Settings page: preferences, notifications and the update check.

import { screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand page, so that queries do not time out on a busy computer.
import './pages/SettingsPage';
import { initI18n } from '../i18n';
import { TAKEN_PORT } from '../platform/testing/prometheus';
import { ScriptedPlatform } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openSettings(scene: string) {
  const app = openScene(scene);
  session = app.session;
  await app.user.click(await screen.findByRole('link', { name: 'Settings' }));
  await screen.findByRole('heading', { name: 'Appearance' });
  return app;
}

it('applies and saves each preference as it changes', async () => {
  const { user, platform } = await openSettings('one');
  await user.click(screen.getByRole('radio', { name: 'Dark' }));
  expect(document.documentElement).toHaveAttribute('data-theme', 'dark');
  await user.click(screen.getByRole('radio', { name: /^Pack/ }));
  await user.click(screen.getByRole('checkbox', { name: /^Screen reader support/ }));
  await user.selectOptions(screen.getByLabelText('Language'), 'zh-CN');
  expect(await screen.findByRole('heading', { name: '外观' })).toBeVisible();
  const settings = { theme: 'dark', placement: 'pack', screen_reader: true, language: 'zh-CN' };
  await waitFor(() => expect(platform.commands.findLast(({ name }) => name === 'settings_set')).toMatchObject({ args: { settings } }));
});

it('adds a notification target, then tests it and shows each host’s result', async () => {
  const { user, platform } = await openSettings('host_problems');
  const card = within(screen.getByRole('region', { name: 'Notifications' }));

  await user.click(card.getByRole('button', { name: 'Add target…' }));
  await user.type(screen.getByLabelText('Webhook URL or email address'), 'ops@example.org{Enter}');

  expect(await card.findAllByText('Test sent')).not.toHaveLength(0);
  expect(await card.findByRole('listitem')).toHaveTextContent(/ops@example.org.*All notifications/);
  expect(platform.commands.filter(({ name }) => name === 'notifications_test')).toHaveLength(1);
});

it('adds a target for critical problems, changes its severity and removes it', async () => {
  const { user } = await openSettings('one');
  const card = within(screen.getByRole('region', { name: 'Notifications' }));

  await user.click(card.getByRole('button', { name: 'Add target…' }));
  await user.selectOptions(await screen.findByLabelText('Send'), 'Only critical problems');
  await user.type(screen.getByLabelText('Webhook URL or email address'), 'boss@example.org{Enter}');
  expect(await card.findByRole('listitem')).toHaveTextContent(/boss@example.org.*Only critical problems/);

  await user.click(card.getByRole('button', { name: 'Edit boss@example.org' }));
  await user.selectOptions(screen.getByLabelText('Send'), 'Warnings and critical problems');
  await user.click(screen.getByRole('button', { name: 'Save' }));
  await waitFor(() => expect(card.getByRole('listitem')).toHaveTextContent(/boss@example.org.*Warnings and critical problems/));

  const remove = card.getByRole('button', { name: 'Remove boss@example.org' });
  // A double click only asks. The confirmation takes a click of its own.
  await user.dblClick(remove);
  expect(remove).toHaveAttribute('data-kind', 'danger');
  expect(remove).toBeInTheDocument();
  await user.click(remove);
  await waitFor(() => expect(card.queryByRole('listitem')).toBeNull());
});

it('sets a mail server from a preset, and never shows its password again', async () => {
  const { user, platform } = await openSettings('one');
  const card = within(screen.getByRole('region', { name: 'Notifications' }));

  await user.click(await card.findByRole('button', { name: 'Mail server…' }));
  await user.selectOptions(screen.getByLabelText('Provider'), 'Gmail or Google Workspace');
  await user.type(screen.getByLabelText('Sender address'), 'pool@example.org');
  await user.type(screen.getByLabelText('App password'), 'secret{Enter}');

  expect(await card.findByText('smtp.gmail.com')).toBeVisible();
  expect(platform.commands.find(({ name }) => name === 'set_mail_server')).toMatchObject({
    args: { request: { port: 587, username: 'pool@example.org', password: 'secret' } },
  });

  await user.click(card.getByRole('button', { name: 'Mail server…' }));
  expect(screen.getByLabelText('App password')).toHaveValue('');
});

it('shows the Prometheus configuration only while the metrics listeners are enabled', async () => {
  const { user, platform } = await openSettings('one');
  const card = within(screen.getByRole('region', { name: 'Prometheus' }));
  expect(await card.findByRole('listitem')).toHaveTextContent('Disabled');
  await user.selectOptions(card.getByLabelText('Listen on'), '127.0.0.1 only');
  await user.click(card.getByRole('button', { name: 'Enable metrics' }));
  expect(await card.findByRole('group', { name: 'Prometheus configuration' })).toHaveTextContent('127.0.0.1:9766');
  await user.click(card.getByRole('button', { name: 'Disable metrics' }));
  await waitFor(() => expect(card.queryByRole('group', { name: 'Prometheus configuration' })).toBeNull());
  expect(platform.commands.filter(({ name }) => name === 'metrics_listeners_set').map(({ args }) => args)).toEqual([
    { address: '127.0.0.1:9766', public: null },
    { address: null, public: null },
  ]);
});

it('sends no invalid metrics port, and shows a host’s refusal of a valid one', async () => {
  const { user, platform } = await openSettings('one');
  const card = within(screen.getByRole('region', { name: 'Prometheus' }));
  const port = card.getByLabelText('Port');
  await user.type(port, '0{Enter}');
  expect(port).toBeInvalid();
  expect(platform.commands.some(({ name }) => name === 'metrics_listeners_set')).toBe(false);
  await user.clear(port);
  await user.type(port, `${String(TAKEN_PORT)}{Enter}`);
  await waitFor(() => expect(card.getByRole('listitem')).toHaveTextContent(/Disabled.*the port is in use/));
});

it('announces a newer version only after an update source is set, and installs nothing', async () => {
  const initialState = await new ScriptedPlatform({ pool: { version: 0, machines: [], instances: [] } }).call('window_open', {});
  const { user, platform, session: appSession } = openScene('one', {}, initialState);
  session = appSession;
  await user.click(await screen.findByRole('link', { name: 'Settings' }));
  const about = await screen.findByRole('region', { name: 'About and updates' });
  expect(platform.commands.some(({ name }) => name === 'release_check')).toBe(false);

  const source = within(about).getByLabelText('Update source');
  await user.type(source, 'git@example.org:millpond.git');
  expect(source).toBeInvalid();
  await user.clear(source);
  await user.type(source, 'https://example.org/millpond.git{Enter}');
  expect(await within(about).findByText('Version 0.2.0 is available.')).toBeVisible();
  await user.click(within(about).getByRole('button', { name: 'View release' }));
  expect(platform.openedAddresses).toEqual(['https://example.org/millpond']);

  await user.clear(source);
  await user.click(screen.getByRole('button', { name: 'Disable update checks' }));
  await waitFor(() => expect(screen.queryByText('Version 0.2.0 is available.')).toBeNull());
});

it('enables the web console with groups for its roles, and orders its certificate', async () => {
  const { user, platform } = await openSettings('one');
  const lastArgs = (command: string) => platform.commands.findLast(({ name }) => name === command)?.args;
  await user.click(await screen.findByRole('button', { name: 'Enable web console' }));
  const form = within(screen.getByRole('dialog'));
  await user.click(form.getByRole('checkbox', { name: /^Single sign-on/ }));
  const fields = {
    'Domain (optional)': 'pool.example.com',
    'Issuer URL': 'https://id.example.com',
    'Client ID': 'pond',
    Administrator: 'cn=it, dc=office； root;',
  };
  for (const [label, text] of Object.entries(fields)) {
    await user.click(form.getByLabelText(label));
    await user.paste(text);
  }
  await user.click(form.getByRole('button', { name: 'Enable web console' }));
  expect(await screen.findByText('https://pool.example.com:4170')).toBeVisible();
  expect(lastArgs('enable_web_console')).toHaveProperty('request.oidc.roles', { 'cn=it, dc=office': 'admin', root: 'admin' });

  await user.click(screen.getByRole('button', { name: 'TLS certificate…' }));
  await user.type(await screen.findByLabelText('Domains'), ', b.example{Enter}');
  expect(lastArgs('set_certificate')).toHaveProperty('request.acme.domains', ['pool.example.com', 'b.example']);
});

async function openEnabledWebConsole() {
  const { user, platform } = await openSettings('one');
  await user.click(await screen.findByRole('button', { name: 'Enable web console' }));
  const form = within(screen.getByRole('dialog'));
  await user.click(form.getByLabelText('Domain (optional)'));
  await user.paste('pool.example.com');
  await user.click(form.getByRole('button', { name: 'Enable web console' }));
  return { user, platform };
}

it('declares a reverse proxy by its IP addresses, and removes it', async () => {
  const { user, platform } = await openEnabledWebConsole();
  await user.click(await screen.findByRole('button', { name: 'Reverse proxy…' }));
  await user.click(screen.getByLabelText('Addresses of the proxy'));
  await user.paste('192.168.1.5，fd00::5 192.168.1');
  expect(screen.getAllByText('192.168.1 is not an IP address.')[0]).toBeVisible();

  await user.keyboard('.6{Enter}');
  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  expect(platform.webConsole.proxy).toEqual({ port: 443, addresses: ['192.168.1.5', 'fd00::5', '192.168.1.6'] });

  await user.click(screen.getByRole('button', { name: 'Reverse proxy…' }));
  await user.click(await screen.findByRole('checkbox', { name: /through a reverse proxy/ }));
  await user.click(screen.getByRole('button', { name: 'Save settings' }));
  await waitFor(() => expect(platform.webConsole.proxy).toBeUndefined());
});

it('sets a directory with groups for its roles, and removes it', async () => {
  const { user, platform } = await openEnabledWebConsole();
  await user.click(await screen.findByRole('button', { name: 'LDAP directory…' }));
  const form = within(screen.getByRole('dialog'));
  const fields = { 'LDAP servers': 'dc1，ldap://dc2', 'Service account': 'reader@corp.example', 'Its password': ' secret', Administrator: 'IT staff' };
  for (const [label, text] of Object.entries(fields)) {
    await user.click(form.getByLabelText(label));
    await user.paste(text);
  }
  await user.click(form.getByRole('button', { name: 'Test and save' }));

  expect(await screen.findByText('dc1 · ldap://dc2')).toBeVisible();
  expect(platform.commands.find(({ name }) => name === 'set_web_console_ldap')).toMatchObject({
    args: { request: { user: 'reader@corp.example', password: ' secret', roles: { 'IT staff': 'admin' } } },
  });

  await user.click(screen.getByRole('button', { name: 'LDAP directory…' }));
  await user.click(await screen.findByRole('checkbox', { name: /accounts in a directory/ }));
  await user.click(screen.getByRole('button', { name: 'Save settings' }));
  await waitFor(() => expect(platform.webConsole.ldap).toBeUndefined());
});

it('warns of a certificate for another name before it is saved', async () => {
  const { user, platform } = await openEnabledWebConsole();
  platform.webConsole.certificateWarnings = [{ kind: 'wrong_name', domain: 'pool.example.com' }];
  await user.click(await screen.findByRole('button', { name: 'TLS certificate…' }));
  await user.selectOptions(await screen.findByLabelText('Source'), 'pem');
  await user.click(screen.getByLabelText('Certificate and private key (PEM)'));
  await user.paste('BEGIN CERTIFICATE, PRIVATE KEY');

  expect(await screen.findByText('This certificate is not valid for pool.example.com.')).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Save anyway' }));
  await waitFor(() => expect(platform.commands.find(({ name }) => name === 'set_certificate')).toHaveProperty('args.request.force', true));
});
