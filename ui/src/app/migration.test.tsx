// Tests of the dialogs that put an instance on another host: migration, replication, manual failover and restore.
// Also covers their effect on addresses and port forwards, and instances that exist on two hosts.

import { act, screen, waitFor, within } from '@testing-library/react';
import { userEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import type { Instance, PoolHost } from '../api/generated/contract';
import { listUnreplicatedInstances } from '../domain/pool';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { nextFrame } from '../testing/nextFrame';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Renders a scene in which the named instance exposes port 80 to the LAN and every host has a LAN address. */
async function setupWithWebServer(scene: string, name: string) {
  const app = openScene(scene);
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const { pool } = session.pool.getState();
  const [placed] = [...pool.instances].flatMap(([host, hostInstances]) =>
    hostInstances.filter(({ spec }) => spec.name === name).map((instance) => ({ machine: host, instance })),
  );
  if (!placed) throw new Error(`the scene has no instance named ${name}`);
  const instance: Instance = { ...placed.instance, ports: [{ guest: 80, host: 80, open: true }] };
  const hosts = [...pool.hosts.values()].map((host, index): PoolHost =>
    host.host ? { ...host, host: { ...host.host, addresses: [`192.168.50.${String(11 + index)}`] } } : host,
  );
  act(() => app.platform.updatePool({ hosts, instances: [{ machine: placed.machine, instance }] }));
  await nextFrame();
  return { ...app, instance, machine: placed.machine };
}

it('fails an instance over to its replica and shows its new address', async () => {
  const { user, machine: host, platform, instance } = await setupWithWebServer('replicated', 'web');
  act(() => session.view.getState().openDialog({ kind: 'manual_failover', host }));
  const dialog = await screen.findByRole('dialog');
  expect(within(dialog).getByText(/^web starts on borea .* LAN clients then reach the instance at 192\.168\.50\.13:80\.$/)).toBeInTheDocument();
  await user.click(within(dialog).getByRole('button', { name: 'Confirm and fail over' }));
  await waitFor(() => expect(platform.commands).toContainEqual(expect.objectContaining({ name: 'replica_promote', args: { instance: instance.id } })));
});

it('offers the previous replica while the one on the new host is incomplete', async () => {
  const { machine: host, platform, instance } = await setupWithWebServer('replicated', 'web');
  const { machine: replicaHost = '', taken_at: takenAt = '' } = instance.copy ?? {};
  const copy = { machine: 'another host', every_minutes: 15, previous: { machine: replicaHost, taken_at: takenAt } };
  act(() => platform.updatePool({ instances: [{ machine: host, instance: { ...instance, copy } }] }));
  await nextFrame();
  act(() => session.view.getState().openDialog({ kind: 'manual_failover', host }));
  expect(within(await screen.findByRole('dialog')).getByText(/^web starts on borea /)).toBeInTheDocument();
});

it('shows the instance’s new LAN address before and after a migration is confirmed', async () => {
  const { user, instance } = await setupWithWebServer('rack', 'shop');
  act(() => session.view.getState().openDialog({ kind: 'migrate', id: instance.id, to: undefined }));
  const dialog = await screen.findByRole('dialog');
  expect(
    within(dialog).getByText(/^LAN clients then reach the instance at 192\.168\.50\.\d+:80\. For a stable address, choose “Set virtual IP…”/),
  ).toBeInTheDocument();
  await user.click(within(dialog).getByRole('button', { name: 'Migrate' }));
  expect(await screen.findByText(/^Migrating shop to .* LAN clients will then reach it at 192\.168\.50\.\d+:80\.$/)).toBeInTheDocument();
});

it('withdraws the new LAN address when the migration fails', async () => {
  const { user, platform, instance, machine } = await setupWithWebServer('rack', 'shop');
  act(() => session.view.getState().openDialog({ kind: 'migrate', id: instance.id, to: undefined }));
  await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Migrate' }));
  const toast = await screen.findByText(/^Migrating shop to .* LAN clients/);
  await nextFrame();

  act(() => platform.updatePool({ instances: [{ machine, instance }] }));
  await nextFrame();

  expect(toast).not.toBeInTheDocument();
});

it('warns if the target host has no backups enabled', async () => {
  const { platform, instance, machine: host } = await setupWithWebServer('rack', 'shop');
  const openMigrateDialog = async () => {
    act(() => session.view.getState().openDialog({ kind: 'migrate', id: instance.id, to: undefined }));
    return screen.findByRole('dialog');
  };
  platform.backupHosts.clear();
  platform.backupHosts.add(host);
  const dialog = await openMigrateDialog();
  expect(await within(dialog).findByText(/^The instance is backed up on its current host, but no backup job covers it on /)).toBeVisible();
  act(() => session.view.getState().openDialog(undefined));
  for (const id of session.pool.getState().pool.hosts.keys()) platform.backupHosts.add(id);
  const reopened = await openMigrateDialog();
  await act(async () => Promise.resolve());
  expect(within(reopened).queryByText(/^The instance is backed up on its current host/)).toBeNull();
});

it('focuses “Replicate now”, not “Disable replication”, after replication is enabled', async () => {
  const { user, instance } = await setupWithWebServer('rack', 'shop');
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id, tab: 'ha' }));
  await user.click(await screen.findByRole('button', { name: 'Enable replication…' }));
  const dialog = await screen.findByRole('dialog');
  expect(within(dialog).getByText(/^After a failover, LAN clients reach the instance at/)).toBeInTheDocument();
  await user.click(within(dialog).getByRole('button', { name: 'Enable replication' }));
  expect(await screen.findByRole('button', { name: 'Disable replication' })).not.toHaveFocus();
  expect(screen.getByRole('button', { name: 'Replicate now' })).toHaveFocus();
});

