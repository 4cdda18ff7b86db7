// Migration plans (drain, rebalance and host failure) and creating instances in bulk.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { GeneratedPlan, PlanValidity } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId, SCENES } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function setup(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  return app;
}

async function chooseFromMenu(user: ReturnType<typeof setup>['user'], menu: string, item: string) {
  await user.click(await screen.findByRole('button', { name: menu }));
  await user.click(screen.getByRole('menuitem', { name: item }));
}

/** Opens a host's maintenance form, and from there the preview of its drain on the map. */
async function previewDrain(user: ReturnType<typeof setup>['user'], host: string) {
  await user.click(await screen.findByRole('button', { name: new RegExp(`^${host}: `) }));
  await user.click(await screen.findByRole('button', { name: 'Enter maintenance…' }));
  await user.click(await screen.findByRole('button', { name: 'Preview on map' }));
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('enables automatic rebalancing and power saving when hosts are in the cluster network', async () => {
  const { user, platform } = setup('services');
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'automation_set');
  await chooseFromMenu(user, 'Rebalance', 'Automatic rebalancing…');
  await user.click(await screen.findByLabelText(/^Rebalance load automatically/));
  expect(lastRequest()).toMatchObject({ args: { change: { balance: true } } });
  await user.click(screen.getByLabelText(/^Suspend unneeded hosts automatically/));
  expect(lastRequest()).toMatchObject({ args: { change: { save_power: true } } });
});

