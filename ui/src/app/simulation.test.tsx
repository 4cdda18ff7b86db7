// Simulation mode: trying out migrations on the map, then executing or discarding them.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import { initI18n } from '../i18n';
import { fixtureId, buildPool, TINY } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function setup(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const [ATLAS, CASTOR, DIONE] = [fixtureId(2), fixtureId(4), fixtureId(5)] as const;

function instanceNamed(name: string) {
  const instances = [...session.pool.getState().pool.instances.values()].flat();
  const instance = instances.find(({ spec }) => spec.name === name);
  if (!instance) throw new Error(`the scene has no instance named ${name}`);
  return instance;
}

/** Drags the named instance from its current host and drops it on the host `to`. */
async function drag(name: string, to: string) {
  const { id, spec } = instanceNamed(name);
  const from = session.pool.getState().pool.places.get(id) ?? '';
  await act(async () => {
    session.dragController.lift({ id: 'instance', title: name, name_prefix: name, spec, catalogue: null }, 'pointer', { instance: id, from });
    session.dragController.setTarget({ kind: 'machine', id: to });
    await session.dragController.drop();
  });
}

async function startSimulation(user: ReturnType<typeof setup>['user']) {
  await user.click(await screen.findByRole('switch', { name: 'Simulation' }));
}

const findSimulationPanel = () => screen.findByRole('region', { name: 'Simulation' });

it('suspends the simulation for a plan preview and keeps its migrations', async () => {
  const { user } = setup('rack');
  await startSimulation(user);
  await drag('build', DIONE);
  await user.keyboard('{Control>}k{/Control}');
  await user.type(await screen.findByRole('combobox'), 'if atlas fails');
  await user.keyboard('{Enter}');
  await screen.findByRole('heading', { name: 'If atlas fails' });
  // The simulation bar is hidden, so that migrations that are not visible cannot be executed.
  expect(screen.queryByRole('region', { name: /before and after the simulated/ })).toBeNull();
  await user.click(screen.getByRole('button', { name: 'Hide plan' }));
  expect(await screen.findByRole('switch', { name: '1 simulated migration' })).not.toBeChecked();
});

describe('during a simulation', () => {
  it('a drag migrates nothing, but previews the instance on the target and the pool before and after', async () => {
    const { user, platform } = setup('rack');
    await startSimulation(user);
    await drag('build', DIONE);
    expect(await screen.findByRole('button', { name: 'build would be on dione' })).toBeInTheDocument();
    expect(screen.getByRole('button', { name: /^build, / })).toHaveAttribute('data-departing', 'true');
    expect(
      within(await findSimulationPanel())
        .getByText('build')
        .closest('li'),
    ).toHaveTextContent('buildatlasdione');
    const summary = screen.getByRole('region', { name: /before and after the simulated/ });
    expect(summary).toHaveTextContent('1 simulated migration');
    expect(summary).toHaveTextContent('CPU2–71%8–50%');
    expect(platform.commands.some(({ name }) => name === 'instance_migrate')).toBe(false);
    expect(screen.queryByRole('dialog')).toBeNull();
  });

  it('a host without capacity is refused with a reason that accounts for earlier simulated migrations', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await drag('ci', CASTOR);
    expect(await screen.findByText('Not migrated to castor')).toBeVisible();
    expect(screen.getByText('needs 12 GiB, castor has 5 GiB free', { selector: '[role="alert"] p' })).toBeVisible();
    expect(session.simulation.store.getState().moves).toHaveLength(1);
  });

  it('a second drag replaces the first, and a drag back to the current host removes it', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await drag('shop', DIONE);
    expect(session.simulation.store.getState().moves).toMatchObject([{ name: 'shop', to: DIONE }]);
    await drag('shop', ATLAS);
    expect(session.simulation.store.getState().moves).toEqual([]);
  });

  it('a migration can be removed in the list, and Ctrl+Z undoes the last change', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await drag('build', DIONE);
    await user.click(within(await findSimulationPanel()).getByRole('button', { name: 'Keep shop on its current host' }));
    expect(within(await findSimulationPanel()).queryByText('shop')).toBeNull();
    await user.keyboard('{Control>}z{/Control}');
    expect(within(await findSimulationPanel()).getByText('shop')).toBeVisible();
    await user.keyboard('{Control>}z{/Control}');
    expect(within(await findSimulationPanel()).queryByText('build')).toBeNull();
  });

  it('the templates are put away, and dropping one starts nothing', async () => {
    const { user, platform } = setup('rack');
    await startSimulation(user);
    expect(screen.queryByRole('navigation', { name: 'Templates' })).toBeNull();
    await act(async () => {
      session.dragController.lift(TINY, 'keyboard');
      await session.dragController.drop();
    });
    expect(await screen.findByText('Nothing was started')).toBeVisible();
    expect(platform.commands.some(({ name }) => name === 'instance_create')).toBe(false);
  });

  it('a migration can be added from the command palette, which explains a refusal', async () => {
    const { user } = setup('rack');
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'what if');
    await user.keyboard('{Enter}');
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'migrate shop');
    await user.keyboard('{Enter}');
    const dialog = await screen.findByRole('dialog', { name: 'Simulate migration of shop' });
    await user.selectOptions(within(dialog).getByLabelText('Target host'), 'boreas');
    const submit = within(dialog).getByRole('button', { name: 'Simulate' });
    await waitFor(() => expect(submit).toHaveAccessibleDescription('needs 8 GiB, boreas has 3 GiB free'));
    await user.selectOptions(within(dialog).getByLabelText('Target host'), 'castor');
    await user.click(submit);
    expect(await screen.findByRole('button', { name: 'shop would be on castor' })).toBeInTheDocument();
  });

  it('other pages say that the simulation is on, and link back to it', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await user.click(screen.getByRole('link', { name: 'Hosts' }));
    await user.click(screen.getByRole('link', { name: 'Simulation is on' }));
    expect(await findSimulationPanel()).toBeVisible();
  });

  it('the list flags migrations that a change in the pool has made impossible', async () => {
    const { user, platform } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await drag('build', DIONE);
    act(() => platform.updatePool({ removed: [instanceNamed('shop').id] }));
    expect(await within(await findSimulationPanel()).findByText('The instance no longer exists.')).toBeVisible();
    expect(
      within(await findSimulationPanel())
        .getByText('build')
        .closest('li'),
    ).toHaveTextContent('atlasdione');
  });
});

