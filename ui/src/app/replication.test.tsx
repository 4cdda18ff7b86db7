// Replication scenarios: bulk setup, orphaned instances and warnings about unprotected instances.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import '../features/bulk-actions/BulkReplicationDialog';
import type { Fallback, HaStatus, HostRecovery, PoolSnapshot } from '../api/generated/contract';
import { poolFromSnapshot } from '../domain/pool';
import { initI18n } from '../i18n';
import { en } from '../i18n/en';
import type { Platform } from '../platform/platform';
import { fixtureId, buildInstance, type InstanceOptions, buildPool } from '../platform/testing/scenes';
import type { Session } from '../session';
import { holdBatch } from '../testing/holdBatch';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const HOSTS = [1, 2, 3].map((number) => ({ number, name: `pc${String(number)}`, gib: 16 }));
const NETWORKED_HOSTS = HOSTS.map((sketch) => ({ ...sketch, clusterPeers: [{ machine: fixtureId(900_001), name: 'pc1', state: 'up' } as const] }));

const tiny = (number: number, hostNumber: number): InstanceOptions => ({ number, host: hostNumber, name: `tiny-${String(number)}`, mib: 512, snapshots: [] });

async function setup(pool: PoolSnapshot) {
  const app = openScene('one', { pool });
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  return app;
}

async function openBulkReplication() {
  act(() => session.view.getState().openDialog({ kind: 'bulk_replication', ids: [...session.pool.getState().pool.places.keys()] }));
  return within(await screen.findByRole('dialog'));
}

it('previews the replica distribution for the selected instances only', async () => {
  const { user } = await setup(
    buildPool(
      NETWORKED_HOSTS,
      [1, 2, 3, 4].map((number) => tiny(number, 3)),
    ),
  );
  const dialog = await openBulkReplication();
  expect(dialog.getByLabelText('Target host')).toHaveAccessibleDescription('pc1: 2 · pc2: 2');
  await user.click(dialog.getByLabelText('tiny-1'));
  await user.click(dialog.getByLabelText('tiny-3'));
  expect(dialog.getByLabelText('Target host')).toHaveAccessibleDescription('pc1: 1 · pc2: 1');
});

it('lists the instances that can be replicated in natural name order', async () => {
  await setup(buildPool(NETWORKED_HOSTS, [tiny(10, 2), tiny(9, 3), tiny(1, 3)]));
  expect((await openBulkReplication()).getAllByText(/^tiny-\d+$/).map(({ textContent }) => textContent)).toEqual(['tiny-1', 'tiny-9', 'tiny-10']);
});

it('marks instances that already have a replica and preselects the others', async () => {
  const copy = { machine: fixtureId(900_001), every_minutes: 15, taken_at: new Date().toISOString() };
  await setup(buildPool(NETWORKED_HOSTS, [{ ...tiny(1, 3), copy }, tiny(2, 3)]));
  const dialog = await openBulkReplication();
  expect(dialog.getByLabelText(/^tiny-1\s*has a replica on pc1$/)).not.toBeChecked();
  expect(dialog.getByLabelText('tiny-2')).toBeChecked();
});

it('lists HA-protected instances by display name, in order', async () => {
  const failover: HaStatus = { state: 'ready', machines: HOSTS.map(({ number }) => fixtureId(900_000 + number)) };
  const copy = { machine: fixtureId(900_001), every_minutes: 15, failover: true, is_guarded: true, taken_at: new Date().toISOString() };
  const pool = buildPool(
    NETWORKED_HOSTS.map((sketch) => ({ ...sketch, failover })),
    [10, 9, 3].map((number) => ({ ...tiny(number, 2), copy })),
  );
  const instances = pool.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: instance.spec.name === 'tiny-3' ? { ...instance, spec: { ...instance.spec, note: 'Ada' } } : instance,
  }));
  await setup({ ...pool, instances });
  act(() => session.view.getState().navigate({ page: 'ha' }));
  const table = within(await screen.findByRole('region', { name: en['ha.replication'] }));
  expect(table.getAllByRole('link').map((link) => link.textContent)).toEqual(['Ada', 'tiny-9', 'tiny-10']);
  expect(table.getAllByText('On')).toHaveLength(3);
});

