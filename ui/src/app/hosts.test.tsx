// The Hosts page and a host's page: adding and removing hosts, authentication, power actions and unreachable hosts.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import '../features/cluster-network/JoinClusterNetworkDialog';
import '../features/hosts/AddHostDialog';
import './pages/HostPage';
import './pages/HostsPage';
import '../features/hosts/RemoveHostDialog';
import type { AddHostOutcome, HostOutcome, PoolHost } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId, buildPool, SCENES } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';
import { INSTALL_PROMPT } from '../testing/views';

let session: Session;

function setup(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const rowNames = (table: HTMLElement) =>
  within(table)
    .queryAllByRole('rowheader')
    .map((cell) => cell.textContent);

async function openHostsPage(...scene: Parameters<typeof openScene>) {
  const app = setup(...scene);
  await app.user.click(screen.getByRole('link', { name: /^Hosts/ }));
  const table = await screen.findByRole('table', { name: 'Hosts' });
  await within(table).findAllByRole('rowheader');
  return { ...app, table, row: (name: string) => within(table).getByRole('row', { name: new RegExp(`^${name} `) }) };
}

describe('the Hosts page', () => {
  it('shows the state and health of each host, and no load for one that is not connected', async () => {
    const { row } = await openHostsPage('host_problems');
    expect(screen.getByText('3 online · 1 not connected')).toBeVisible();
    expect(row('atlas')).toHaveTextContent(/Online.*3 problems/);
    expect(within(row('atlas')).getByRole('meter', { name: 'CPU' })).toHaveAttribute('aria-valuenow', '41');
    expect(row('dione')).toHaveTextContent('Suspended');
    expect(row('dione')).not.toHaveTextContent('Healthy');
    expect(within(row('dione')).queryByRole('meter', { name: 'CPU' })).toBeNull();
  });

  it('sorts by load, filters by name and opens a host', async () => {
    const { user, table } = await openHostsPage('office');
    await user.click(within(table).getByRole('button', { name: 'CPU' }));
    expect(rowNames(table)).toEqual(['kvm-02', 'kvm-01', 'kvm-03', 'kvm-04']);
    await user.type(screen.getByLabelText('Filter by name, address or site'), 'kvm-02');
    expect(rowNames(table)).toEqual(['kvm-02']);
    await user.click(within(table).getByRole('link', { name: 'kvm-02' }));
    expect(await screen.findByRole('heading', { level: 1, name: 'kvm-02' })).toBeVisible();
    const instances = rowNames(screen.getByRole('table', { name: 'Instances' })).join();
    expect(instances).toContain('build');
    expect(instances).not.toContain('db-01');
  });

  it('explains why this computer cannot be shut down from its row', async () => {
    const { user } = await openHostsPage('host_problems');
    await user.click(screen.getByRole('button', { name: 'Actions for This computer' }));
    await user.click(screen.getByRole('menuitem', { name: /^Shut down….*Use this computer’s own power controls/ }));
    expect(session.view.getState().dialog).toBeUndefined();
  });
});

describe('a host’s page', () => {
  it('lists the host’s problems, and its capabilities on the System tab', async () => {
    const { user } = setup('host_problems');
    await user.click(await screen.findByRole('button', { name: /^atlas: / }));
    await screen.findByRole('heading', { level: 1, name: 'atlas' });
    expect(screen.getByRole('region', { name: 'Needs attention' })).toHaveTextContent('md0 is degraded');
    await user.click(screen.getByRole('tab', { name: 'System' }));
    expect(await screen.findByRole('region', { name: 'Capabilities' })).toHaveTextContent('Hardware virtualization');
  });

  it('says which instances would recover if the host failed, and which would not', async () => {
    const { user } = setup('office');
    await user.click(await screen.findByRole('button', { name: /^kvm-01: / }));
    const [down, automatic] = within(await screen.findByRole('region', { name: 'If this host fails' })).getAllByRole('listitem');
    expect(down).toHaveTextContent(/^2 instances stay down.*wiki/);
    expect(automatic).toHaveTextContent(/^3 instances recover automatically.*db-01/);
  });

  it('leads back to the list if the host is no longer in the pool', async () => {
    const { user } = setup('one');
    act(() => session.view.getState().navigate({ page: 'host', id: fixtureId(99) }));
    await user.click(await screen.findByRole('link', { name: 'View all hosts' }));
    expect(await screen.findByRole('table', { name: 'Hosts' })).toBeVisible();
  });
});

it('asks before removing a host and explains what happens to its instances', async () => {
  const { platform, user } = setup('replicated');
  const wasRemoved = () => platform.commands.some(({ name }) => name === 'host_remove');
  await user.click(await screen.findByRole('button', { name: /^atlas: / }));
  const openRemoveDialog = async () => {
    await user.click(await screen.findByRole('button', { name: 'More' }));
    await user.click(screen.getByRole('menuitem', { name: 'Remove from pool…' }));
    return screen.findByRole('dialog', { name: 'Remove atlas from the pool?' });
  };
  const dialog = await openRemoveDialog();
  expect(dialog).toHaveTextContent('the pool loses whatever exists only there');
  expect(dialog).toHaveTextContent('web and files are on this host');
  expect(dialog).not.toHaveTextContent(/Nothing on the host|unchanged/);
  expect(dialog).toHaveTextContent('1 instance can fail over to another host. Do that first');
  expect(dialog).toHaveTextContent('could run twice');
  expect(dialog).toHaveTextContent('The host leaves the cluster network.');
  expect(dialog).not.toHaveTextContent('the virtual IP');
  await user.click(within(dialog).getByRole('button', { name: 'Cancel' }));
  expect(wasRemoved()).toBe(false);
  await user.click(within(await openRemoveDialog()).getByRole('button', { name: 'Remove host' }));
  await waitFor(() => expect(wasRemoved()).toBe(true));
  expect(await screen.findByText('atlas was removed from the pool. Nothing on it was deleted.')).toBeVisible();
});

it('disables uninstalling in the web console, and names the command for it', async () => {
  const { user, platform } = setup('replicated');
  Object.assign(platform, { account: { overview: () => new Promise(() => undefined) } });
  await user.click(await screen.findByRole('button', { name: /^atlas: / }));
  await user.click(await screen.findByRole('button', { name: 'More' }));

  const uninstall = screen.getByRole('menuitem', { name: /^Uninstall host-runner…/ });
  expect(uninstall).toHaveAttribute('aria-disabled', 'true');
  expect(uninstall).toHaveTextContent('apt purge millpond-agent');
});

it('shows what is missing on a host that failed to join the cluster network, and the command to install it', async () => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  const hosts = scene.machines.map((poolHost) =>
    poolHost.name === 'loft' && poolHost.host ? { ...poolHost, host: { ...poolHost.host, network: 'pool' as const } } : poolHost,
  );
  const { platform, user } = setup('replicated', { pool: { ...scene, machines: hosts } });
  const call = platform.call.bind(platform);
  const message = 'WireGuard does not work here: ip did not do what it was told: Error: Unknown device type.';
  const error = { code: 'link_failed', message, details: { why: 'no_wireguard' } } as const;
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'cluster_network_join' ? ((response as HostOutcome[]).map((outcome) => ({ ...outcome, error })) as typeof response) : response;
  });
  await screen.findByRole('button', { name: /^loft: / });
  act(() => session.view.getState().openDialog({ kind: 'join_cluster_network' }));
  const dialog = await screen.findByRole('dialog', { name: 'Join these hosts to the cluster network?' });
  expect(within(dialog).getByText('will join')).toBeVisible();
  await user.click(within(dialog).getByRole('button', { name: 'Join hosts' }));
  expect(await within(dialog).findByText(/^loft: WireGuard is not installed on the host\./)).toBeVisible();
  expect(within(dialog).getByRole('group', { name: 'Run on loft' })).toHaveTextContent('sudo apt install wireguard-go');
  expect(within(dialog).queryByText('will join')).not.toBeInTheDocument();
  expect(within(dialog).getByText(message).closest('details')).not.toHaveAttribute('open');
});

