// High availability: its page, the recovery report, enabling and disabling it, and failback when a host returns.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { HaStatus, HostRecovery } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId, buildHost, buildPool, UNREACHABLE } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function setup() {
  const app = openScene('ha_enabled');
  session = app.session;
  await waitFor(() => expect(session.pool.getState().pool.order).not.toEqual([]));
  return app;
}

/** Three hosts. On atlas, `web` is replicated to borea and `files` is not; `wiki` runs on borea. */
function threeHosts(hasHa: boolean, status: Partial<HaStatus> = {}) {
  const agents = [900_002, 900_003, 900_004].map((number) => fixtureId(number));
  const failover: HaStatus = { state: 'ready', machines: agents, ...status };
  const clusterPeers = [{ machine: fixtureId(900_002), name: 'atlas', state: 'up' as const }];
  const replica = (host: number, minutes: number) => ({
    machine: fixtureId(900_000 + host),
    every_minutes: 15,
    taken_at: new Date(Date.now() - minutes * 60_000 - 5_000).toISOString(),
    ...(hasHa && { failover: true, is_guarded: true }),
  });
  return buildPool(
    ['atlas', 'borea', 'cygnus'].map((name, index) => ({ number: 2 + index, name, gib: 32, clusterPeers, ...(hasHa && { failover }) })),
    [
      { number: 1, host: 2, name: 'web', mib: 512, snapshots: [], copy: replica(3, 4) },
      { number: 2, host: 2, name: 'files', mib: 512, snapshots: [] },
      { number: 3, host: 3, name: 'wiki', mib: 512, snapshots: [], copy: replica(2, 11) },
    ],
  );
}

async function openHaPage(scene: string, script: Partial<Script> = {}) {
  const app = openScene(scene, script);
  session = app.session;
  await app.user.click(await screen.findByRole('link', { name: /^High availability/ }));
  await screen.findByRole('heading', { level: 1, name: 'High availability' });
  return app;
}

const findRow = async (table: string, name: RegExp) => within(await screen.findByRole('table', { name: table })).findByRole('row', { name });

describe('the High availability page', () => {
  it('shows quorum, protection and the age of each replica', async () => {
    const { user } = await openHaPage('two', { pool: threeHosts(true) });
    expect(await screen.findByText('3 of 3 voters')).toBeVisible();
    expect(screen.getByText('of 3 eligible instances').parentElement).toHaveTextContent(/^2 of/);
    expect(screen.getByText('Oldest replica').parentElement).toHaveTextContent('11 minwiki · Every 15 minutes');
    expect(await findRow('Replication', /^web /)).toHaveTextContent(/atlasboreaEvery 15 minutes4 min.*On/);
    await user.click(within(await findRow('Replication', /^files /)).getByRole('button', { name: 'Enable replication…' }));
    expect(await screen.findByRole('dialog', { name: 'Enable replication for files?' })).toBeVisible();
  });

  it('does not count the age of a replica that lacks no writes, as on shared storage', async () => {
    const pool = threeHosts(true);
    const instances = pool.instances
      .filter(({ instance }) => instance.spec.name === 'wiki')
      .map(({ instance }) => ({ instance: instance.id, outcome: { kind: 'stopped' }, data_loss: { kind: 'nothing' }, gap: null, fix: null }) as const);
    const report: HostRecovery[] = [{ host: fixtureId(3), fenced: [], instances }];
    const { platform, user, session: opened } = openScene('two', { pool });
    session = opened;
    const call = platform.call.bind(platform);
    vi.spyOn(platform, 'call').mockImplementation(async (name, args) => (name === 'recovery_report' ? (report as never) : call(name, args)));

    await user.click(await screen.findByRole('link', { name: /^High availability/ }));
    await waitFor(() => expect(screen.getByText('Oldest replica').parentElement).toHaveTextContent('4 minweb'));
  });

  it('calls nothing protected whose replica is on a host that is down', async () => {
    const pool = threeHosts(true);
    const machines = pool.machines.map((host) => (host.id === fixtureId(3) ? { ...host, link: UNREACHABLE } : host));
    await openHaPage('two', { pool: { ...pool, machines, instances: pool.instances.filter(({ machine }) => machine !== fixtureId(3)) } });

    const web = await findRow('Replication', /^web /);
    await waitFor(() => expect(web).toHaveTextContent('Not in effect'));
    expect(screen.getByText('of 2 eligible instances').parentElement).toHaveTextContent(/^0 of/);
    expect(screen.getByText('Failover capacity').parentElement).toHaveTextContent('NoneToo few voters would remain');
  });

  it('reports neither a quorum nor a fault while the cluster store starts', async () => {
    await openHaPage('two', { pool: threeHosts(true, { state: 'preparing', trouble: 'connection refused' }) });
    expect(await screen.findByText('Not ready yet: connection refused')).toBeVisible();
    expect(screen.getByText('Quorum').parentElement).toHaveTextContent('Setting up');
    expect(screen.queryByText('3 of 3 voters')).toBeNull();
  });

  it('explains that HA needs three hosts', async () => {
    const pool = threeHosts(false);
    await openHaPage('two', { pool: { ...pool, machines: pool.machines.slice(0, 2) } });
    expect(screen.getByRole('button', { name: 'Enable HA…' })).toHaveAccessibleDescription(/^HA needs three hosts/);
  });

  it('warns if one more failure would break quorum', async () => {
    await openHaPage('ha_enabled');
    expect(await screen.findByText(/^One more host failure would break quorum and prevent/)).toBeVisible();
    expect(screen.getByText('2 of 3 voters')).toBeVisible();
  });

  it('explains how to recover from a loss of quorum', async () => {
    await openHaPage('no_quorum');
    expect(await screen.findByText(/^The cluster has no quorum: atlas and borea are unreachable/)).toBeVisible();
    expect(screen.getByRole('button', { name: 'Disable HA…' })).toBeVisible();
  });
});

