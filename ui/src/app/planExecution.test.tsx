// Plan execution: progress, and what happens to pending migrations when an instance changes.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancesPage';
import '../features/plans/LatestPlanCard';
import '../features/bulk-actions/BulkActionDialog';
import type { PlannedMigration, PlanExecution } from '../api/generated/contract';
import { listPlanExecutions, planProgressPercent } from '../domain/planExecution';
import { findPendingMigrations } from '../domain/planExecution';
import { initI18n } from '../i18n';
import { fixtureId, buildInstance, type InstanceOptions, buildPool } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const [ATLAS, BOREA] = [fixtureId(900_002), fixtureId(900_003)];
const WEB: InstanceOptions = { number: 11, host: 3, name: 'web', mib: 128 };
const MAIL: InstanceOptions = { number: 12, host: 3, name: 'mail', mib: 128 };
const MIGRATING_WEB: InstanceOptions = { ...WEB, moving: { machine: ATLAS, step: 'copying', percent: 80 } };

/** Renders the app with a plan that migrates web and then mail from borea to atlas. */
async function setup(instances: InstanceOptions[], webState: PlannedMigration['state'], progress: PlanExecution['progress'] = 'running') {
  const peers = [{ machine: fixtureId(70), name: 'other', state: 'up' as const }];
  const scene = buildPool(
    ['atlas', 'borea'].map((name, index) => ({ number: 2 + index, name, gib: 8, clusterPeers: peers })),
    instances,
  );
  const stepFor = (sketch: InstanceOptions, state: PlannedMigration['state']) => ({
    moves: [{ instance: buildInstance(sketch).id, name: sketch.name, from: BOREA, to: ATLAS, state }],
  });
  const plans = [
    { id: fixtureId(80), purpose: 'chosen', begun_at: '2020-01-01T00:00:00Z', progress, steps: [stepFor(WEB, webState), stepFor(MAIL, 'waiting')], sleep: [] },
  ];
  const app = openScene('two', { pool: { ...scene, machines: scene.machines.map((host) => (host.name === 'atlas' ? { ...host, plans } : host)) } });
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  return app;
}

it.each([
  ['reset', 'Reinstall 1'],
  ['delete', 'Delete instance'],
] as const)('warns before a %s, and reports afterwards, that a planned migration is cancelled', async (action, confirmLabel) => {
  const { user } = await setup([WEB, MAIL], 'waiting');
  act(() => session.view.getState().openDialog({ kind: 'bulk_action', action, ids: [buildInstance(WEB).id] }));
  const dialog = within(await screen.findByRole('dialog'));
  expect(dialog.getByText(/^web has a pending migration.* The plan stops at that step/)).toBeVisible();
  await user.click(dialog.getByRole('button', { name: confirmLabel }));
  expect(await screen.findByText('The migration of web was cancelled.')).toBeVisible();
});

it('also reports the migrations that were cancelled because the first reinstall stopped their plan', async () => {
  const others = [1, 2, 3].map((number) => ({ ...WEB, number, name: `other-${String(number)}` }));
  const sketches = [WEB, ...others, MAIL];
  const { user, platform } = await setup(sketches, 'waiting');
  const hostsWithStoppedPlan = [...session.pool.getState().pool.hosts.values()].map((host) => ({
    ...host,
    plans: host.plans.map((plan) => ({ ...plan, progress: 'stopped' as const })),
  }));
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    if (name === 'instances_act') {
      platform.updatePool({ hosts: hostsWithStoppedPlan });
      await vi.waitFor(() => expect(findPendingMigrations(session.pool.getState().pool).size).toBe(0));
    }
    return call(name, args);
  });
  act(() => session.view.getState().openDialog({ kind: 'bulk_action', action: 'reset', ids: sketches.map((sketch) => buildInstance(sketch).id) }));
  await user.click(await screen.findByRole('button', { name: 'Reinstall 5' }));
  expect(await screen.findByText(/^The migrations of (web and mail|mail and web) were cancelled/)).toBeVisible();
});

it('shows no migration warning before a stop, which does not affect the migration', async () => {
  await setup([MIGRATING_WEB, MAIL], 'moving');
  act(() => session.view.getState().openDialog({ kind: 'bulk_action', action: 'stop', ids: [buildInstance(MAIL).id] }));
  expect(await screen.findByRole('dialog')).not.toHaveTextContent('pending migration');
});

it('offers to plan the remaining migrations again, including that of a reinstalled instance', async () => {
  const reinstalled = { ...WEB, number: 13 };
  const { user } = await setup([reinstalled, MAIL], 'failed', 'stopped');
  expect(await screen.findByText(/web failed to migrate to atlas/)).toHaveTextContent('The instance was reinstalled or recreated before its migration.');
  expect(screen.getByText(/mail failed to migrate to atlas/)).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Plan 2 remaining migrations' }));
  expect(session.simulation.store.getState().moves).toMatchObject(
    [reinstalled, MAIL].map((sketch) => ({ instance: buildInstance(sketch).id, to: fixtureId(2) })),
  );
});

it('shows running and queued migrations with their target host in the instance list', async () => {
  const { user } = await setup([MIGRATING_WEB, MAIL], 'moving');
  await user.click(await screen.findByRole('link', { name: 'Instances' }));
  expect(await screen.findByRole('row', { name: /\bweb\b/ })).toHaveTextContent('migratingto atlas');
  expect(screen.getByRole('row', { name: /\bmail\b/ })).toHaveTextContent('runningqueued for atlas');
});

it('caps progress at 99% until the last instance has been handed over', async () => {
  const transfer = { machine: ATLAS, step: 'copying', percent: 100 } as const;
  await setup(
    [
      { ...WEB, moving: transfer },
      { ...MAIL, moving: transfer },
    ],
    'moving',
  );
  const { pool } = session.pool.getState();
  const plan = listPlanExecutions(pool)[0]?.plan;
  if (!plan) throw new Error('the scene has no plan');
  const steps = plan.steps.map((step) => ({ ...step, moves: step.moves.map((migration) => ({ ...migration, state: 'moving' as const })) }));
  expect(planProgressPercent(pool, { ...plan, steps })).toBe(99);
});

it('shows failback progress with text that matches the progress bar', async () => {
  const recovered = { from: ATLAS, at: new Date().toISOString(), copied_at: new Date(0).toISOString() };
  await setup(
    [
      { ...MIGRATING_WEB, recovered },
      { ...MAIL, recovered },
    ],
    'moving',
  );
  const failback = within(await screen.findByRole('region', { name: 'Needs attention' }));
  expect(await failback.findByRole('progressbar', { name: /0 of 2 migrations complete, 1 in progress: 40\s?% overall$/ })).toHaveAttribute('value', '40');
  expect(await screen.findByText(/^0 of 2 migrations complete, 1 in progress/)).toBeVisible();
});