it('shows an instance on a failed host as unreachable and offers failover', async () => {
  const { user } = setup('replicated');
  await user.click(await screen.findByRole('button', { name: /^web, / }));
  const page = await screen.findByRole('region', { name: 'Instance' });
  expect(within(page).getByText('unreachable')).toBeVisible();
  expect(within(page).getByText(/^atlas has been unreachable since .* This instance was running when last seen/)).toBeVisible();
  expect(within(page).queryByText('Startup progress')).not.toBeInTheDocument();
  await user.click(within(page).getByRole('button', { name: 'Fail over to replica…' }));
  expect(await screen.findByRole('dialog', { name: 'Is atlas powered off?' })).toBeVisible();
});

it('opens a host by its name and lists reconnect, cause and failover in that order', async () => {
  const { user } = setup('replicated');
  await screen.findByRole('button', { name: /^atlas: / });
  const name = document.querySelector('[data-machine-name="atlas"] button[aria-hidden="true"] b');
  await user.click(name ?? document.body);
  const notice = await screen.findByText('Check that the host is powered on and the address is correct.');
  const failover = screen.getByText('Fail over instances…');
  // The cause text changes with every connection attempt and would shift a button placed directly below it.
  expect(screen.getByText('Connect now')).toAppearBefore(notice);
  expect(notice).toAppearBefore(failover);
  // The capabilities of an unreachable host are unknown.
  await user.click(screen.getByRole('tab', { name: 'System' }));
  await screen.findByRole('region', { name: 'Details' });
  expect(screen.queryByText('Capabilities')).toBeNull();
});