describe('the recovery report', () => {
  it('starts with the worst failure, and opens its fix with the proposed host', async () => {
    const { user, platform } = await openHaPage('two', { pool: threeHosts(true) });
    expect(await findRow('Recovery report', /^atlas /)).toHaveTextContent('1 instance stays down1 of 2about 31 sAll data');
    expect(await findRow('If atlas fails now', /^web /)).toHaveTextContent('Restarts on boreaabout 31 sLast 4 min');
    const gaps = within(screen.getByRole('region', { name: 'Gaps and fixes' }));
    expect(gaps.getByText('Affects files. Replicate to borea, which has the capacity.')).toBeVisible();
    await user.click(gaps.getByRole('button', { name: 'Set up replication…' }));
    const form = within(await screen.findByRole('dialog'));
    expect(form.getByLabelText('Target host')).toHaveValue(fixtureId(3));
    await user.click(form.getByRole('button', { name: 'Enable replication' }));
    await waitFor(() =>
      expect(platform.commands).toContainEqual({
        name: 'instances_replicate',
        args: { batch: expect.any(String) as string, targets: [{ instance: fixtureId(100_002), to: fixtureId(3), every_minutes: 15, failover: true }] },
      }),
    );
  });

  it('shows the gaps of the chosen host', async () => {
    const { user } = await openHaPage('two', { pool: threeHosts(false) });
    await user.click(within(await findRow('Recovery report', /^borea /)).getByRole('button', { name: 'borea' }));
    expect(await findRow('If borea fails now', /^wiki /)).toHaveTextContent('Manual failover to atlasLast 11 min');
    await user.click(within(screen.getByRole('region', { name: 'Gaps and fixes' })).getByRole('button', { name: 'Enable HA…' }));
    expect(session.view.getState().dialog).toEqual({ kind: 'enable_ha' });
  });

  it('reports a failure to calculate it, and can be retried', async () => {
    let isFailing = true;
    const refuse: Script['refuse'] = ({ name }) =>
      name === 'recovery_report' && isFailing ? { code: 'internal', message: 'interrupted', details: {} } : undefined;
    const { user } = await openHaPage('two', { pool: threeHosts(true), refuse });
    expect(await screen.findByText('Cannot calculate the recovery report')).toBeVisible();
    isFailing = false;
    await user.click(screen.getByRole('button', { name: 'Retry' }));
    expect(await findRow('Recovery report', /^borea /)).toHaveTextContent('Recovers automatically');
  });
});

