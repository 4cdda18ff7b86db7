import { act, screen, waitFor, within } from '@testing-library/react';
import userEvent from '@testing-library/user-event';
import { afterEach, describe, expect, it } from 'vitest';

import { FIRST_POOL } from '../domain/pools';
import { ScriptedPools } from '../platform/testing/pools';
import { SCENES } from '../platform/testing/scenes';
import { previewPlacement, ScriptedPlatform, type Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { mountPools } from './poolSwitch';

const GIB = 1024;
let session: Session;

const scene = (name: string) => SCENES[name]?.() ?? expect.fail(name);

/** Opens the scene `one_running` as the first pool. With `hasLab`, the pool Lab has the large host atlas. */
async function open(hasLab: boolean, script: Partial<Script> = {}) {
  const pools = new ScriptedPools({
    createPlatform: (pool, membership) => new ScriptedPlatform({ ...script, pool, pools: membership }),
    place: previewPlacement,
  });
  const first = pools.add(null, scene('one_running'));
  const two = scene('two');
  const lab = hasLab ? pools.add('Lab', { ...two, machines: two.machines.slice(1) }) : undefined;
  const mount = async () => {
    document.body.innerHTML = '<div id="root"></div>';
    session = await act(() => mountPools(first, (next) => (session = next)));
    await waitFor(() => expect(session.pools.store.getState().pools).not.toEqual([]));
  };
  await mount();
  return { first, lab, mount, user: userEvent.setup() };
}

const shownHosts = () => [...session.pool.getState().pool.hosts.values()].map(({ address }) => address.kind);
const goToSettings = () => act(() => session.view.getState().navigate({ page: 'settings' }));
const firstInstance = () => scene('one_running').instances[0] ?? expect.fail();

afterEach(() => {
  act(() => session.dispose());
  document.body.replaceChildren();
  sessionStorage.clear();
  history.replaceState(null, '', '#/pool');
});

describe('several pools', () => {
  it('has no switcher until a second pool is created, which then asks for a host', async () => {
    const { user } = await open(false);
    expect(screen.queryByRole('button', { name: /^Switch pool/ })).toBeNull();
    goToSettings();
    await user.click(await screen.findByRole('button', { name: 'Create pool' }));
    await user.type(await screen.findByLabelText('Name'), 'Branch{Enter}');
    expect(await screen.findByRole('button', { name: 'Switch pool, now Branch' })).toBeVisible();
    expect(await screen.findByRole('button', { name: 'Add first host' })).toBeVisible();
  });

  it('shows nothing of the previous pool after a switch, and stays there after a reload', async () => {
    const { user, mount } = await open(true);
    await user.click(screen.getByRole('button', { name: 'Switch pool, now Main pool' }));
    await user.click(screen.getByRole('menuitem', { name: /^Lab/ }));
    await screen.findByRole('button', { name: 'Switch pool, now Lab' });
    expect([shownHosts(), session.pool.getState().pool.places.size]).toEqual([['ssh'], 0]);
    act(() => session.dispose());
    await mount();
    expect(shownHosts()).toEqual(['ssh']);
  });

  it('says so if the pool from before a reload cannot be opened, and stays in the first pool', async () => {
    sessionStorage.setItem('millpond.shown-pool', 'forgotten');
    history.replaceState(null, '', '#/instances');
    await open(true);
    expect(await screen.findByText(/^The pool that was shown before/)).toBeVisible();
    expect([shownHosts(), location.hash, sessionStorage.getItem('millpond.shown-pool')]).toEqual([['local'], '#/pool', FIRST_POOL]);
  });

  it('adds up the capacity, and returns to the first pool when the shown one is forgotten', async () => {
    const { user, lab } = await open(true);
    act(() => session.pools.switchTo(lab?.pools?.current ?? ''));
    await screen.findByRole('button', { name: 'Switch pool, now Lab' });
    goToSettings();
    expect(await screen.findByRole('row', { name: /All pools/ })).toHaveTextContent('2 of 2');
    await user.click(screen.getByRole('button', { name: 'Actions for Lab' }));
    await user.click(screen.getByRole('menuitem', { name: 'Forget pool…' }));
    await user.click(await screen.findByRole('button', { name: 'Forget pool' }));
    await waitFor(() => expect(shownHosts()).toEqual(['local']));
    expect(screen.queryByRole('button', { name: /^Switch pool/ })).toBeNull();
  });

  it('leads from a form that fits nowhere to the pool that has room', async () => {
    const { user, lab } = await open(true);
    const spec = { ...firstInstance().instance.spec, name: '', memory_mib: 48 * GIB };
    act(() =>
      session.view.getState().openDialog({ kind: 'new_instance', template: { id: 'large', title: 'Large', name_prefix: 'large', spec, catalogue: null } }),
    );
    await user.click(await screen.findByRole('button', { name: 'Continue in Lab' }));
    await waitFor(() => expect(session.platform).toBe(lab));
    expect(session.view.getState().dialog).toMatchObject({ kind: 'new_instance', template: { spec: { memory_mib: 48 * GIB } } });
  });

  it('names the pool that has room after a host has refused', async () => {
    const full = { code: 'insufficient_memory', message: 'full', details: { needed_mib: 128, free_mib: 0 } } as const;
    await open(true, { refuse: ({ name }) => (name === 'instance_create' ? full : undefined) });
    await act(() => session.instances.create({ name_prefix: 'tiny', spec: firstInstance().instance.spec }, null));
    expect(await screen.findByRole('button', { name: 'Continue in Lab' })).toBeVisible();
  });

  it('moves an instance to the best host of the other pool', async () => {
    const { user, first, lab } = await open(true);
    const { machine, instance } = firstInstance();
    act(() => session.view.getState().openDialog({ kind: 'pool_move', id: instance.id }));
    const dialog = within(await screen.findByRole('dialog'));
    await dialog.findByRole('option', { name: 'atlas' });
    await user.type(dialog.getByLabelText(/^Address/), ' 192.0.2.7 {Enter}');
    const target = { pool: lab?.pools?.current, host: scene('two').machines[1]?.id, address: '192.0.2.7' };
    expect(first.commands).toContainEqual({ name: 'pool_move_start', args: { machine, instance: instance.id, target } });
  });
});
