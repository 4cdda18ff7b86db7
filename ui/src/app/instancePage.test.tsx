// The instance page: its actions, its states, and its hardware and HA tabs.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import type { Instance } from '../api/generated/contract';
import { poolFromSnapshot } from '../domain/pool';
import type { InstanceTab } from '../domain/route';
import { initI18n } from '../i18n';
import { buildInstance, buildPool, fixtureId, type InstanceOptions } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const HOSTS = [2, 3].map((number) => ({ number, name: `pc${String(number)}`, gib: 16 }));
const WEB: InstanceOptions = { number: 1, host: 2, name: 'web', mib: 512, snapshots: [] };

/** Opens the page of a running instance that has a disk. `become` applies an update to that instance. */
async function openPage(tab: InstanceTab = 'overview') {
  const { platform, user, ...scene } = openScene('one', { pool: buildPool(HOSTS, [WEB]) });
  session = scene.session;
  const instance = buildInstance(WEB);
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id, tab }));
  await screen.findByRole('heading', { name: 'web' });
  return {
    user,
    instance,
    page: screen.getByRole('region', { name: 'Instance' }),
    become: (update: Partial<Instance>) => act(() => platform.updatePool({ instances: [{ machine: fixtureId(2), instance: { ...instance, ...update } }] })),
    argsOf: (name: string) => platform.commands.filter((command) => command.name === name).map(({ args }) => args),
  };
}

it('offers “Start” in place of “Shut down” while the instance is stopped, and ignores a double click', async () => {
  const { user, become, argsOf } = await openPage();
  const button = screen.getByRole('button', { name: 'Shut down' });
  become({ state: 'stopped', wanted_running: false });
  await waitFor(() => expect(button).toHaveAccessibleName('Start'));
  expect(screen.getByRole('button', { name: 'Open console' })).toHaveAccessibleDescription(/^The instance is not running/);
  await user.dblClick(button);
  expect(argsOf('instance_act')).toMatchObject([{ action: 'start' }]);
});

it('can force a stop while a shutdown is pending', async () => {
  const { user, become, argsOf } = await openPage();
  become({ state: 'stopping' });
  await screen.findByText(/^Shutdown requested/);
  await user.click(screen.getByRole('button', { name: 'More power actions' }));
  expect(screen.getByRole('menuitem', { name: /^Restart/ })).toHaveTextContent('The instance is stopping.');
  await user.click(screen.getByRole('menuitem', { name: /^Force stop/ }));
  expect(argsOf('instance_act')).toMatchObject([{ action: 'force_stop' }]);
});

it('offers to power off a guest that has ignored its shutdown', async () => {
  const { user, become, argsOf } = await openPage();
  become({ state: 'stopping', wanted_running: false, failure: { code: 'shutdown_timed_out', message: '', log: '', at: '2026-01-01T00:00:00Z' } });
  await screen.findByText(/is still on/);
  await user.click(screen.getByRole('button', { name: 'Power off' }));
  expect(argsOf('instance_act')).toMatchObject([{ action: 'force_stop' }]);
});

it('says that the instance no longer exists after it is deleted, and offers the recycle bin', async () => {
  const { user, page } = await openPage();
  await user.click(screen.getByRole('button', { name: 'More' }));
  await user.click(screen.getByRole('menuitem', { name: /^Delete/ }));
  await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Delete instance' }));
  expect(await within(page).findByText('This instance no longer exists.')).toBeVisible();
  await user.click(within(page).getByRole('button', { name: 'Recycle bin' }));
  expect(session.view.getState().dialog).toEqual({ kind: 'recycle_bin' });
});

it('follows a reinstall to the new instance and stays on the tab', async () => {
  const { instance } = await openPage('hardware');
  const replacement = { ...instance, id: fixtureId(77), reset_of: instance.id };
  act(() => session.pool.setState({ pool: poolFromSnapshot({ ...buildPool(HOSTS, []), instances: [{ machine: fixtureId(2), instance: replacement }] }) }));
  expect(session.view.getState()).toMatchObject({ route: { page: 'instance', id: replacement.id, tab: 'hardware' }, replacesHistoryEntry: true });
});

it('follows a migration and sends actions to the new host', async () => {
  const { user, page, argsOf } = await openPage();
  act(() => session.pool.setState({ pool: poolFromSnapshot(buildPool(HOSTS, [{ ...WEB, host: 3 }])) }));
  expect(within(page).getByRole('link', { name: 'on pc3' })).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Shut down' }));
  expect(argsOf('instance_act')).toMatchObject([{ machine: fixtureId(3), action: 'stop' }]);
});

it('adds a disk, announces the restart that this needs, and grows the disk without one', async () => {
  const { user, instance, argsOf } = await openPage('hardware');
  await user.click(screen.getByRole('button', { name: 'Add disk…' }));
  await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Save and restart' }));
  expect(await screen.findByText('web is restarting to apply the changes.')).toBeVisible();
  await user.click(await screen.findByRole('button', { name: 'Resize… (Disk 2)' }));
  const dialog = within(await screen.findByRole('dialog', { name: 'Resize disk 2 of web' }));
  const size = dialog.getByLabelText('Size');
  expect(size).toHaveValue('10 GiB');
  await user.clear(size);
  await user.type(size, '2');
  expect(size).toHaveAccessibleDescription(/^Enter a size from 10.GiB/);
  await user.type(size, '0');
  await user.click(dialog.getByRole('button', { name: 'Resize disk' }));
  const firstDisk = instance.spec.disks[0]?.size_mib;
  expect(argsOf('instance_update')).toMatchObject([{ change: { disks_mib: [firstDisk, 10_240] } }, { change: { disks_mib: [firstDisk, 20_480] } }]);
});