describe('a plan', () => {
  it('is previewed with each migration, the pool before and after, and the reason it cannot be executed', async () => {
    const { user, platform } = setup('seven');
    await previewDrain(user, 'boreas');
    const panel = await screen.findByRole('region', { name: 'Plan' });
    expect(await within(panel).findByText('boreas can be drained with 2 migrations.')).toBeVisible();
    expect(within(panel).getByText('db-1').closest('li')).toHaveTextContent('db-1boreasatlaslive migration, 55 s or more');
    expect(within(panel).getByRole('row', { name: /Hosts powered on/ })).toHaveTextContent('76');
    const execute = within(panel).getByRole('button', { name: 'Execute plan' });
    expect(execute).toHaveAttribute('aria-disabled', 'true');
    expect(execute).toHaveAccessibleDescription(/^Migration needs the cluster network/);
    expect(platform.commands.some(({ name }) => name === 'instance_act')).toBe(false);
  });

  it.each([
    [{ reason: 'too_busy', expected_percent: 101, limit_percent: 100 }, true],
    [{ reason: 'insufficient_memory', needed_mib: 128, free_mib: 0 }, false],
  ] as const)('offers to overcommit CPU only if CPU load alone prevents a drain: %o', async (refusal, isOffered) => {
    const { user, platform } = setup('rack');
    const call = platform.call.bind(platform);
    const stranded = [{ instance: fixtureId(100_001), name: 'shop', nearest: fixtureId(3), refusals: [refusal] }];
    const withStranded = (plan: GeneratedPlan): GeneratedPlan => ({ ...plan, report: { ...plan.report, steps: [], stranded } });
    vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
      const response = await call(name, args);
      return name === 'plan_generate' ? (withStranded(response) as typeof response) : response;
    });
    await previewDrain(user, 'atlas');
    await screen.findByText(isOffered ? /but there is not enough idle CPU/ : /^atlas cannot be drained/);
    const overcommit = screen.queryByRole('button', { name: 'Overcommit CPU' });
    if (overcommit) await user.click(overcommit);
    const request = platform.commands.findLast(({ name }) => name === 'plan_generate');
    expect(request?.args).toEqual({ ask: { ask: 'drain', machine: fixtureId(2), excluded: [], overcommit_cpu: isOffered } });
  });

  it('shows its progress during execution and can be paused', async () => {
    const { user, platform } = setup('draining');
    await screen.findByText('1 of 3 migrations complete');
    await user.click(screen.getByRole('button', { name: 'Pause' }));
    const request = platform.commands.find(({ name }) => name === 'plan_control');
    expect(request?.args).toMatchObject({ action: 'pause' });
  });

  it('includes partly transferred migrations in its progress', async () => {
    const { platform, session } = setup('draining');
    await screen.findByText('1 of 3 migrations complete');
    const [web] = session.pool.getState().pool.instances.get(fixtureId(2)) ?? [];
    if (!web) throw new Error('the scene has no instance on atlas');
    const transfer = { machine: fixtureId(900_003), step: 'copying', percent: 50 } as const;
    // The scene's plan derives each instance ID from the length of the instance's name.
    act(() => platform.updatePool({ instances: [{ machine: fixtureId(2), instance: { ...web, id: fixtureId('web'.length), moving: transfer } }] }));
    await waitFor(() => expect(screen.getByRole('progressbar')).toHaveAttribute('value', '50'));
  });

  it('offers to migrate instances back while the drained host is in maintenance mode', async () => {
    const pool = SCENES['draining']?.();
    if (!pool) throw new Error('unknown scene');
    const [atlas, borea] = ['atlas', 'borea'].map((name) => pool.machines.find((host) => host.name === name));
    const web = pool.instances[0];
    const plan = borea?.plans[0];
    if (!atlas || !borea || !web || !plan) throw new Error('the scene lacks atlas, borea, an instance or a plan');
    const steps = [{ moves: [{ instance: web.instance.id, name: 'web', from: atlas.host?.id ?? '', to: borea.host?.id ?? '', state: 'done' as const }] }];
    const hosts = pool.machines.map((host) => {
      if (host.name === 'atlas') return { ...host, draining: true, host: host.host && { ...host.host, privileged: true } };
      return host.name === 'borea' ? { ...host, plans: [{ ...plan, steps, progress: 'done' as const }] } : host;
    });
    const { user, platform } = setup('draining', { pool: { ...pool, machines: hosts, instances: [{ ...web, machine: borea.id }] } });
    const migrateBack = await screen.findByRole('button', { name: 'Migrate instances back' });
    // There is no Close button, because closing the list would lose the option to migrate back.
    expect(screen.queryByRole('button', { name: 'Close' })).toBeNull();
    expect(migrateBack).toBeVisible();
    expect(screen.getByText(/^atlas has been up for /)).toBeVisible();
    const warning = /^Migrating web back requires a restart/;
    expect(screen.queryByText(warning)).toBeNull();
    const plugged = { ...web.instance, migration_blocker: 'hotplugged_disk' as const };
    act(() => platform.updatePool({ instances: [{ machine: borea.id, instance: plugged }] }));
    expect(await screen.findByText(warning)).toAppearBefore(migrateBack);
    const drained = hosts.filter(({ id }) => id === atlas.id);
    act(() => platform.updatePool({ hosts: drained.map((drainedHost) => ({ ...drainedHost, link: { state: 'connecting' } })) }));
    await waitFor(() => expect(migrateBack).toHaveAttribute('aria-disabled', 'true'));
    act(() => platform.updatePool({ hosts: drained }));
    await waitFor(() => expect(migrateBack).not.toHaveAttribute('aria-disabled', 'true'));
    // A reboot is the most common reason to drain a host.
    await user.click(screen.getByRole('button', { name: 'Reboot atlas…' }));
    await user.click(within(await screen.findByRole('dialog', { name: 'Reboot atlas?' })).getByRole('button', { name: 'Cancel' }));
    await user.click(await screen.findByRole('button', { name: /^atlas: / }));
    expect(await screen.findByText('web was migrated to drain this host.')).toBeVisible();
    expect(screen.getByText(warning)).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'Migrate instances back' }));
    await waitFor(() => {
      const requests = platform.commands.filter(({ name }) => name === 'host_drain_set' || name === 'plan_control');
      expect(requests.map(({ args }) => args)).toEqual([{ machine: borea.id, plan: plan.id, action: 'undo' }]);
    });
  });

  it('is no longer previewed on the map once execution has started', async () => {
    const { user, platform, session } = setup('seven');
    await previewDrain(user, 'boreas');
    await screen.findAllByText(/\d → \d/);
    const executor = session.pool.getState().pool.hosts.get(fixtureId(2));
    const id = session.plans.store.getState().plan?.id;
    if (!executor || id === undefined) throw new Error('the scene lacks atlas, or no plan was generated');
    const plans = [{ id, purpose: 'drain', begun_at: '2026-01-31T14:00:00Z', progress: 'running' as const, steps: [], sleep: [] }];
    act(() => platform.updatePool({ hosts: [{ ...executor, plans }] }));
    await waitFor(() => expect(screen.queryAllByText(/\d → \d/)).toEqual([]));
  });

  it('cannot be reverted twice', async () => {
    const { platform, session } = setup('draining');
    await screen.findByText('1 of 3 migrations complete');
    const borea = [...session.pool.getState().pool.hosts.values()].find(({ name }) => name === 'borea');
    const plan = borea?.plans[0];
    const migration = plan?.steps[0]?.moves[0];
    if (!borea || !plan || !migration) throw new Error('the scene lacks borea or a planned migration');
    await act(() => session.plans.generate({ ask: 'balance' }));
    const panel = await screen.findByRole('region', { name: 'Plan' });
    const id = session.plans.store.getState().plan?.id ?? '';
    const done = { ...plan, id, purpose: 'balance', progress: 'done' as const, steps: [{ moves: [migration] }] };
    act(() => platform.updatePool({ hosts: [{ ...borea, plans: [done] }] }));
    expect(await within(panel).findByRole('button', { name: 'Revert plan' })).toBeVisible();
    const undo = {
      ...done,
      id: fixtureId(5001),
      purpose: 'undo',
      begun_at: '2026-01-31T15:00:00Z',
      steps: [{ moves: [{ ...migration, from: migration.to, to: migration.from }] }],
    };
    act(() => platform.updatePool({ hosts: [{ ...borea, plans: [undo, done] }] }));
    expect(await within(panel).findByRole('heading', { name: 'Migrate back' })).toBeVisible();
    expect(within(panel).getAllByText(/^Done: /)).toHaveLength(1);
    expect(within(panel).getByText('Revert plan')).toBeVisible();
    expect(within(panel).queryByRole('button', { name: 'Revert plan' })).toBeNull();
  });

  it('is labelled as a preview on the map and can be hidden from there', async () => {
    const { user } = setup('seven');
    await chooseFromMenu(user, 'Simulate', 'What if atlas fails?');
    await user.click(await screen.findByRole('button', { name: 'Hide plan' }));
    await waitFor(() => expect(screen.queryByText('Plan preview: nothing has migrated yet')).toBeNull());
  });

  it('marks the instances that would migrate on the map', async () => {
    const { user } = setup('seven');
    await previewDrain(user, 'boreas');
    const block = await screen.findByRole('button', { name: /^db-1, / });
    await waitFor(() => expect(block).toHaveAttribute('data-departing', 'true'));
    await user.click(await screen.findByRole('button', { name: 'Close' }));
    await waitFor(() => expect(block).toHaveAttribute('data-departing', 'false'));
  });

  it('replaces the drag hint on an empty target host', async () => {
    const scene = SCENES['tight_capacity']?.();
    if (!scene) throw new Error('unknown scene');
    const instances = scene.instances.map((placed) => ({
      ...placed,
      instance: { ...placed.instance, spec: { ...placed.instance.spec, memory_mib: 512 } },
    }));
    const { user } = setup('tight_capacity', { pool: { ...scene, instances } });
    expect(await screen.findByText('Drag Tiny Linux here')).toBeInTheDocument();
    await previewDrain(user, 'atlas');
    await screen.findByText('atlas can be drained with 1 migration.');
    expect(screen.queryByText('Drag Tiny Linux here')).toBeNull();
  });

  it('is marked as out of date when the pool changes and can be recalculated', async () => {
    let validity: PlanValidity = { standing: 'holds' };
    const { user, platform } = setup('seven', { planValidity: () => validity });
    await previewDrain(user, 'boreas');
    await screen.findByText('boreas can be drained with 2 migrations.');
    validity = {
      standing: 'changed',
      change: { changed: 'instance_elsewhere', instance: fixtureId(100_007), name: 'db-1', is: 'castor' },
    };
    platform.updatePool({ removed: [fixtureId(100_013)] });
    const notice = await screen.findByText('The pool has changed, so this plan is out of date.');
    expect(notice.parentElement).toHaveTextContent('db-1 is now on castor.');
    await user.click(screen.getByRole('button', { name: 'Recalculate' }));
    await waitFor(() => expect(screen.queryByText('The pool has changed, so this plan is out of date.')).toBeNull());
  });

  it('shows only the current state if it changes nothing', async () => {
    const { user } = setup('two');
    await chooseFromMenu(user, 'Rebalance', 'Save power');
    const panel = await screen.findByRole('region', { name: 'Plan' });
    expect(await within(panel).findByText('No host can be suspended now.')).toBeVisible();
    expect(within(panel).getByRole('heading', { name: 'Current state' })).toBeVisible();
    expect(within(panel).getByRole('row', { name: /Hosts powered on/ })).toHaveTextContent(/^Hosts powered on2$/);
    expect(within(panel).getByText(/^Now: /)).toBeVisible();
  });

  it('can be requested from the command palette', async () => {
    const { user } = setup('seven');
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'drain atlas');
    await user.keyboard('{Enter}');
    const form = await screen.findByRole('dialog', { name: 'Enter maintenance on atlas' });
    expect(await within(form).findByText(/^atlas can/)).toBeVisible();
  });

  it('can be requested for a hypothetical change with the capacity simulation form', async () => {
    const { user, platform } = setup('seven');
    await chooseFromMenu(user, 'Simulate', 'Simulate capacity…');
    const dialog = await screen.findByRole('dialog');
    const submit = within(dialog).getByRole('button', { name: 'Run simulation' });
    expect(submit).toHaveAccessibleDescription('Change at least one setting.');
    await user.selectOptions(within(dialog).getByLabelText('Removed host'), 'atlas');
    await user.click(submit);
    await waitFor(() =>
      expect(platform.commands.find(({ name }) => name === 'plan_generate')).toMatchObject({
        args: { ask: { ask: 'what_if', edits: [{ edit: 'remove_machine', machine: fixtureId(2) }] } },
      }),
    );
  });
});