it('enables replication for several instances with one confirmation', async () => {
  const { platform, user, ...app } = openScene('rack');
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const ids = listUnreplicatedInstances(session.pool.getState().pool).map(({ id }) => id);
  act(() => session.view.getState().openDialog({ kind: 'bulk_replication', ids }));
  const dialog = await screen.findByRole('dialog', { name: `Enable replication for ${String(ids.length)} instances?` });
  await user.selectOptions(within(dialog).getByLabelText('Schedule'), 'Every hour');
  await user.click(within(dialog).getByRole('button', { name: 'Enable replication' }));
  expect(await screen.findByText(`Initial replication started for ${String(ids.length)} instances.`)).toBeInTheDocument();
  const targets = platform.commands.flatMap((command) => (command.name === 'instances_replicate' ? command.args.targets : []));
  expect(targets.map(({ instance }) => instance).sort()).toEqual([...ids].sort());
  expect(targets[0]).toMatchObject({ every_minutes: 60 });
});

it('offers to restore an instance of a failed host from a backup on a reachable host', async () => {
  const { instance } = await setupWithWebServer('replicated', 'web');
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id }));
  await userEvent.click(await screen.findByRole('button', { name: 'View backups' }));
  expect(await screen.findByText(/its backup status is unknown/)).toBeVisible();
  await userEvent.click(await screen.findByRole('button', { name: 'Restore from backup on borea…' }));
  expect(await screen.findByLabelText('Recovery key')).toBeVisible();
});

it('shows migration progress on every tab and on the map', async () => {
  const { platform, user, instance, machine: hostId } = await setupWithWebServer('rack', 'shop');
  const to = [...session.pool.getState().pool.hosts.values()].find(({ id, host }) => id !== hostId && host)?.host?.id ?? '';
  const spec = { ...instance.spec, ports: [{ guest: 80, host: 80, open: true }] };
  act(() => platform.updatePool({ instances: [{ machine: hostId, instance: { ...instance, spec, moving: { machine: to, step: 'copying' } } }] }));
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id }));
  await screen.findByText(/^Migrating to .*: copying disks\.$/);
  await user.click(screen.getByRole('tab', { name: 'Hardware' }));
  expect(screen.getByRole('button', { name: 'Cancel migration' })).toBeVisible();
  await user.click(screen.getByRole('link', { name: 'Pool' }));
  expect(document.querySelector(`[data-map-stop][data-instance-id="${instance.id}"]`)).toHaveAttribute('data-moving', 'true');
});

it('offers to add a port forward to an instance that has none', async () => {
  const { platform, user, instance, machine: host } = await setupWithWebServer('rack', 'shop');
  act(() => platform.updatePool({ instances: [{ machine: host, instance: { ...instance, ports: [], spec: { ...instance.spec, ports: [] } } }] }));
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id }));
  await user.click(await screen.findByRole('button', { name: 'Add port forward…' }));
  expect(within(await screen.findByRole('dialog')).getByLabelText('Instance port')).toHaveValue('');
});

it('reports a failed host’s instances as unreachable even if none has a replica', async () => {
  const { platform, machine: host } = await setupWithWebServer('replicated', 'web');
  const hostInstances = session.pool.getState().pool.instances.get(host) ?? [];
  const unreplicated = hostInstances.map((instance) => ({ ...instance }));
  for (const instance of unreplicated) delete instance.copy;
  act(() => platform.updatePool({ instances: unreplicated.map((instance) => ({ machine: host, instance })) }));
  act(() => session.view.getState().navigate({ page: 'host', id: host }));
  expect(await screen.findByText(/on this host (is|are) unreachable.* replica to fail over to\./)).toBeVisible();
});

it('warns that an instance exists on two hosts and stops the duplicate', async () => {
  const { platform, user, instance, machine: host } = await setupWithWebServer('rack', 'shop');
  const other = [...session.pool.getState().pool.hosts.values()].find(({ id, link }) => id !== host && link.state === 'connected');
  if (!other) throw new Error('the scene has no other connected host');
  act(() => platform.updatePool({ hosts: [{ ...other, doubles: [instance] }] }));
  act(() => session.view.getState().navigate({ page: 'host', id: other.id }));
  expect(await screen.findAllByText('shop exists on two hosts')).not.toHaveLength(0);
  const call = vi.spyOn(session.platform, 'call');
  await user.click(screen.getByRole('button', { name: 'Stop on this host' }));
  expect(call).toHaveBeenCalledWith('instance_act', { machine: other.id, instance: instance.id, action: 'stop' });
});

it('keeps the instance’s console open when its migration is confirmed', async () => {
  const { user, instance } = await setupWithWebServer('rack', 'shop');
  const consoleSelection = { page: 'instance', id: instance.id, tab: 'console' } as const;
  act(() => session.view.getState().navigate(consoleSelection));
  act(() => session.view.getState().openDialog({ kind: 'migrate', id: instance.id, to: undefined }));
  await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Migrate' }));
  await screen.findByText(/^Migrating shop to /);
  expect(session.view.getState().route).toEqual(consoleSelection);
});

it('shows a migrating instance in its destination’s tank, until the migration fails', async () => {
  const { platform, machine, instance } = await setupWithWebServer('replicated', 'mail');
  const tank = document.querySelector('[data-machine-name="borea"]');
  await waitFor(() => expect(tank).toHaveTextContent('mail'));

  const failed = { ...instance, moving: { machine: instance.moving?.machine ?? '', step: 'failed' as const } };
  act(() => platform.updatePool({ instances: [{ machine, instance: failed }] }));
  await waitFor(() => expect(tank).not.toHaveTextContent('mail'));
});
