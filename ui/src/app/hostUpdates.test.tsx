// Rolling updates on the Hosts page, and the UPS card on a host's page.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HostPage';
import './pages/HostsPage';
import '../features/updates/UpdateHostsDialog';
import '../features/ups/UpsDialog';
import type { ApiError } from '../api/generated/contract';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openHosts(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  await app.user.click(screen.getByRole('link', { name: /^Hosts/ }));
  await screen.findAllByRole('rowheader');
  const sent = (name: string) => app.platform.commands.filter((command) => command.name === name).map(({ args }) => args);
  return { ...app, sent, hosts: [...session.pool.getState().pool.hosts.values()] };
}

async function openDialog(...scene: Parameters<typeof openScene>) {
  const app = await openHosts(...scene);
  await app.user.click(screen.getByRole('button', { name: 'Update hosts…' }));
  const dialog = within(await screen.findByRole('dialog', { name: 'Update hosts' }));
  const startButton = () => dialog.getByRole('button', { name: /^Update (and reboot )?\d/ });
  const start = async () => {
    await waitFor(() => expect(startButton()).not.toHaveAttribute('aria-disabled', 'true'));
    await app.user.click(startButton());
  };
  return { ...app, dialog, startButton, start };
}

it('previews an update of the selected hosts, shows its progress and cancels it', async () => {
  const { user, dialog, start, sent, hosts } = await openDialog('office');
  expect(await dialog.findAllByText(/^Live-migrated/)).not.toHaveLength(0);
  await user.click(dialog.getByRole('checkbox', { name: /^kvm-04/ }));
  await user.click(dialog.getByRole('checkbox', { name: /^Upgrade the distribution/ }));
  await start();
  const selected = hosts.filter(({ name }) => name !== 'kvm-04').map(({ host }) => host?.id);
  expect(sent('start_rolling_update')).toMatchObject([{ request: { hosts: selected, packages: true, reboot: true, allow_downtime: false } }]);

  const card = within(await screen.findByRole('region', { name: 'Rolling update' }));
  const rows = await card.findAllByRole('listitem');
  expect(rows.map((row) => row.textContent)).toEqual([
    expect.stringMatching(/^kvm-01Updated/),
    expect.stringMatching(/^kvm-02Migrating.*Step 2 of 7/),
    expect.stringMatching(/^kvm-03/),
  ]);
  await user.click(card.getByRole('button', { name: 'Cancel update' }));
  await user.click(await card.findByRole('button', { name: 'Dismiss' }));
  await waitFor(() => expect(screen.queryByRole('region', { name: 'Rolling update' })).toBeNull());
});

it('starts nothing while an instance would be shut down without permission, or no host is selected', async () => {
  const { user, dialog, startButton, start, sent } = await openDialog('one_running');
  expect(await dialog.findAllByText(/cannot be migrated off/)).not.toHaveLength(0);
  await user.click(startButton());
  await user.click(dialog.getByRole('checkbox', { name: /^Allow downtime/ }));
  const host = dialog.getByRole('checkbox', { name: /Agent 0/ });
  await user.click(host);
  await user.click(startButton());
  expect(sent('start_rolling_update')).toEqual([]);
  await user.click(host);
  await start();
  expect(sent('start_rolling_update')).toMatchObject([{ request: { allow_downtime: true } }]);
});

it('sets a UPS after showing the host’s refusal, and disables it', async () => {
  const unknownUps: ApiError = { code: 'ups_failed', message: 'no such UPS', details: { why: 'unknown_ups' } };
  const { user, sent, hosts } = await openHosts('office', {
    refuse: (command) => (command.name === 'set_ups' && command.args.request.settings.name === 'rac' ? unknownUps : undefined),
  });
  act(() => session.view.getState().navigate({ page: 'host', id: hosts[0]?.id ?? '', tab: 'system' }));
  const card = within(await screen.findByRole('region', { name: 'UPS' }));
  await card.findByText(/monitors no UPS/);
  await user.click(card.getByRole('button', { name: 'Monitor UPS…' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.type(dialog.getByLabelText(/^Shut down below/), '40');
  await user.type(dialog.getByLabelText('UPS name'), 'rac{Enter}');
  expect(await dialog.findByText(/has no UPS with this name/)).toBeVisible();
  await user.type(dialog.getByLabelText('UPS name'), 'k{Enter}');
  expect(await card.findByText('On mains power')).toBeVisible();
  expect(sent('set_ups').at(-1)).toMatchObject({
    request: { settings: { name: 'rack', server: 'localhost', port: 3493, user: null, shutdown_below_percent: 40 }, password: null },
  });
  await user.click(card.getByRole('button', { name: 'Stop monitoring' }));
  expect(await card.findByText(/monitors no UPS/)).toBeVisible();
});