const ORPHAN: InstanceOptions = { ...tiny(7, 2), name: 'tiny-1-before', state: 'stopped', left_of: 'tiny-1' };

it('explains an orphaned instance at the top of its page and offers to delete it', async () => {
  const { user } = await setup(buildPool(NETWORKED_HOSTS, [ORPHAN]));
  const { id } = buildInstance(ORPHAN);
  act(() => session.view.getState().navigate({ page: 'instance', id }));
  const panel = within(await screen.findByRole('region', { name: 'Instance' }));
  expect(panel.getAllByRole('heading')[1]).toHaveTextContent('Orphaned instance of tiny-1');
  await user.click(panel.getByRole('button', { name: 'Delete orphaned instance…' }));
  expect(session.view.getState().dialog).toEqual({ kind: 'bulk_action', action: 'delete', ids: [id] });
  expect(await screen.findByText(/^This is an orphaned instance; /)).toBeVisible();
});

it('describes an orphaned instance correctly when its activity entry arrives before the instance', async () => {
  const { platform } = await setup(buildPool(NETWORKED_HOSTS, []));
  const instance = buildInstance(ORPHAN);
  const subject = { machine: 'pc2', instance: instance.spec.name, instance_id: instance.id };
  act(() =>
    session.activity.getState().add({ id: 5000, at: instance.created_at, kind: 'instance_created', ...subject, took_ms: null, error: null, request_id: null }),
  );
  act(() => platform.updatePool({ instances: [{ machine: fixtureId(2), instance }] }));
  expect(await screen.findByText('The old disks of tiny-1 on pc2 were kept as tiny-1-before')).toBeVisible();
});

it('excludes orphaned instances from bulk replication', async () => {
  await setup(buildPool(NETWORKED_HOSTS, [tiny(1, 3), ORPHAN]));
  const dialog = await openBulkReplication();
  expect(dialog.getByText(/tiny-1-before.*This is an orphaned instance\./)).toBeVisible();
  expect(dialog.queryByLabelText('tiny-1-before')).toBeNull();
});

/** Returns the entry of “Needs attention” with the given title and text. Only the first host has backups enabled. */
async function findProtectionNote(pool: PoolSnapshot, title: string, noteText: RegExp) {
  const { user } = await setup(pool);
  const heading = await screen.findByText(title, { selector: 'b' });
  const note = within(heading.closest('li') ?? heading);
  expect(await note.findByText(noteText)).toBeVisible();
  return { user, note };
}

it('distinguishes instances that have only backups from those with no protection', async () => {
  const noteText = /^tiny-2 has no replica.* It has no backup either\. tiny-1 has backups but no replica/;
  const { note } = await findProtectionNote(buildPool(NETWORKED_HOSTS, [tiny(1, 1), tiny(2, 2), ORPHAN]), '1 instance has no replica or backup', noteText);
  expect(note.getByRole('button', { name: 'Enable replication…' })).toBeVisible();
});

/** Makes the recovery report say this of the instance `tiny-1`. */
function reportFallback(fallback: Fallback): HostRecovery[] {
  const recovery = { outcome: { kind: 'down' }, data_loss: { kind: 'unknown' }, gap: null, fix: null } as const;
  return [{ host: fixtureId(1), fenced: [], instances: [{ ...recovery, instance: buildInstance(tiny(1, 1)).id, fallback }] }];
}

it.each([
  ['earlier_target', /^tiny-1 has no replica, and until the next run its backups are only on an earlier target/],
  ['past_backups', /^tiny-1 has no replica and is no longer backed up/],
] as const)('believes the recovery report that an instance is left with %s, although it has a replica somewhere', async (fallback, noteText) => {
  const copy = { machine: fixtureId(900_002), every_minutes: 15, taken_at: new Date().toISOString() };
  const { platform } = await setup(buildPool(HOSTS, [{ ...tiny(1, 1), copy }]));
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => (name === 'recovery_report' ? (reportFallback(fallback) as never) : call(name, args)));
  act(() => session.view.getState().navigate({ page: 'backups' }));
  act(() => session.view.getState().navigate({ page: 'pool' }));

  expect(await screen.findByText(noteText)).toBeVisible();
  expect(screen.getByText('1 instance has no replica')).toBeVisible();
});