it('does not promise a start at boot while the instance shuts down', async () => {
  const { become } = await openPage('hardware');
  become({ state: 'stopping', wanted_running: false });
  expect(await screen.findByText('No, unless it is started again first')).toBeVisible();
});

it('puts the instance on a VLAN', async () => {
  const { user } = await openPage('network');
  await user.click(screen.getByRole('button', { name: 'Edit… (LAN access and VLAN)' }));
  await user.selectOptions(await screen.findByLabelText('Network access'), 'lan');
  await user.type(screen.getByLabelText('VLAN ID'), '30{Enter}');
  expect(await screen.findByText('Tagged with VLAN ID 30')).toBeVisible();
});

it('switches HA off for one instance and keeps its replica', async () => {
  const { platform, user, ...scene } = openScene('office');
  session = scene.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const instance = [...session.pool.getState().pool.instances.values()].flat().find(({ copy }) => copy?.is_guarded);
  act(() => session.view.getState().navigate({ page: 'instance', id: instance?.id ?? '', tab: 'ha' }));
  await user.click(await screen.findByRole('button', { name: 'Disable HA for this instance' }));
  expect(platform.commands.find(({ name }) => name === 'instance_migrate')).toMatchObject({
    args: { action: { kind: 'copy', every_minutes: instance?.copy?.every_minutes, failover: false } },
  });
  expect(await screen.findByRole('button', { name: 'Enable HA for this instance' })).toHaveAttribute('aria-disabled', 'false');
});

it('shows that a guest still has user-mode networking', async () => {
  const { page, become } = await openPage();
  become({ failure: { code: 'no_network', message: 'Cause: ufw drops what they would send', log: '', at: '2026-01-01T00:00:00Z' } });
  expect(await within(page).findByText('The network is not as configured')).toBeVisible();
  expect(within(page).getByText(/ufw drops/)).toBeVisible();
});

it('caps CPU usage at 100% of the vCPUs despite hypervisor overhead', async () => {
  const { page, become } = await openPage();
  become({ usage: { cpu_percent: 6500, memory_mib: 100 } });
  expect(await within(page).findByText(/^100% of \d+ vCPU/)).toBeVisible();
});

it('shows a guest with a kernel panic as crashed, not booting', async () => {
  const { page, become } = await openPage();
  become({ progress: 'booting', failure: { code: 'guest_panicked', message: '', log: '', at: new Date().toISOString() } });
  expect(await within(page).findByText('crashed')).toBeVisible();
  expect(page).toHaveTextContent('Choose “Force stop”');
  expect(page).not.toHaveTextContent(/booting|elapsed/);
  act(() => session.view.getState().navigate({ page: 'pool' }));
  expect(await screen.findByRole('button', { name: /, crashed, / })).toBeInTheDocument();
});

it('edits tags and a description without a restart, and shows them as text', async () => {
  const { user, page, instance, become, argsOf } = await openPage();
  act(() => session.view.getState().openDialog({ kind: 'edit_instance', id: instance.id, subject: 'name' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.type(dialog.getByLabelText('Tags'), '#prod; 财务，Prod web');
  await user.type(dialog.getByLabelText('Description'), '<b>Shop</b>{Enter}Ask Mei');
  await user.click(dialog.getByRole('button', { name: 'Save' }));
  const change = { tags: ['Prod', '财务', 'web'], description: '<b>Shop</b>\nAsk Mei' };
  await waitFor(() => expect(argsOf('instance_update')).toMatchObject([{ change }]));
  become({ spec: { ...instance.spec, ...change } });
  expect(await within(page).findByText('#财务')).toBeVisible();
  expect(within(page).getByText('<b>Shop</b> Ask Mei')).toBeVisible();
});

it('detaches a disk, and deletes it only once the instance has stopped', async () => {
  const { user, instance, become, argsOf } = await openPage('hardware');
  const spec = { ...instance.spec, disks: [{ size_mib: 64 }, { size_mib: 32 }], hardware: { disks: [{}, { detached: true }] } };
  become({ spec });
  await user.click(await screen.findByRole('button', { name: 'Delete… (Disk 2)' }));
  const dialog = within(await screen.findByRole('dialog'));
  expect(dialog.getByRole('button', { name: 'Delete disk' })).toHaveAttribute('aria-disabled', 'true');
  become({ spec, state: 'stopped', wanted_running: false });
  await waitFor(() => expect(dialog.getByRole('button', { name: 'Delete disk' })).not.toHaveAttribute('aria-disabled', 'true'));
  await user.click(dialog.getByRole('button', { name: 'Delete disk' }));
  expect(argsOf('delete_disk')).toMatchObject([{ request: { disk: 1 } }]);
});

it('offers to update an outdated CPU model', async () => {
  const { become } = await openPage('hardware');
  expect(screen.queryByRole('button', { name: 'Update virtual hardware' })).toBeNull();
  become({ has_outdated_cpu: true });
  expect(await screen.findByRole('button', { name: 'Update virtual hardware' })).toBeVisible();
  become({ has_outdated_cpu: true, pending_hardware: { vcpus: 1, memory_mib: 512, networks: [{}], hardware: { revision: 1 } } });
  await waitFor(() => expect(screen.queryByRole('button', { name: 'Update virtual hardware' })).toBeNull());
});