describe('a host failure', () => {
  it('needs attention if the pool lacks capacity for it, with a link to the affected instances', async () => {
    const { user } = setup('tight_capacity');
    await screen.findByText('No capacity for 1 instance if atlas fails');
    await user.click(screen.getByRole('button', { name: 'Simulate failure' }));
    const panel = await screen.findByRole('region', { name: 'Plan' });
    expect(await within(panel).findByText('Without atlas, there is no capacity for 1 instance.')).toBeVisible();
    expect(within(panel).getByText('needs 48 GiB, this computer has 22.7 GiB free')).toBeVisible();
    expect(screen.getByRole('button', { name: /^files, / })).toHaveAttribute('data-stranded', 'true');
  });

  it('recovers only instances that have a replica, on the host of that replica', async () => {
    const { session } = setup('replicated');
    await screen.findByRole('button', { name: /^shop, / });
    const { pool } = session.pool.getState();
    const borea = [...pool.hosts.values()].find(({ name }) => name === 'borea');
    if (!borea) throw new Error('the scene has no host named borea');
    await act(() => session.plans.generate({ ask: 'failure', machine: borea.id }));
    const panel = await screen.findByRole('region', { name: 'Plan' });
    expect(await within(panel).findByText('1 instance needs manual failover to its replica')).toBeVisible();
    expect(within(panel).getByText(/^shop, on /)).toBeVisible();
    expect(within(panel).queryByText('restarts on the target host')).toBeNull();
  });

  it('offers to recreate diskless instances on another host once it has happened', async () => {
    const { user, platform, session } = setup('replicated');
    await screen.findByRole('button', { name: /^shop, / });
    const { pool } = session.pool.getState();
    const atlas = [...pool.hosts.values()].find(({ name }) => name === 'atlas');
    const files = atlas && pool.instances.get(atlas.id)?.find(({ spec }) => spec.name === 'files');
    if (!files) throw new Error('the scene has no instance named files on atlas');
    act(() => platform.updatePool({ instances: [{ machine: atlas.id, instance: { ...files, spec: { ...files.spec, disks: [] } } }] }));
    await act(() => session.plans.generate({ ask: 'failure', machine: atlas.id }));
    const panel = await screen.findByRole('region', { name: 'Plan' });
    expect(within(panel).getByText('Recover instances of atlas')).toBeVisible();
    await user.click(await within(panel).findByRole('button', { name: 'Recreate on another host' }));
    await waitFor(() =>
      expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({ args: { machine: null, request: { spec: { name: 'files' } } } }),
    );
  });
});

