// The pool's domain, its names, and built-in apps that get one.

import { fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/instances/app/AppDialog';
import './pages/InstancePage';
import './pages/NetworkPage';
import { DEFAULT_DOMAIN } from '../domain/names';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function open(scene: Parameters<typeof openScene>[0], hasDomain: boolean) {
  const app = openScene(scene);
  session = app.session;
  if (hasDomain) app.platform.domain.settings = DEFAULT_DOMAIN;

  await waitFor(() => expect(document.querySelector('[data-machine-name]')).not.toBeNull());
  return app;
}

function showShop(tab: 'network' | 'overview'): string {
  const id = [...session.pool.getState().pool.instances.values()].flat().find(({ spec }) => spec.name === 'shop')?.id ?? '';
  session.view.getState().navigate({ page: 'instance', id, tab });
  return id;
}

it('sets a domain, and never sends one provider’s secret to another', async () => {
  const { user, platform } = await open('two', false);
  session.view.getState().navigate({ page: 'network' });
  await user.click(await screen.findByRole('button', { name: 'Set domain…' }));
  const dialog = within(screen.getByRole('dialog'));

  await user.type(dialog.getByLabelText('Domain'), 'home.example.com');
  await user.type(dialog.getByLabelText('API token'), 'token');
  await user.selectOptions(dialog.getByLabelText('DNS provider'), 'alibaba');
  expect(dialog.getByLabelText('Access key secret')).toHaveValue('');

  await user.type(dialog.getByLabelText('Access key ID'), 'id');
  await user.type(dialog.getByLabelText('Access key secret'), 'secret');
  await user.click(dialog.getByRole('button', { name: 'Save domain' }));

  expect(await screen.findByText('*.home.example.com points at 192.168.1.50')).toBeVisible();
  expect(platform.domain.settings).toMatchObject({ name: 'home.example.com', dns: { provider: 'alibaba', key_id: 'id', secret: 'secret' } });
});

it('publishes an app with one switch, opens it under its name, and undoes a withdrawal', async () => {
  const { user, platform } = await open('app', true);
  const opened = vi.spyOn(platform, 'openInBrowser');
  const id = showShop('network');

  await user.click(await screen.findByRole('switch', { name: 'Publish with HTTPS' }));
  expect(await screen.findByText('shop learns its new name in its next deployment.')).toBeVisible();
  expect(platform.domain.names.get('shop')).toEqual({ target: { kind: 'instance', id, port: 80, uses_tls: false }, is_public: false });

  await user.click(screen.getByRole('button', { name: 'Open' }));
  await waitFor(() => expect(opened).toHaveBeenCalledWith('https://shop.millpond.internal'));

  await user.click(screen.getByRole('switch', { name: 'Publish with HTTPS' }));
  await waitFor(() => expect(platform.domain.names.size).toBe(0));
  await user.click(await screen.findByRole('button', { name: 'Undo' }));
  await waitFor(() => expect([...platform.domain.names.keys()]).toEqual(['shop']));
});

it('asks for another name if the instance’s own is taken, and asks before it exposes one', async () => {
  const { user, platform } = await open('app', true);
  platform.domain.names.set('shop', { target: { kind: 'web_console' }, is_public: false });
  showShop('network');

  await user.click(await screen.findByRole('switch', { name: 'Publish with HTTPS' }));
  await user.type(within(screen.getByRole('dialog')).getByLabelText('Name'), 'Store{Enter}');
  await user.click(await screen.findByRole('button', { name: /Actions.*store/ }));
  await user.click(screen.getByRole('menuitem', { name: 'Expose to the Internet…' }));
  expect(platform.domain.names.get('store')?.is_public).toBe(false);

  fireEvent.submit(within(screen.getByRole('dialog')).getByText(/your router must forward/));
  await waitFor(() => expect(platform.domain.names.get('store')?.is_public).toBe(true));
  expect(platform.domain.names.get('shop')?.is_public).toBe(false);
});

it('opens an app without a name through its port forward', async () => {
  const { user, platform } = await open('app', false);
  showShop('overview');

  await user.click(await screen.findByRole('button', { name: 'Open' }));
  await waitFor(() => expect(platform.commands.at(-1)).toMatchObject({ name: 'port_tunnel_open', args: { guest: 80 } }));
});

it('opens the form of a built-in app that is dropped from the tray, with its size and its name', async () => {
  const { user, platform } = await open('two', true);
  await user.click(await screen.findByRole('button', { name: /^All \d+$/ }));

  (await screen.findByRole('button', { name: 'Shop' })).focus();
  await user.keyboard(' ');
  await waitFor(() => expect(session.drag.getState().preview).toBeDefined());
  await user.keyboard('{Enter}');

  const dialog = within(await screen.findByRole('dialog'));
  expect(await dialog.findByText('https://shop.millpond.internal')).toBeVisible();
  expect(dialog.getByRole('checkbox', { name: /Publish with HTTPS/ })).toBeChecked();
  expect(session.view.getState().dialog).toMatchObject({ size: { data_mib: 5120 }, host: expect.any(String) as unknown });
  expect(platform.commands.map(({ name }) => name)).not.toContain('instance_create');
});

it('gives an address for the DNS record without a virtual IP', async () => {
  const { platform } = await open('two', true);
  platform.domain.needsVirtualIp = true;
  session.view.getState().navigate({ page: 'network' });

  expect(await screen.findByText(/^Point \*\.millpond\.internal at 192\.168\.1\.50/)).toBeVisible();
  expect(screen.getByText(/^The names depend on that host/)).toBeVisible();
});