it.each([
  ['enable_ha', 'ha_enable', /^Fencing prevents an instance from running twice/, 'Enable HA'],
  ['disable_ha', 'ha_disable', /its instances stay down until you start them/, 'Disable HA'],
] as const)('explains the consequences of %s and sends the command only after confirmation', async (kind, command, consequence, confirmLabel) => {
  const { user, platform } = await setup();
  const wasSent = () => platform.commands.some(({ name }) => name === command);
  act(() => session.view.getState().openDialog({ kind }));
  expect(await screen.findByText(consequence)).toBeVisible();
  expect(wasSent()).toBe(false);
  await user.click(screen.getByRole('button', { name: confirmLabel }));
  await waitFor(() => expect(wasSent()).toBe(true));
});

it('writes the Compose file of a witness container, and waits for it to join', async () => {
  const { user, platform } = await openHaPage('two', { pool: threeHosts(false) });
  await user.click(await screen.findByRole('button', { name: 'Witness container…' }));
  await user.type(await screen.findByLabelText('Address of the NAS'), 'nas');
  await user.click(screen.getByRole('button', { name: 'Create Compose file' }));

  expect(await screen.findByText(/image: millpond-witness/)).toBeVisible();
  expect(await screen.findByText('Waiting for the container at nas:7777 to join.')).toBeVisible();
  expect(platform.commands.filter(({ name }) => name === 'invite_witness_container')).toMatchObject([{ args: { request: { address: 'nas' } } }]);
});

it('shows why an instance failed over and how old its replica was', async () => {
  const { platform } = await setup();
  const placed = [...session.pool.getState().pool.instances].flatMap(([host, hostInstances]) => hostInstances.map((instance) => ({ machine: host, instance })));
  const { machine: host = '', instance: recovered } = placed.find(({ instance }) => instance.recovered) ?? {};
  if (!recovered?.recovered) throw new Error('the scene has no instance that failed over');
  const instance = { ...recovered, recovered: { ...recovered.recovered, lost_s: 518 } };
  act(() => platform.updatePool({ instances: [{ machine: host, instance }] }));
  session.view.getState().navigate({ page: 'instance', id: instance.id });
  expect(await screen.findByText(/^Failed over to this host 12 min.* because atlas was unreachable\. The replica was taken 21 min/)).toBeVisible();
  expect(await screen.findByText('The last 8 min 38 s of writes were lost.')).toBeVisible();
});

it('offers cleanup and failback when a failed host is back online', async () => {
  const peers = [{ machine: fixtureId(70), name: 'other', state: 'up' as const }];
  const hosts = ['atlas', 'borea'].map((name, index) => ({ number: 2 + index, name, gib: 8, clusterPeers: peers }));
  const from = buildHost({ number: 2, name: 'atlas', gib: 8 }).host?.id ?? '';
  const recovered = (hours: number) => ({ from, at: new Date(Date.now() - hours * 3_600_000).toISOString(), copied_at: new Date(0).toISOString() });
  const pool = buildPool(hosts, [
    { number: 11, host: 3, name: 'web', mib: 128, recovered: recovered(1) },
    { number: 12, host: 3, name: 'settled', mib: 128, recovered: recovered(25) },
    { number: 13, host: 2, name: 'web-before', mib: 128, state: 'stopped', left_of: 'web' },
  ]);
  const [web, , orphan] = pool.instances.map(({ instance }) => instance.id);
  const { user, platform } = await openHaPage('two', { pool });
  const failback = within(await screen.findByRole('region', { name: 'atlas is back online' }));
  await user.click(failback.getByRole('button', { name: 'Delete orphaned instance…' }));
  expect(session.view.getState().dialog).toEqual({ kind: 'bulk_action', action: 'delete', ids: [orphan] });
  act(() => session.view.getState().openDialog(undefined));
  await user.click(failback.getByRole('button', { name: 'Plan failback' }));
  await user.click(await screen.findByRole('button', { name: 'Execute plan' }));
  expect(platform.commands).toContainEqual({ name: 'migrations_apply', args: { steps: [[{ instance: web, to: fixtureId(2) }]] } });

  const steps = [{ moves: [{ instance: web ?? '', name: 'web', from: fixtureId(900_003), to: from, state: 'waiting' as const }] }];
  const plans = [{ id: fixtureId(80), purpose: 'chosen', begun_at: new Date().toISOString(), progress: 'running' as const, steps, sleep: [] }];
  act(() => platform.updatePool({ hosts: pool.machines.slice(0, 1).map((host) => ({ ...host, plans })) }));
  act(() => session.view.getState().navigate({ page: 'ha' }));
  await screen.findByRole('button', { name: 'Delete orphaned instance…' });
  await waitFor(() => expect(screen.queryByRole('button', { name: 'Plan failback' })).toBeNull());
});

