// Adding, editing and removing an instance's port forwards.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import type { Instance } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { buildInstance, buildPool, fixtureId } from '../platform/testing/scenes';
import type { Session } from '../session';
import { nextFrame } from '../testing/nextFrame';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const WEB = buildInstance({ number: 1, host: 2, name: 'web', mib: 512 });
const PORTS = [
  { guest: 22, host: 8022 },
  { guest: 80, host: 8080, open: true },
];

/** Opens the Network tab of a running instance that forwards `PORTS`. */
async function openNetworkTab(overrides: Partial<Instance> = {}) {
  const instance = { ...WEB, ports: PORTS, spec: { ...WEB.spec, ports: PORTS }, ...overrides };
  const pool = { ...buildPool([{ number: 2, name: 'atlas', gib: 8 }], []), instances: [{ machine: fixtureId(2), instance }] };
  const { platform, user, ...app } = openScene('one', { pool });
  session = app.session;
  act(() => session.view.getState().navigate({ page: 'instance', id: WEB.id, tab: 'network' }));
  const card = within(await screen.findByRole('region', { name: 'Port forwards' }));
  const findDialog = async () => within(await screen.findByRole('dialog'));
  return {
    user,
    card,
    changes: () => platform.commands.flatMap((command) => (command.name === 'instance_update' ? [command.args.change] : [])),
    openAddDialog: async () => {
      await user.click(card.getByRole('button', { name: 'Add port forward…' }));
      return findDialog();
    },
    chooseForPort: async (guest: number, action: string) => {
      await user.click(card.getByRole('button', { name: `Actions (Instance port ${String(guest)})` }));
      await user.click(screen.getByRole('menuitem', { name: action }));
      return findDialog();
    },
  };
}

it('adds a private port forward without a restart, and keeps the access of the existing ones', async () => {
  const { user, openAddDialog, changes } = await openNetworkTab();
  const dialog = await openAddDialog();
  expect(dialog.getByText('Changes apply immediately, without a restart.')).toBeVisible();
  await user.type(dialog.getByLabelText('Instance port'), '443{Enter}');
  expect(changes()).toEqual([{ ports: [...PORTS, { guest: 443, host: null }] }]);
  expect(screen.queryByText(/is restarting to apply the changes/)).toBeNull();
});

it('keeps SSH private unless the user opts in', async () => {
  const { user, openAddDialog, changes } = await openNetworkTab({ ports: [], spec: { ...WEB.spec, ports: [] } });
  const dialog = await openAddDialog();
  await user.type(dialog.getByLabelText('Instance port'), '22');
  expect(dialog.getByLabelText('Access')).toHaveDisplayValue(/^Private/);
  await user.selectOptions(dialog.getByLabelText('Access'), 'lan');
  expect(dialog.getByLabelText('Access')).not.toHaveAccessibleDescription(/SSH/);
  await user.click(dialog.getByRole('button', { name: 'Add port forward' }));
  expect(changes()).toEqual([{ ports: [{ guest: 22, host: null, open: true }] }]);
});

it.each([
  ['80', '', 'Instance port', /^Another port forward/],
  ['81', '8080', 'Host port', /^Another port forward/],
  ['65536', '', 'Instance port', /^Enter an integer from 1 to 65,535/],
])('rejects instance port %s with host port “%s”', async (guest, host, field, problem) => {
  const { user, openAddDialog, changes } = await openNetworkTab();
  const dialog = await openAddDialog();
  await user.type(dialog.getByLabelText('Instance port'), guest);
  await user.type(dialog.getByLabelText('Host port'), `${host}{Enter}`);
  expect(dialog.getByLabelText(field)).toHaveAccessibleDescription(problem);
  expect(changes()).toEqual([]);
});

it('edits one port forward in place and removes another', async () => {
  const { user, chooseForPort, changes } = await openNetworkTab();
  const form = await chooseForPort(80, 'Edit port forward…');
  expect(form.getByRole('button', { name: 'Save' })).toHaveAttribute('aria-disabled', 'true');
  await user.selectOptions(form.getByLabelText('Access'), 'private');
  await user.click(form.getByRole('button', { name: 'Save' }));
  await nextFrame();
  const confirmation = await chooseForPort(22, 'Remove port forward…');
  expect(confirmation.getByText(/^File upload needs this port forward/)).toBeVisible();
  await user.click(confirmation.getByRole('button', { name: 'Remove port forward' }));
  expect(changes()).toEqual([{ ports: [PORTS[0], { guest: 80, host: 8080 }] }, { ports: [{ guest: 80, host: 8080 }] }]);
});

it.each([
  ['stopping', /^Changes apply immediately/],
  ['stopped', /^Changes apply at the next start/],
] as const)('says when a change applies to a %s instance', async (state, effect) => {
  const { chooseForPort } = await openNetworkTab({ state, wanted_running: false });
  expect((await chooseForPort(80, 'Edit port forward…')).getByText(effect)).toBeVisible();
});

