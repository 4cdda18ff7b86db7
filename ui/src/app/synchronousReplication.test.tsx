// Synchronous replication: enabling it, its three states, and what they mean for a failover.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HaPage';
import './pages/InstancePage';
import '../features/bulk-actions/BulkReplicationDialog';
import '../features/migration/ManualFailoverDialog';
import '../features/replication/ReplicationDialog';
import type { Instance, PoolSnapshot } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { en } from '../i18n/en';
import { SCENES } from '../platform/testing/scenes';
import type { Session } from '../session';
import type { OpenDialog } from '../session/view';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

function scene(name: string): PoolSnapshot {
  const build = SCENES[name];
  if (!build) throw new Error(`no scene ${name}`);
  return build();
}

function changeInstance(pool: PoolSnapshot, name: string, change: (instance: Instance) => Instance): PoolSnapshot {
  return {
    ...pool,
    instances: pool.instances.map((placed) => (placed.instance.spec.name === name ? { ...placed, instance: change(placed.instance) } : placed)),
  };
}

const asMicrovm = (instance: Instance): Instance => ({ ...instance, engine: { kind: 'microvm', accelerated: true, reason: '' } });

async function setup(pool = scene('synchronous')) {
  const app = openScene('one', { pool });
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const idOf = (name: string) => pool.instances.find(({ instance }) => instance.spec.name === name)?.instance.id ?? '';
  const call = vi.spyOn(app.platform, 'call');
  const requests = () => call.mock.calls.filter(([command]) => command === 'instance_migrate').map(([, args]) => args);
  const bulkTargets = () => app.platform.commands.flatMap((command) => (command.name === 'instances_replicate' ? command.args.targets : []));
  return { ...app, idOf, requests, bulkTargets };
}

async function open(dialog: OpenDialog) {
  act(() => session.view.getState().openDialog(dialog));
  return within(await screen.findByRole('dialog'));
}

it('shows the cost of synchronous replication, and enables it together with HA', async () => {
  const { user, idOf, requests } = await setup();
  const dialog = await open({ kind: 'replication', id: idOf('wiki') });
  await user.click(dialog.getByRole('checkbox'));
  expect(dialog.queryByText(en['sync.cost.pause.line'])).toBeNull();
  await user.selectOptions(dialog.getByLabelText('Schedule'), 'Synchronous');
  expect(dialog.getByText(en['sync.cost.pause.line'])).toBeVisible();
  expect(dialog.getByRole('checkbox')).toBeChecked();
  expect(dialog.getByRole('checkbox')).toBeDisabled();
  await user.click(dialog.getByRole('button', { name: 'Enable replication' }));
  expect(requests()).toMatchObject([{ action: { every_minutes: 0, failover: true } }]);
});

it.each([
  ['a pool without HA', () => scene('replicated'), 'shop', /needs HA/],
  ['a microVM', () => changeInstance(scene('synchronous'), 'wiki', asMicrovm), 'wiki', /is a microVM/],
] as const)('disables the choice for %s and says why', async (_, pool, name, reason) => {
  const { idOf } = await setup(pool());
  const dialog = await open({ kind: 'replication', id: idOf(name) });
  expect(dialog.getByRole('option', { name: 'Synchronous' })).toBeDisabled();
  expect(dialog.getByLabelText('Schedule')).toHaveAccessibleDescription(reason);
});

it('disables the choice for a disk on storage that the target shares', async () => {
  const pool = changeInstance(scene('synchronous'), 'wiki', (instance) => ({
    ...instance,
    spec: { ...instance.spec, disks: [{ size_mib: 1024, storage: 'nas' }] },
  }));
  const storages = scene('storages')
    .machines.flatMap(({ usage }) => usage?.storages ?? [])
    .filter(({ name }) => name === 'nas')
    .slice(0, 1);
  const { idOf } = await setup({ ...pool, machines: pool.machines.map((host) => ({ ...host, usage: host.usage && { ...host.usage, storages } })) });
  const dialog = await open({ kind: 'replication', id: idOf('wiki') });
  expect(dialog.getByRole('option', { name: 'Synchronous' })).toBeDisabled();
  expect(dialog.getByLabelText('Schedule')).toHaveAccessibleDescription(/shared storage nas/);
});