it('shows a host as rebooting after a requested reboot and offers no failover', async () => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  const hosts = scene.machines.map((host) => ({ ...host, restarts: host.name === 'atlas' }));
  const { user } = setup('replicated', { pool: { ...scene, machines: hosts } });
  expect(await screen.findByText('atlas: rebooting')).toBeVisible();
  await user.click(await screen.findByRole('button', { name: /^atlas: / }));
  await screen.findByRole('heading', { level: 1, name: 'atlas' });
  expect(screen.getByText(/^This host is rebooting as requested\./)).toBeVisible();
  expect(screen.queryByText('Check that the host is powered on and the address is correct.')).toBeNull();
  expect(screen.queryByText('Fail over instances…')).toBeNull();
  await user.click(screen.getByRole('link', { name: 'web' }));
  expect(await screen.findByText('atlas is rebooting. Instances that were running restart automatically.')).toBeVisible();
  expect(screen.queryByText('Fail over instances…')).toBeNull();
});

it('offers to reconnect immediately to a suspended host', async () => {
  const { platform, user } = setup('host_problems');
  await user.click(await screen.findByRole('button', { name: /^dione: / }));
  await user.click(await screen.findByRole('button', { name: 'Connect now' }));
  expect(platform.commands).toContainEqual(expect.objectContaining({ name: 'host_reconnect' }));
});

it('names the instances that have no replica, even when there is failover capacity', async () => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  const pool = {
    ...scene,
    machines: scene.machines.filter(({ name }) => name !== 'atlas'),
    instances: scene.instances.filter(({ machine: host }) => host !== fixtureId(2)),
  };
  const { user } = setup('replicated', { pool });
  const notice = (await screen.findByText('1 instance has only backups')).closest('li') ?? document.body;
  expect(notice).toHaveTextContent('mail has backups but no replica');
  await user.click(within(notice).getByRole('button', { name: 'Enable replication…' }));
  expect(await screen.findByRole('dialog')).toBeVisible();
});

