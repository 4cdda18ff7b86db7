// Maintenance mode: previewing the drain, excluding instances, entering and exiting.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import type { GeneratedPlan, PlanExecution, PlanValidity } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const ATLAS = fixtureId(2);
const [WEB, DB] = [fixtureId(100_001), fixtureId(100_002)];

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Two hosts. `web` and `db` run on atlas, and `db` fits on borea unless it is given more than 6 GiB. */
function twoHosts({ dbMib = 1024, isJoined = true } = {}) {
  const network = isJoined ? { clusterPeers: [{ machine: fixtureId(70), name: 'other', state: 'up' as const }] } : {};
  return buildPool(
    [
      { number: 2, name: 'atlas', gib: 64, ...network },
      { number: 3, name: 'borea', gib: 8, ...network },
    ],
    [
      { number: 1, host: 2, name: 'web', mib: 512 },
      { number: 2, host: 2, name: 'db', mib: dbMib },
    ],
  );
}

function openHost(script: Partial<Script> = {}) {
  const app = openScene('two', { pool: twoHosts(), ...script });
  session = app.session;
  act(() => session.view.getState().navigate({ page: 'host', id: ATLAS }));
  const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command).map(({ args }) => args);
  const openForm = async () => {
    await app.user.click(await screen.findByRole('button', { name: 'Enter maintenance…' }));
    const form = within(await screen.findByRole('dialog', { name: 'Enter maintenance on atlas' }));
    return { form, enter: form.getByRole('button', { name: 'Enter maintenance' }) };
  };
  return { ...app, sent, openForm };
}

it('gives no duration for a drain that takes no time', async () => {
  const pool = twoHosts({ dbMib: 1 });
  const { form } = await openHost({ pool: { ...pool, instances: pool.instances.slice(1) } }).openForm();
  expect(await form.findByText(/^atlas can be drained/)).not.toHaveTextContent('takes at least');
});

it('previews the drain, leaves an excluded instance in place, and exits again', async () => {
  const { user, sent, openForm } = openHost();
  const { form, enter } = await openForm();
  expect(await form.findByText(/^atlas can be drained with 2 migrations\. This takes at least/)).toBeVisible();
  await user.click(form.getByRole('checkbox', { name: /^db\s*To borea: live migration/ }));
  expect(await form.findByText(/^atlas can be drained with 1 migration\./)).toBeVisible();
  expect(form.getByRole('checkbox', { name: /^db\s*Excluded: stays on this host/ })).not.toBeChecked();
  expect(sent('plan_generate').at(-1)).toMatchObject({ ask: { machine: ATLAS, excluded: [DB] } });
  expect(sent('maintenance_enter')).toEqual([]);

  await user.click(enter);
  const card = within(await screen.findByRole('region', { name: 'Maintenance' }));
  expect(card.getByText(/^This host is in maintenance mode/)).toBeVisible();
  expect(sent('maintenance_enter')).toEqual([{ host: ATLAS, plan: fixtureId(800_000) }]);

  act(() => session.view.getState().navigate({ page: 'pool' }));
  expect(await screen.findByText(/^maintenance mode/)).toBeInTheDocument();
  act(() => session.view.getState().navigate({ page: 'host', id: ATLAS }));

  await user.click(await screen.findByRole('button', { name: 'Exit maintenance' }));
  expect(await screen.findByRole('button', { name: 'Enter maintenance…' })).toBeVisible();
  expect(sent('maintenance_exit')).toEqual([{ host: ATLAS }]);
});

it('explains why an instance cannot migrate, and proceeds only once it is excluded', async () => {
  const { user, sent, openForm } = openHost({ pool: twoHosts({ dbMib: 32_768 }) });
  const { form, enter } = await openForm();
  expect(await form.findByText(/^Cannot migrate: needs 32 GiB, borea has/)).toBeVisible();
  expect(form.queryByRole('checkbox', { name: /^Overcommit CPU/ })).toBeNull();
  await user.click(enter);
  expect(sent('maintenance_enter')).toEqual([]);
  await user.click(form.getByRole('button', { name: 'Exclude the instance that cannot migrate' }));
  await waitFor(() => expect(enter).toHaveAttribute('aria-disabled', 'false'));
  expect(sent('plan_generate').at(-1)).toMatchObject({ ask: { excluded: [DB] } });
});