it('leaves microVMs out when several instances are switched to synchronous replication', async () => {
  const { user, idOf, bulkTargets } = await setup(changeInstance(scene('synchronous'), 'wiki', asMicrovm));
  const dialog = await open({ kind: 'bulk_replication', ids: [idOf('wiki'), idOf('build')] });
  await user.selectOptions(dialog.getByLabelText('Schedule'), 'Synchronous');
  expect(dialog.getByText(/is a microVM/)).toBeVisible();
  await user.click(dialog.getByRole('button', { name: 'Enable replication' }));
  await waitFor(() => expect(bulkTargets()).toMatchObject([{ instance: idOf('build'), every_minutes: 0, failover: true }]));
});

it('keeps the schedule of each instance if several with different ones are changed', async () => {
  const everyMinute = (instance: Instance) => (instance.copy ? { ...instance, copy: { ...instance.copy, every_minutes: 1 } } : instance);
  const { user, idOf, bulkTargets } = await setup(changeInstance(scene('synchronous'), 'erp', everyMinute));
  const dialog = await open({ kind: 'bulk_replication', ids: [idOf('db-01'), idOf('erp')] });
  expect(dialog.getByLabelText('Schedule')).toHaveDisplayValue(en['replication.schedule.keep']);
  await user.click(dialog.getByRole('button', { name: 'Enable replication' }));
  await waitFor(() => expect(bulkTargets()).toHaveLength(2));
  expect(bulkTargets()).toMatchObject([
    { instance: idOf('db-01'), every_minutes: 0, failover: true },
    { instance: idOf('erp'), every_minutes: 1 },
  ]);
});

it('shows each state instead of an age, and automatic restart only while in sync', async () => {
  await setup();
  act(() => session.view.getState().navigate({ page: 'ha' }));
  const table = within(await screen.findByRole('region', { name: en['ha.replication'] }));
  const row = (name: string) => table.getByRole('link', { name }).closest('tr, [role="row"]');
  expect(row('db-01')).toHaveTextContent(/Synchronous\s*In sync\s*On/);
  expect(row('erp')).toHaveTextContent(/Synchronous\s*Resynchronizing, 62%\s*Not in effect/);
  expect(row('files')).toHaveTextContent(/Synchronous\s*Stale\s*Not in effect/);
});

it('lists replicas that are not in sync under "Needs attention"', async () => {
  await setup();
  expect(await screen.findByText('The replica of files is stale')).toBeVisible();
  expect(screen.getByText('The replica of erp is resynchronizing')).toBeVisible();
});

it('does not call an instance with a stale replica HA-protected', async () => {
  const { idOf } = await setup();
  act(() => session.view.getState().navigate({ page: 'instance', id: idOf('files'), tab: 'ha' }));
  expect(await screen.findByText(/^Stale: the replica on kvm-03/)).toBeVisible();
  expect(screen.getByText(/^HA starts only a replica that is in sync/)).toBeVisible();
  expect(screen.queryByText(/^HA-protected/)).toBeNull();
});

it('warns that a manual failover to a replica that is not in sync loses writes', async () => {
  await setup();
  const dialog = await open({ kind: 'manual_failover', host: session.pool.getState().pool.order[0] ?? '' });
  expect(dialog.getByText(/^db-01 starts on kvm-02 from its synchronous replica\. That was in sync when kvm-01 last reported/)).toBeVisible();
  expect(dialog.getByText(/^erp starts on kvm-02 from a replica that is not in sync\. It may lose all writes/)).toBeVisible();
  expect(dialog.getByText(/bring that host back instead/)).toBeVisible();
});

it('offers synchronous replication in the recovery report', async () => {
  const { user } = await setup(scene('office'));
  act(() => session.view.getState().navigate({ page: 'ha' }));
  await user.click(await screen.findByRole('button', { name: en['report.open.synchronous'] }));
  expect(within(await screen.findByRole('dialog')).getByLabelText('Schedule')).toHaveDisplayValue('Synchronous');
});