it('shows the LAN address of a port forward on the instance’s overview, with a copy button', async () => {
  const scene = SCENES['snapshots']?.() ?? { version: 1, machines: [], instances: [] };
  const instances = scene.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: { ...instance, ports: instance.ports.map((port) => ({ ...port, open: true })) },
  }));
  const { user } = setup('snapshots', { pool: { ...scene, instances } });
  await user.click(await screen.findByRole('button', { name: /^web, / }));
  const forwards = await screen.findByRole('region', { name: 'Port forwards' });
  const address = within(forwards).getByRole('group', { name: 'Instance port 22' });
  expect(within(address).getByRole('button', { name: 'Copy' })).toBeVisible();
});

it.each(['restart', 'sleep', 'off'] as const)('offers to drain a host before a power action: %s', async (action) => {
  const { platform, user } = setup('replicated');
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().openDialog({ kind: 'power', host: fixtureId(3), action }));
  await user.click(await screen.findByRole('button', { name: 'Drain host first…' }));
  expect(await screen.findByRole('dialog', { name: 'Enter maintenance on borea' })).toBeVisible();
  expect(platform.commands.map(({ name }) => name)).not.toContain('host_power_set');
});

it('does not offer a drain before a power action if no peer accepts instances', async () => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  setup('replicated', { pool: { ...scene, machines: scene.machines.map((host) => ({ ...host, draining: host.id === fixtureId(1) })) } });
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().openDialog({ kind: 'power', host: fixtureId(3), action: 'restart' }));
  await screen.findByText('Running instances');
  expect(screen.queryByRole('button', { name: 'Drain host first…' })).toBeNull();
});

/** Renders a pool whose only host has rejected the authentication methods in `tried`. */
function setupWithAuthFailure(tried: string) {
  const error = { code: 'authentication_failed', message: '', details: { user: 'ada', login: 'ada@nuc:22', tried } } as const;
  const link: PoolHost['link'] = { state: 'refused', error };
  return setup('one', { pool: buildPool([{ number: 2, name: 'nuc', gib: 8, link }], []) });
}

it('shows instances as unknown while authentication to a host fails', async () => {
  setupWithAuthFailure('');
  expect(await screen.findByText(/instances unknown$/)).toBeVisible();
  expect(screen.queryByText(/nothing running/)).toBeNull();
});

it.each([
  ['key ~/.ssh/id_ed25519', 'The host requires its password again.', 'Login failed for ada.'],
  ['key ~/.ssh/id_ed25519, password', 'Login failed for ada.', 'The host requires its password again.'],
])('reports a failed login only if a password was tried: %s', async (tried, expected, unexpected) => {
  const { user } = setupWithAuthFailure(tried);
  await user.click(await screen.findByRole('button', { name: /^nuc: / }));
  expect(await screen.findByText(expected)).toBeVisible();
  expect(screen.queryByText(unexpected)).toBeNull();
  expect(screen.getByLabelText(/^Password for /)).toBeVisible();
});

it.each([
  ['restart mini', 'Reboot mini?'],
  ['update', 'Reboot mini?'],
  ['maintenance', 'Reboot mini?'],
  ['sleep mini', 'Suspend mini?'],
  ['nas', 'Add storage on mini'],
  ['switch off mini', 'Shut down mini?'],
])('finds “%s” in the command palette and asks for confirmation first', async (query, dialogTitle) => {
  const scene = buildPool([{ number: 2, name: 'mini', gib: 8 }], []);
  const hosts = scene.machines.map((poolHost) => ({ ...poolHost, host: poolHost.host && { ...poolHost.host, privileged: true } }));
  const { platform, user } = setup('one', { pool: { ...scene, machines: hosts } });
  await screen.findByRole('button', { name: /^mini: / });
  await user.keyboard('{Control>}k{/Control}');
  await user.type(await screen.findByRole('combobox'), query);
  await user.click(await screen.findByRole('option', { name: new RegExp(`^${dialogTitle.replace('?', '')}…`) }));
  expect(await screen.findByRole('dialog', { name: dialogTitle })).toBeVisible();
  expect(platform.commands.some(({ name }) => name === 'host_power_set')).toBe(false);
});