describe('simulated migrations', () => {
  it('are submitted as one plan, ordered so that each target has capacity', async () => {
    const { user, platform } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await drag('mail', ATLAS);
    await user.click(screen.getByRole('button', { name: 'Execute plan' }));
    expect(await screen.findByText('Migrating 2 instances.')).toBeVisible();
    const requests = platform.commands.filter(({ name }) => name === 'migrations_apply');
    const steps = [[{ instance: instanceNamed('shop').id, to: CASTOR }], [{ instance: instanceNamed('mail').id, to: ATLAS }]];
    expect(requests).toEqual([{ name: 'migrations_apply', args: { steps } }]);
    expect(session.simulation.store.getState()).toMatchObject({ on: false, moves: [] });
  });

  it('turn the simulation off once they are submitted', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await user.click(screen.getByRole('button', { name: 'Execute plan' }));
    await waitFor(() => expect(screen.getByRole('switch', { name: 'Simulation' })).not.toBeChecked());
  });

  it('are kept, with an error, if the hosts refuse them', async () => {
    const refuse = ({ name }: { name: string }) =>
      name === 'migrations_apply' ? ({ code: 'link_failed', message: 'failed to join', details: {} } as const) : undefined;
    const { user } = setup('rack', { refuse });
    await startSimulation(user);
    await drag('shop', CASTOR);
    await user.click(screen.getByRole('button', { name: 'Execute plan' }));
    expect(await screen.findByRole('alert')).toBeVisible();
    expect(session.simulation.store.getState().moves).toHaveLength(1);
  });

  it('are kept while the simulation is off and drags are real', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await user.click(screen.getByRole('switch', { name: 'Simulation' }));
    expect(screen.queryByRole('button', { name: 'shop would be on castor' })).toBeNull();
    await drag('build', DIONE);
    expect(await screen.findByRole('dialog', { name: 'Migrate build to another host?' })).toBeVisible();
    await user.keyboard('{Escape}');
    await user.click(screen.getByRole('switch', { name: '1 simulated migration' }));
    expect(await screen.findByRole('button', { name: 'shop would be on castor' })).toBeInTheDocument();
  });

  it('are discarded without confirmation, with an option to undo', async () => {
    const { user } = setup('rack');
    await startSimulation(user);
    await drag('shop', CASTOR);
    await user.click(screen.getByRole('button', { name: 'Discard' }));
    const notice = (await screen.findByText('1 simulated migration discarded. Nothing was migrated.')).closest('[role="status"]');
    expect(screen.getByRole('switch', { name: 'Simulation' })).not.toBeChecked();
    await user.click(within(notice as HTMLElement).getByRole('button', { name: 'Undo' }));
    expect(await screen.findByRole('button', { name: 'shop would be on castor' })).toBeInTheDocument();
  });

  it('cannot be executed without the cluster network, and the list explains why', async () => {
    const { user } = setup('seven');
    await startSimulation(user);
    await drag('cam', ATLAS);
    expect(screen.getByRole('button', { name: 'Execute plan' })).toHaveAccessibleDescription(/^Migration needs the cluster network/);
    expect(within(await findSimulationPanel()).getByText(/^Migration needs the cluster network/)).toBeVisible();
  });
});

it('refuses to drag an instance to a host that shares no cluster network with its own', async () => {
  const peers = [{ machine: fixtureId(70), name: 'other', state: 'up' as const }];
  const hosts = [
    { number: 2, name: 'atlas', gib: 8, clusterPeers: peers },
    { number: 4, name: 'castor', gib: 8, clusterPeers: peers },
    { number: 5, name: 'dione', gib: 64 },
  ];
  setup('two', { pool: buildPool(hosts, [{ number: 11, host: 2, name: 'web', mib: 128 }]) });
  await screen.findByRole('button', { name: /^web, / });
  const { id, spec } = instanceNamed('web');
  act(() => {
    session.dragController.lift({ id: 'instance', title: 'web', name_prefix: 'web', spec, catalogue: null }, 'pointer', { instance: id, from: ATLAS });
    session.dragController.setTarget({ kind: 'machine', id: DIONE });
  });
  expect(await screen.findByRole('heading', { name: 'Why not dione' })).toBeVisible();
  expect(screen.getByText('no cluster network to the source host').closest('li')).toHaveAttribute('data-fit', 'refused');
  expect(session.drag.getState().preview?.best).not.toBe(DIONE);

  act(() => session.dragController.cancel());
  act(() => session.view.getState().openDialog({ kind: 'migrate', id, to: ATLAS }));
  expect(await within(await screen.findByRole('dialog')).findAllByText('The instance is already on that host.')).not.toEqual([]);
});