it('does not offer to open a port while all interfaces are disconnected', async () => {
  const { card } = await openNetworkTab({ spec: { ...WEB.spec, ports: PORTS, networks: [{}], hardware: { nics: [{ disconnected: true }] } } });
  expect(card.getByRole('button', { name: 'Open port 80 in the browser' })).toHaveAttribute('aria-disabled', 'true');
  expect(screen.queryByText(/^Reachable from/)).toBeNull();
});

it.each(['shutdown_overdue', 'power_cut'] as const)('raises an alert for %s that opens the instance', async (kind) => {
  const instance: Instance = { ...WEB, failure: { code: 'shutdown_timed_out', message: '', log: '', at: '2026-01-31T14:05:00Z' } };
  const hosts = [{ number: 2, name: 'atlas', gib: 8, problems: [{ kind, id: WEB.id, name: 'web' }] }];
  const { user, ...app } = openScene('one', { pool: { ...buildPool(hosts, []), instances: [{ machine: fixtureId(2), instance }] } });
  session = app.session;
  await user.click(await screen.findByRole('button', { name: 'Open instance' }));
  expect(await screen.findByRole('region', { name: 'Port forwards' })).toBeVisible();
});

it('lists the port forwards of a stopped instance', async () => {
  const { card } = await openNetworkTab({ state: 'stopped', wanted_running: false, ports: [] });
  expect(card.getByRole('row', { name: /^80 / })).toHaveTextContent('active while runningLAN, through atlas');
  expect(card.queryByRole('button', { name: /in the browser$/ })).toBeNull();
});

it('explains a host port that a failover replaced', async () => {
  const { card } = await openNetworkTab({ ports_given_up: [{ guest: 80, host: 80, open: true }] });
  expect(card.getByText('Port 80 was in use on atlas, so port 8080 is used instead.')).toBeVisible();
});

it('asks for the instance if the form is opened without one', async () => {
  const { user, changes } = await openNetworkTab();
  act(() => session.view.getState().openDialog({ kind: 'port_forward' }));
  const dialog = within(await screen.findByRole('dialog'));
  expect(dialog.getByLabelText('Instance')).toHaveDisplayValue('web');
  await user.type(dialog.getByLabelText('Instance port'), '443{Enter}');
  expect(changes()).toHaveLength(1);
});

it('warns that a port change breaks the connections of a microVM in user-mode networking', async () => {
  const { openAddDialog } = await openNetworkTab({ engine: { kind: 'microvm', accelerated: true, reason: '' } });
  expect((await openAddDialog()).getByText(/open connections break/)).toBeVisible();
});

it('keeps the input across the virtual IP dialog, and mentions the virtual IP only once it is set', async () => {
  const { platform, user, ...scene } = openScene('cluster_network');
  session = scene.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const { hosts, instances } = session.pool.getState().pool;
  const [atlas, web] = [hosts.get(fixtureId(2)), instances.get(fixtureId(2))?.[0]];
  if (!atlas?.host?.pool || !web) throw new Error('the scene has no pool host with an instance');
  act(() => session.view.getState().openDialog({ kind: 'port_forward', id: web.id }));
  await user.type(await screen.findByLabelText('Instance port'), '8443');
  await user.selectOptions(screen.getByLabelText('Access'), 'lan');
  expect(screen.getByLabelText('Access')).not.toHaveAccessibleDescription(/virtual IP/);
  await user.click(screen.getByRole('button', { name: 'Use a virtual IP…' }));
  await user.type(await screen.findByLabelText('IP address'), '192.168.1.250{Enter}');
  expect(await screen.findByLabelText('Instance port')).toHaveValue('8443');

  const automation = { generation: 1, balance: false, save_power: false, address: '192.168.1.250' };
  const info = { ...atlas.host, pool: { ...atlas.host.pool, upkeep: automation }, pool_address: { is_here: true } };
  act(() => platform.updatePool({ hosts: [{ ...atlas, host: info }] }));
  await waitFor(() => expect(screen.getByLabelText('Access')).toHaveAccessibleDescription(/the virtual IP 192\.168\.1\.250,/));
  expect(screen.queryByRole('button', { name: 'Use a virtual IP…' })).toBeNull();
  await user.click(screen.getByRole('button', { name: 'Cancel' }));
  expect(screen.queryByRole('dialog')).toBeNull();
});

it('opens no tunnel for a browser on another computer', async () => {
  const { user } = await openNetworkTab({
    ports: [{ guest: 443, host: 8443 }, ...PORTS],
    spec: { ...WEB.spec, ports: [{ guest: 443, host: 8443 }, ...PORTS] },
  });
  Object.assign(session.platform, { isRemote: true });
  const open = vi.spyOn(session.platform, 'openInBrowser');
  act(() => session.view.getState().navigate({ page: 'instance', id: WEB.id, tab: 'overview' }));
  await waitFor(() => expect(screen.getByRole('button', { name: 'Open port 443 in the browser' })).toHaveAttribute('aria-disabled', 'true'));
  await user.click(screen.getByRole('button', { name: 'Open port 80 in the browser' }));
  expect(open).toHaveBeenCalledExactlyOnceWith(expect.stringMatching(/^(?!127\.).*:8080$/));
});