it('warns that some pool hosts are not added to this app, and offers to add them', async () => {
  const peers = ['tower', 'mini'].map((name, index) => ({ machine: fixtureId(70 + index), name, state: 'up' as const }));
  const { user } = setup('one', { pool: buildPool([{ number: 2, name: 'nuc', gib: 8, clusterPeers: peers }], []) });
  expect(await screen.findByText('2 hosts are missing from this app')).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Add missing hosts…' }));
  expect(await screen.findByRole('dialog', { name: 'Add host' })).toBeVisible();
});

it('keeps the result of joining the cluster network open until it is dismissed', async () => {
  const scene = buildPool(
    [
      { number: 2, name: 'nuc', gib: 8 },
      { number: 3, name: 'mini', gib: 8 },
    ],
    [],
  );
  const hosts = scene.machines.map((poolHost) => ({ ...poolHost, host: poolHost.host && { ...poolHost.host, network: 'pool' as const } }));
  const { user } = setup('one', { pool: { ...scene, machines: hosts } });
  await screen.findByRole('button', { name: /^nuc: / });
  act(() => session.view.getState().openDialog({ kind: 'join_cluster_network' }));
  await user.click(await screen.findByRole('button', { name: 'Join hosts' }));
  const dialog = await screen.findByRole('dialog', { name: 'Hosts joined the cluster network' });
  expect(dialog).toHaveTextContent(/Instances on (nuc and mini|mini and nuc) can reach each other/);
  await user.click(within(dialog).getByRole('button', { name: 'Done' }));
  expect(screen.queryByRole('dialog')).toBeNull();
});

const { question: INSTALL_PROPOSAL } = INSTALL_PROMPT as Extract<AddHostOutcome, { outcome: 'install_needed' }>;

/** Adds a host, entering a password for `login`, and stops at the installation prompt. */
async function logIn(login: string, ...laterOutcomes: AddHostOutcome[]) {
  const app = setup('one', { addHostResults: [{ outcome: 'password_needed', login, refused: false, left: [] }, INSTALL_PROMPT, ...laterOutcomes] });
  await app.user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await app.user.type(await screen.findByLabelText('Host'), 'atlas{Enter}');
  await app.user.type(await screen.findByLabelText('Password'), 'secret{Enter}');
  return { ...app, sudo: await screen.findByLabelText(/^sudo password for/) };
}

it('uses the login password for sudo only after confirmation, and asks again if sudo rejects it', async () => {
  const proposal = { ...INSTALL_PROPOSAL, id: fixtureId(77), refused: 'Sorry, try again.' };
  const { platform, user, sudo } = await logIn(INSTALL_PROPOSAL.login, { outcome: 'install_needed', question: proposal });
  const installs = () => platform.commands.filter(({ name }) => name === 'agent_install');
  expect(installs()).toEqual([]);
  await user.type(sudo, '{Enter}');
  expect(installs()).toMatchObject([{ args: { answer: { password: 'secret' } } }]);
  expect(await screen.findByText('sudo failed: Sorry, try again.')).toBeVisible();
  expect(screen.getByLabelText(/^sudo password for/)).toHaveValue('');
});

it('does not prefill the sudo password with the password of a jump host', async () => {
  const { sudo } = await logIn('admin@gate:22');
  expect(sudo).toHaveValue('');
});