it('offers to overcommit CPU if CPU load alone prevents the drain', async () => {
  const { user, platform, sent, openForm } = openHost();
  const call = platform.call.bind(platform);
  const stranded = [
    { instance: WEB, name: 'web', nearest: fixtureId(3), refusals: [{ reason: 'too_busy' as const, expected_percent: 101, limit_percent: 100 }] },
  ];
  const withStranded = (plan: GeneratedPlan): GeneratedPlan => ({ ...plan, report: { ...plan.report, steps: [], stranded } });
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'plan_generate' ? (withStranded(response) as typeof response) : response;
  });
  const { form } = await openForm();
  await user.click(await form.findByRole('checkbox', { name: /^Overcommit CPU/ }));
  expect(sent('plan_generate').at(-1)).toMatchObject({ ask: { overcommit_cpu: true } });
});

it('can only close the host to new instances if there is no cluster network', async () => {
  const { user, openForm } = openHost({ pool: twoHosts({ isJoined: false }) });
  const { form, enter } = await openForm();
  await waitFor(() => expect(enter).toHaveAccessibleDescription(/^Migration needs the cluster network/));
  await user.click(form.getByRole('button', { name: 'Exclude all' }));
  expect(await form.findByText('Nothing migrates. atlas only stops accepting new instances.')).toBeVisible();
  expect(enter).toHaveAttribute('aria-disabled', 'false');
});

it('does not execute a plan that is out of date', async () => {
  let validity: PlanValidity = { standing: 'changed', change: { changed: 'instance_gone', instance: WEB, name: 'web' } };
  const { user, sent, openForm } = openHost({ planValidity: () => validity });
  const { form, enter } = await openForm();
  expect(await form.findByText('web no longer exists.')).toBeVisible();
  await user.click(enter);
  expect(sent('maintenance_enter')).toEqual([]);
  validity = { standing: 'holds' };
  await user.click(form.getByRole('button', { name: 'Recalculate' }));
  await waitFor(() => expect(enter).toHaveAttribute('aria-disabled', 'false'));
});

it('stays open and plans again if the drain cannot start', async () => {
  const { user, sent, openForm } = openHost({
    refuse: ({ name }) => (name === 'maintenance_enter' ? { code: 'wrong_state', message: 'another plan is running', details: {} } : undefined),
  });
  const { form, enter } = await openForm();
  await form.findByText(/^atlas can be drained/);
  await user.click(enter);
  await waitFor(() => expect(sent('plan_generate')).toHaveLength(2));
  expect(enter).toBeVisible();
});

it('executes the same plan from its preview on the map', async () => {
  const { user, sent, openForm } = openHost();
  const { form } = await openForm();
  await user.click(form.getByRole('button', { name: 'Preview on map' }));
  await user.click(await screen.findByRole('button', { name: 'Execute plan' }));
  expect(sent('maintenance_enter')).toEqual([{ host: ATLAS, plan: fixtureId(800_000) }]);
});

it('shows the progress of the drain, then what remains and the way back', async () => {
  const pool = twoHosts();
  const [atlas, borea] = pool.machines;
  const [web] = pool.instances;
  if (!atlas?.host || !borea?.host || !web) throw new Error('the pool lacks a host or an instance');
  const migration = { instance: WEB, name: 'web', from: atlas.host.id, to: borea.host.id };
  const drain = (progress: PlanExecution['progress'], state: 'moving' | 'done') => ({
    ...borea,
    plans: [{ id: fixtureId(80), purpose: 'drain', begun_at: new Date().toISOString(), progress, steps: [{ moves: [{ ...migration, state }] }], sleep: [] }],
  });
  const { user, platform, sent } = openHost({ pool: { ...pool, machines: [{ ...atlas, draining: true }, drain('running', 'moving')] } });
  const card = within(await screen.findByRole('region', { name: 'Maintenance' }));
  expect(card.getByRole('progressbar')).toBeVisible();

  act(() => platform.updatePool({ hosts: [drain('done', 'done')], instances: [{ ...web, machine: borea.id }] }));
  expect(await card.findByText('web was migrated to drain this host.')).toBeVisible();
  expect(card.getByText('db is still on this host.')).toBeVisible();
  await user.click(card.getByRole('button', { name: 'Migrate instances back' }));
  await waitFor(() => expect(sent('plan_control')).toEqual([{ machine: borea.id, plan: fixtureId(80), action: 'undo' }]));
});