describe('the “New instance” form', () => {
  it('updates its placement preview as the pool changes', async () => {
    const { user, platform, session } = setup('two');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    const atlas = await within(dialog).findByRole('radio', { name: /^atlas/ });
    expect(atlas).not.toHaveAccessibleName(/has 0 MiB free/);
    const host = [...session.pool.getState().pool.hosts.values()].find(({ name }) => name === 'atlas');
    const usage = host?.usage;
    if (!host || !usage) throw new Error('the scene has no usage data for atlas');
    act(() => platform.updatePool({ hosts: [{ ...host, usage: { ...usage, memory_free_mib: 0 } }] }));
    await waitFor(() => expect(atlas).toHaveAccessibleName(/atlas has 0 MiB free/));
  });
});

describe('bulk creation', () => {
  it('previews the placement and creates the instances in one request', async () => {
    const { user, platform } = setup('two');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    const count = within(dialog).getByLabelText('Count');
    await user.clear(count);
    await user.type(count, '2');
    await user.click(within(dialog).getByLabelText(/on a separate host/));
    expect(await within(dialog).findByText('1 on atlas')).toBeVisible();
    await user.click(within(dialog).getByRole('button', { name: 'Start 2' }));
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    expect(platform.commands.find(({ name }) => name === 'batch_create')).toMatchObject({ args: { batch: { apart: true } } });
  });

  it('numbers the instances with zero padding and offers to show them in the list', async () => {
    const { user, platform } = setup('two');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    await user.type(within(dialog).getByLabelText('Name'), 'Übung');
    const count = within(dialog).getByLabelText('Count');
    await user.clear(count);
    await user.type(count, '30');
    expect(within(dialog).getByText('The instances will be named uebung-01 to uebung-30.')).toBeVisible();
    await user.click(await within(dialog).findByRole('button', { name: 'Start 30' }));
    await user.click(await screen.findByRole('button', { name: 'Show list' }));
    expect(await screen.findByRole('row', { name: /uebung-30/ })).toBeVisible();
    const request = platform.commands.find((command) => command.name === 'batch_create');
    expect(request?.args.batch.names).toHaveLength(30);
  });

  it('shows progress on its button and does not close a dialog opened in the meantime', async () => {
    const { user, platform } = setup('two');
    let finishBatch = (): void => undefined;
    const call = platform.call.bind(platform);
    vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
      if (name === 'batch_create') await new Promise<void>((resolve) => (finishBatch = resolve));
      return call(name, args);
    });
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = within(await screen.findByRole('dialog'));
    await user.clear(dialog.getByLabelText('Count'));
    await user.type(dialog.getByLabelText('Count'), '3');
    await waitFor(() => expect(dialog.getByRole('button', { name: 'Start 3' })).not.toHaveAttribute('aria-disabled', 'true'));
    await user.click(dialog.getByRole('button', { name: 'Start 3' }));
    expect(dialog.getByRole('button', { name: '0 of 3 started' })).not.toHaveAccessibleDescription(/capacity/);

    act(() => session.view.getState().openDialog({ kind: 'add_image', source: '' }));
    finishBatch();
    await screen.findByText('3 instances were created.');
    expect(session.view.getState().dialog).toEqual({ kind: 'add_image', source: '' });
  });

  it('takes names from a pasted list and shows which ones it had to change', async () => {
    const { user, platform } = setup('two');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    await user.click(within(dialog).getByRole('button', { name: 'Create from a list of names…' }));
    expect(within(dialog).getByRole('button', { name: 'Start 0' })).toHaveAccessibleDescription('Enter the names first.');
    await user.click(within(dialog).getByLabelText('Names'));
    await user.paste('ada\nRené\nada');
    expect(within(dialog).getByText('René → rene')).toBeVisible();
    expect(within(dialog).getByText('ada is listed more than once → ada-2')).toBeVisible();
    await user.click(await within(dialog).findByRole('button', { name: 'Start 3' }));
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    expect(platform.commands.find(({ name }) => name === 'batch_create')).toMatchObject({
      args: { batch: { names: ['ada', 'rene', 'ada-2'], notes: ['', 'René', 'ada'] } },
    });
  });

  it('needs one host per instance for anti-affinity and shows how many have capacity', async () => {
    const { user } = setup('two');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    const count = within(dialog).getByLabelText('Count');
    await user.clear(count);
    await user.type(count, '3');
    await user.click(within(dialog).getByLabelText(/on a separate host/));
    expect(await within(dialog).findByText('Anti-affinity for 3 instances needs 3 hosts, but only 2 have capacity.')).toBeVisible();
    expect(within(dialog).getByRole('button', { name: 'Start 3' })).toHaveAttribute('aria-disabled', 'true');
  });
});
