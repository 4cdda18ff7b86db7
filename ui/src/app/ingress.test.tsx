// Ingress gateways and the ports that they expose to the Internet.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HostPage';
import './pages/InstancePage';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function setup() {
  const app = openScene('open');
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  return app;
}

it('exposes an instance on a free public port and removes a port forward', async () => {
  const { user, platform } = await setup();
  await user.click(await screen.findByRole('button', { name: /^web, / }));
  await user.click(await screen.findByRole('tab', { name: 'Network' }));
  const card = await screen.findByRole('region', { name: 'Internet access' });
  expect(await within(card).findByText('gate.example.org:443')).toBeVisible();
  await user.click(within(card).getByRole('button', { name: 'Expose to the Internet…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Expose web to the Internet?' });
  const port = within(dialog).getByLabelText('Public port');
  await user.clear(port);
  await user.type(port, '443');
  expect(port).toBeInvalid();
  await user.clear(port);
  await user.type(port, '8443');
  await user.click(within(dialog).getByRole('button', { name: 'Expose port' }));
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'ingress_ports_set');
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { ports: [{ port: 443 }, { port: 8080 }, { port: 8443, guest: 80 }] } }));
  await user.click(within(card).getByRole('button', { name: 'Remove port forward' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { ports: [{ port: 8080 }] } }));
});

it('shows the status of a gateway’s ports and offers to enable the gateway on an empty host', async () => {
  const { user, platform } = await setup();
  const [, gatewayId, spareId] = session.pool.getState().pool.order;
  act(() => session.view.getState().navigate({ page: 'host', id: gatewayId ?? '' }));
  expect(await screen.findByRole('row', { name: /^gate\.example\.org:443 / })).toHaveTextContent(/web.*Listening/);
  expect(screen.getByRole('row', { name: /^gate\.example\.org:8080 / })).toHaveTextContent(/Deleted instance.*Not responding/);
  expect(screen.queryByRole('tab', { name: 'Instances' })).toBeNull();
  act(() => session.view.getState().navigate({ page: 'host', id: spareId ?? '', tab: 'network' }));
  await user.click(await screen.findByRole('button', { name: 'Enable ingress gateway…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Use spare as an ingress gateway?' });
  await user.click(within(dialog).getByRole('button', { name: 'Enable gateway' }));
  await waitFor(() => expect(platform.commands.find(({ name }) => name === 'ingress_enable')).toMatchObject({ args: { machine: spareId } }));
});
