// Tests the practice pool's controls against the real simulator.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import userEvent from '@testing-library/user-event';
import { describe, expect, it, onTestFinished, vi } from 'vitest';

import * as engineModule from '../platform/practice/engine';
import { SCENES } from '../platform/testing/scenes';
import { ScriptedPlatform } from '../platform/testing/scripted';
import { openPractice } from '../testing/openPractice';
import { SMALL_POOL } from '../testing/practiceSetups';
import { mountApp } from './mountApp';

const START_S = SMALL_POOL.start_s;
const button = (name: string | RegExp) => screen.getByRole('button', { name });
const controls = () => within(screen.getByLabelText('Simulation controls'));

describe('the practice pool', () => {
  it('explains a failover with its figures, and rewinds it', async () => {
    const { practice, user } = await openPractice(SMALL_POOL);
    act(() => practice.advanceTo(START_S + 120));
    await user.click(button('Faults'));
    await user.click(button(/Power off.*atlas/));
    expect(screen.queryByRole('dialog')).toBeNull();
    expect(practice.store.getState().speed).toBe(1);
    await user.click(button('Skip ahead'));
    await user.click(screen.getByRole('menuitem', { name: 'Skip 1 min' }));
    await user.click(button('Events'));
    expect(screen.getByRole('region', { name: 'Events' })).toHaveTextContent(/db failed over from atlas to borea after \d+ s\. Lost writes: 2 min/);
    expect(screen.getByRole('timer')).toHaveTextContent('10:03:00');

    fireEvent.change(screen.getByRole('slider'), { target: { value: START_S + 60 } });
    expect(screen.getByRole('timer')).toHaveTextContent('10:01:00');
    expect(screen.getByRole('region', { name: 'Events' })).not.toHaveTextContent('failed over');
  });

  it('shows ages in simulated time', async () => {
    const { practice, session } = await openPractice(SMALL_POOL);
    act(() => session.view.getState().navigate({ page: 'instance', id: practice.store.getState().snapshot.instances[0]?.id ?? '' }));
    act(() => practice.advanceTo(START_S + 180));
    expect(await screen.findByText(/3 minutes ago/)).toBeInTheDocument();
  });

  it('keeps a refused form open with the reason, and undoes an accepted one', async () => {
    const { practice, user } = await openPractice(SMALL_POOL);
    const hostCount = () => practice.store.getState().snapshot.hosts.length;
    await user.click(button('Add host'));
    await user.clear(screen.getByLabelText('Name'));
    await user.keyboard('atlas{Enter}');
    expect(within(screen.getByRole('dialog')).getByRole('alert')).toHaveTextContent('The name atlas is already in use.');
    await user.keyboard('-2{Enter}');
    expect(hostCount()).toBe(4);
    await user.click(controls().getByRole('button', { name: 'Undo' }));
    expect(hostCount()).toBe(3);
  });

  it('reports a refused drop to the lesson', async () => {
    const { practice, user } = await openPractice(SMALL_POOL);
    button('huge').focus();
    await user.keyboard('{Enter}');
    await user.keyboard('{Enter}');
    await waitFor(() =>
      expect(practice.store.getState().lastRefusal).toMatchObject({ instance: 'huge', refusals: SMALL_POOL.hosts.map(({ name }) => ({ host: name })) }),
    );
  });

  it('disables what a lesson forbids, with the reason', async () => {
    const { practice, user } = await openPractice(SMALL_POOL);
    act(() => practice.restrict({ allowedActions: ['partition'] }));
    expect(button('New instance')).toHaveAccessibleDescription('This lesson does not allow it.');
    await user.click(button('Faults'));
    expect(button(/Power off.*atlas/)).toHaveAttribute('aria-disabled', 'true');
    expect(button(/Isolate.*atlas/)).toHaveAttribute('aria-disabled', 'false');
  });

  it('opens a recording, and keeps the run if the file is something else', async () => {
    const { practice, user } = await openPractice(SMALL_POOL);
    const upload = (text: string) =>
      user.upload(screen.getByLabelText('Open recording…'), Object.assign(new File([text], 'run.json'), { text: () => Promise.resolve(text) }));
    await upload(JSON.stringify({ ...practice.recording(), until_s: START_S + 600 }));
    await waitFor(() => expect(screen.getByRole('timer')).toHaveTextContent('10:10:00'));
    await upload('{"format": 1}');
    expect(await screen.findByText(/not a recording of the practice pool/)).toBeInTheDocument();
    expect(screen.getByRole('timer')).toHaveTextContent('10:10:00');
  });
});

describe('“Practice” in the app', () => {
  async function openApp() {
    const root = Object.assign(document.createElement('div'), { id: 'root' });
    document.body.append(root);
    const platform = new ScriptedPlatform({ pool: SCENES['one']?.() ?? { version: 1, machines: [], instances: [] } });
    const session = await act(() => mountApp(platform));
    onTestFinished(() => {
      act(session.dispose);
      root.remove();
    });
    return { platform, session };
  }

  async function clickPractice() {
    const opened = await openApp();
    await userEvent.click(button('Practice'));
    return opened;
  }

  it('stays in the practice pool across a reload', async () => {
    const { session } = await clickPractice();
    await screen.findByText('Practice pool: simulated');
    act(session.dispose);
    await openApp();
    expect(screen.queryByRole('button', { name: 'Practice' })).toBeNull();
    expect(await screen.findByText('Practice pool: simulated')).toBeInTheDocument();
  });

  it('keeps a dropped file from the hidden real pool', async () => {
    const { platform, session } = await clickPractice();
    await screen.findByText('Practice pool: simulated');
    act(() => platform.emit({ kind: 'file_dropped', path: '/home/ada/disk.qcow2', x: 0, y: 0 }));
    expect(session.view.getState().dialog).toBeUndefined();
  });

  it('opens the practice pool and leads back', async () => {
    await clickPractice();
    expect(await screen.findByText('Practice pool: simulated')).toBeInTheDocument();
    await userEvent.click(button('Leave practice'));
    expect(await screen.findByRole('button', { name: 'Practice' })).toBeInTheDocument();
    expect(screen.queryByText('Practice pool: simulated')).toBeNull();
  });

  it('says how to build the simulator if it is missing', async () => {
    vi.spyOn(engineModule, 'loadEngine').mockResolvedValueOnce(undefined);
    await clickPractice();
    expect(await screen.findByText(/make practice/)).toBeInTheDocument();
  });
});