it('shows one progress bar for the entire installation, and its value never decreases', async () => {
  const { platform, user, sudo } = await logIn(INSTALL_PROPOSAL.login);
  await user.type(sudo, '{Enter}');
  const bar = await within(screen.getByRole('dialog')).findByRole<HTMLProgressElement>('progressbar');
  const updates = [
    ['sending', 100],
    ['packages', null],
    ['packages', 50],
    ['packages', 10],
    ['agent', null],
    ['check', null],
  ] as const;
  const values = updates.map(([step, percent]) => {
    act(() => platform.emit({ kind: 'installing', installing: { id: INSTALL_PROPOSAL.id, step, percent } }));
    return bar.value;
  });
  expect(values).toEqual([20, 20, 50, 50, 80, 95]);
});

it.each([
  [0, '3 instances booting'],
  [1, '1 instance running, 2 booting'],
  [3, '3 instances running'],
])('counts instances as running only once they have booted: %i of 3', async (ready, expected) => {
  const instances = [0, 1, 2].map((index) => ({
    number: 101 + index,
    host: 2,
    name: `tiny-${String(index)}`,
    mib: 128,
    progress: index < ready ? ('ready' as const) : ('booting' as const),
  }));
  setup('one', { pool: buildPool([{ number: 2, name: 'nuc', gib: 8 }], instances) });
  expect(await screen.findByText(`1 host · ${expected}`)).toBeVisible();
});

it.each([true, false])('installs the SSH key on a host added by password only if the user opts in: %s', async (optsIn) => {
  const { platform, user } = setup('one', { addHostResults: [{ outcome: 'password_needed', login: 'ada@atlas:22', refused: false, left: [] }] });
  await user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await user.type(await screen.findByLabelText('Host'), 'atlas{Enter}');
  const password = await screen.findByLabelText('Password');
  if (optsIn) await user.click(screen.getByRole('checkbox', { name: /^Use my SSH key/ }));
  await user.type(password, 'secret{Enter}');
  await screen.findByText('newcomer joined the pool');
  expect(platform.commands.filter(({ name }) => name === 'user_key_authorize')).toMatchObject(optsIn ? [{ args: { machine: fixtureId(77) } }] : []);
});

it('offers to install the SSH key when a host asks for its password again', async () => {
  const { platform, user } = setupWithAuthFailure('');
  await user.click(await screen.findByRole('button', { name: /^nuc: / }));
  await user.click(await screen.findByRole('checkbox', { name: /^Use my SSH key/ }));
  await user.type(screen.getByLabelText(/^Password for /), 'secret{Enter}');
  await waitFor(() => expect(platform.commands).toContainEqual({ name: 'user_key_authorize', args: { machine: fixtureId(2) } }));
});

it('adds the remaining pool hosts one by one, under their existing names', async () => {
  const { platform, user } = setup('one');
  const call = platform.call.bind(platform);
  const suggestions = ['tower', 'mini'].map((name, index) => ({ host: `ada@192.0.2.${String(index + 1)}`, name, source: 'pool' }));
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'host_suggest' ? (suggestions as typeof response) : response;
  });
  await user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await user.click(await screen.findByRole('button', { name: 'Add all' }));
  await user.click(screen.getByRole('button', { name: 'Connect' }));
  await user.click(await screen.findByRole('button', { name: /^Next: / }));
  expect(platform.commands.filter(({ name }) => name === 'host_add')).toMatchObject([
    { args: { request: { name: 'tower', address: { host: '192.0.2.1', user: 'ada' } } } },
    { args: { request: { name: 'mini', address: { host: '192.0.2.2', user: 'ada' } } } },
  ]);
});

it('counts instances that are about to start as booting', async () => {
  const instances = (['creating', 'starting', 'stopped'] as const).map((state, index) => ({ number: 101 + index, host: 2, name: state, mib: 128, state }));
  const pool = buildPool([{ number: 2, name: 'nuc', gib: 8 }], instances);
  const withDesiredState = pool.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: { ...instance, wanted_running: instance.state !== 'stopped' },
  }));
  setup('one', { pool: { ...pool, instances: withDesiredState } });
  expect(await screen.findByText('1 host · 2 instances booting')).toBeVisible();
});