it('treats backups on the host’s local disk as no protection in every view', async () => {
  const { platform, user } = await setup(buildPool(HOSTS, [tiny(1, 1)]));
  const call = platform.call.bind(platform);
  const { backups } = await (platform as Platform).call('host_backups', { machine: fixtureId(1), action: { kind: 'look' } });
  const responses: Record<string, unknown> = { host_backups: { backups: { ...backups, is_on_own_disk: true } }, recovery_report: reportFallback('own_disk') };
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => (name in responses ? (responses[name] as never) : call(name, args)));
  act(() => session.view.getState().navigate({ page: 'backups' }));
  expect(await screen.findByText(/^Backups on a host’s local disk will not survive its failure/)).toBeVisible();
  act(() => session.view.getState().navigate({ page: 'instance', id: buildInstance(tiny(1, 1)).id }));
  expect(await screen.findByText(/^Last backed up .* Stored on the host’s own disk, so lost if that fails/)).toBeVisible();
  await user.click(screen.getByRole('link', { name: 'Pool' }));
  expect(await screen.findByText('1 instance has no replica')).toBeVisible();
  expect(await screen.findByText(/^The backups of tiny-1 are on its host’s local disk/)).not.toHaveTextContent('must be restored');
});

it('looks for a failed host’s backups on a peer without backups, and warns that the restored instance is not backed up', async () => {
  const { user } = await setup(buildPool(NETWORKED_HOSTS, [tiny(1, 1)]));
  act(() => session.view.getState().openDialog({ kind: 'restore', host: fixtureId(2), instance: buildInstance(tiny(1, 1)).id, fromOtherHost: true }));
  const source = await screen.findByRole('combobox', { name: 'Backup source' });
  expect(source).toHaveDisplayValue('The pool’s restore points');
  await user.selectOptions(source, 'Backups of other hosts, stored on this host');
  await user.click(screen.getByRole('button', { name: 'List backups' }));
  await screen.findByLabelText('Restore point');
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(await screen.findByText(/It is not backed up there/)).toBeInTheDocument();
});

it('links to backups when replication is unavailable', async () => {
  const { user, note } = await findProtectionNote(
    buildPool(HOSTS, [tiny(2, 2)]),
    '1 instance has no replica or backup',
    /Replication is currently unavailable\./,
  );
  await user.click(note.getByRole('button', { name: 'Set up backups…' }));
  expect(session.view.getState().dialog).toEqual({ kind: 'backup_job' });
});

it('does not offer unavailable replication for an instance that has backups', async () => {
  const { note } = await findProtectionNote(
    buildPool(HOSTS, [tiny(1, 1)]),
    '1 instance has only backups',
    /^tiny-1 has backups.* Replication is currently unavailable\./,
  );
  expect(note.queryByRole('button', { name: 'Enable replication…' })).toBeNull();
});

it('does not claim that disks are replicated when no instance has a disk', async () => {
  await findProtectionNote(
    buildPool(NETWORKED_HOSTS, [{ number: 1, host: 1, name: 'web', mib: 512 }]),
    'Failover capacity for one host failure',
    /^Checked for all/,
  );
  expect(screen.queryByText(en['recovery.replicated'], { exact: false })).toBeNull();
});