it('speaks of no outage when a restore leaves an orphan, even on a host that was once unreachable', async () => {
  const clusterPeers = [{ machine: fixtureId(70), name: 'other', state: 'up' as const }];
  const hosts = ['atlas', 'borea'].map((name, index) => ({ number: 2 + index, name, gib: 8, clusterPeers }));
  const { platform } = await openHaPage('two', { pool: buildPool(hosts, []) });
  const restored = buildPool(hosts, [{ number: 13, host: 2, name: 'web-before', mib: 128, state: 'stopped', left_of: 'web' }]);
  const down = buildHost({ number: 2, name: 'atlas', gib: 8, clusterPeers, link: UNREACHABLE });

  act(() => platform.updatePool({ hosts: [down] }));
  await waitFor(() => expect(session.pool.getState().pool.hosts.get(down.id)?.link.state).toBe('unreachable'));
  act(() => platform.updatePool({ hosts: restored.machines, instances: restored.instances }));

  await screen.findByRole('region', { name: 'atlas has orphaned instances' });
  expect(screen.queryByText(/back online/)).toBeNull();
});

it('links from the notice about a returned host to its page, which offers failback', async () => {
  const { user, platform } = await setup();
  const { hosts } = session.pool.getState().pool;
  const [atlas, borea] = [hosts.get(fixtureId(2)), hosts.get(fixtureId(3))];
  if (!atlas || !borea) throw new Error('the scene lacks atlas or borea');
  expect(screen.queryByText(/^atlas is back online/)).toBeNull();
  act(() => platform.updatePool({ hosts: [{ ...atlas, link: borea.link }] }));
  await screen.findByText(/^atlas is back online and needs cleanup/);
  await user.click(screen.getByRole('button', { name: 'Show' }));
  expect(session.view.getState().route).toEqual({ page: 'host', id: atlas.id });
  const failback = within(await screen.findByRole('region', { name: 'atlas is back online' }));
  expect(failback.getByRole('button', { name: 'Plan failback' })).toBeVisible();
});

it.each(['cleanup is done', 'the host fails again'] as const)('withdraws the cleanup notice when %s', async (event) => {
  const { platform } = await setup();
  const { hosts, instances } = session.pool.getState().pool;
  const [atlas, borea] = [hosts.get(fixtureId(2)), hosts.get(fixtureId(3))];
  const failedOver = [...instances.values()].flat().find((instance) => instance.recovered);
  if (!atlas || !borea || !failedOver) throw new Error('the scene lacks atlas, borea or an instance that failed over');
  act(() => platform.updatePool({ hosts: [{ ...atlas, link: borea.link }] }));
  const notice = await screen.findByText(/^atlas is back online and needs cleanup/);
  act(() => platform.updatePool(event === 'cleanup is done' ? { instances: [{ machine: atlas.id, instance: failedOver }] } : { hosts: [atlas] }));
  await waitFor(() => expect(notice).not.toBeInTheDocument());
});
