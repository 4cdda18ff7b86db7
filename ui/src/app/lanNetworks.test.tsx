// The pool's named LAN networks.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/network/LanNetworkDialog';
import './pages/NetworkPage';
import { initI18n } from '../i18n';
import { openScene } from '../testing/openScene';

let app: ReturnType<typeof openScene>;
const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command).map(({ args }) => args);
const enter = async (label: string, value: string) => fireEvent.change(await screen.findByLabelText(label), { target: { value } });

beforeEach(async () => {
  await initI18n('en');
  app = openScene('hardware');
  act(() => app.session.view.getState().navigate({ page: 'network' }));
  await screen.findByText('dmz (VLAN 20)');
});
afterEach(() => app.session.dispose());

it('shows which hosts have a network, and which lack it', () => {
  expect(screen.getByText(/^eno2 on /)).toBeVisible();
  expect(screen.getByText(/^Its instances cannot run on /)).toBeVisible();
});

it('adds a network with another interface on one host, and removes it', async () => {
  const [first] = app.session.pool.getState().pool.hosts.values();
  fireEvent.click(screen.getByText('Add network…'));
  await enter('Network name', 'office');
  await enter('Interface on all hosts', 'eno1');
  fireEvent.change(screen.getAllByLabelText(/^Interface on (?!all hosts)/)[0] ?? expect.fail(), { target: { value: 'bond0' } });
  fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());

  await waitFor(() => expect(document.querySelector('dialog')).toBeNull());
  const settings = { interface: 'eno1', hosts: { [first?.id ?? '']: 'bond0' } };
  expect(sent('set_lan_network')).toMatchObject([{ name: 'office', request: { settings, force: false } }]);

  fireEvent.click(await screen.findByLabelText('Remove office'));
  fireEvent.click(await screen.findByLabelText('Confirm removal: Remove office'));
  await waitFor(() => expect(screen.queryByLabelText('Edit office')).toBeNull());
});