it('reports skipped and failed instances when bulk replication is interrupted, and retries the failed one', async () => {
  const { platform, user } = await setup(
    buildPool(
      NETWORKED_HOSTS,
      [1, 2, 3, 4].map((number) => tiny(number, 2)),
    ),
  );
  const sent = () => platform.commands.flatMap((command) => (command.name === 'instances_replicate' ? [command.args] : []));
  const end = holdBatch(platform, 'instances_replicate');
  const dialog = await openBulkReplication();
  await user.click(dialog.getByRole('button', { name: 'Enable replication' }));
  await user.click(await dialog.findByRole('button', { name: 'Skip remaining' }));
  expect(platform.commands).toContainEqual({ name: 'batch_cancel', args: { batch: sent()[0]?.batch } });

  const cancelled = { state: 'cancelled', error: null } as const;
  await end([{ state: 'succeeded', error: null }, { state: 'failed', error: { code: 'timed_out', message: 'too long', details: {} } }, cancelled, cancelled]);
  expect(await screen.findByText('2 instances were skipped and are unchanged.')).toBeVisible();
  expect(screen.getByRole('dialog', { name: 'Failed for 1 of 4' })).toHaveTextContent('tiny-2');

  await user.click(dialog.getByRole('button', { name: en['add_host.failed.retry'] }));
  expect(sent()[1]?.targets).toEqual([sent()[0]?.targets[1]]);
});

it('sends an action to the instance’s current host if it migrated after being selected', async () => {
  const { platform, user } = await setup(buildPool(NETWORKED_HOSTS, [tiny(1, 2)]));
  const instance = buildInstance(tiny(1, 2));
  act(() => session.view.getState().openDialog({ kind: 'bulk_action', action: 'restart', ids: [instance.id] }));
  const dialog = within(await screen.findByRole('dialog'));
  act(() => session.pool.setState({ pool: poolFromSnapshot(buildPool(NETWORKED_HOSTS, [tiny(1, 3)])) }));
  await user.click(dialog.getByRole('button', { name: /^Restart/ }));
  expect(platform.commands.find(({ name }) => name === 'instance_act')).toMatchObject({ args: { machine: fixtureId(3) } });
});

it('clears the “no backup” warning while the backups dialog is still open', async () => {
  const { platform } = await setup(buildPool(HOSTS, [tiny(1, 1)]));
  platform.backupHosts.clear();
  act(() => session.view.getState().openDialog({ kind: 'backup_job' }));
  await screen.findByText('1 instance has no replica or backup', {}, { timeout: 10_000 });
  platform.backupHosts.add(fixtureId(1));
  expect(await screen.findByText('1 instance has only backups', {}, { timeout: 10_000 })).toBeInTheDocument();
  expect(screen.getByRole('dialog')).toBeVisible();
});

it('returns to the backups dialog after the prompt to join the cluster network is cancelled', async () => {
  const { user } = await setup(
    buildPool(
      HOSTS.map((sketch) => ({ ...sketch, clusterPeers: [] })),
      [tiny(2, 2)],
    ),
  );
  act(() => session.view.getState().openDialog({ kind: 'backup_job' }));
  await screen.findByLabelText('Instances to back up');
  await user.click(within(screen.getByRole('dialog')).getByRole('button', { name: /^Join cluster network/ }));
  await user.click(within(await screen.findByRole('dialog', { name: /^Join these hosts/ })).getByRole('button', { name: 'Cancel' }));
  expect(await screen.findByLabelText('Instances to back up')).toBeVisible();
});

it('does not count an instance as unprotected during its initial replication', async () => {
  await setup(buildPool(NETWORKED_HOSTS, [{ ...tiny(3, 2), copy: { machine: fixtureId(900_001), every_minutes: 15 } }, tiny(2, 2)]));
  expect(await screen.findByText('1 instance has no replica or backup', {}, { timeout: 10_000 })).toBeVisible();
  expect(screen.getByText(/tiny-2 has no replica/)).not.toHaveTextContent('tiny-3');
});

it('reports an orphaned instance instead of reassuring about failover', async () => {
  await setup(buildPool(NETWORKED_HOSTS, [{ number: 1, host: 1, name: 'web', mib: 512 }, ORPHAN]));
  await waitFor(() => expect(session.recovery.getState().report).toBeDefined());
  expect(await screen.findByRole('button', { name: /^Delete.*orphan/ })).toBeVisible();
  expect(screen.queryByText('Failover capacity for one host failure')).toBeNull();
});
