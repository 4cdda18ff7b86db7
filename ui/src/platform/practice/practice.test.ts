// Tests the practice platform against the real simulator.

import { afterEach, describe, expect, it, vi } from 'vitest';

import { applyDelta, poolFromSnapshot } from '../../domain/pool';
import { DAY_S } from '../../domain/simulatedTime';
import { DEFAULT_SETTINGS } from '../../session/settings';
import { toInstanceRequest } from '../../session/view';
import { createTestPractice } from '../../testing/openPractice';
import { SMALL_POOL } from '../../testing/practiceSetups';
import { loadSettings, storeSettings } from './storedSettings';

const START_S = SMALL_POOL.start_s;

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
  localStorage.clear();
});

async function openPool() {
  const platform = await createTestPractice(SMALL_POOL);
  const { practice } = platform;
  const snapshot = () => practice.store.getState().snapshot;
  const hostId = (name: string) => snapshot().hosts.find(({ config }) => config.name === name)?.id ?? '';
  const instance = (name: string) => snapshot().instances.find((candidate) => candidate.name === name);
  const requestFor = async (id: string) => {
    const template = (await platform.call('templates_list', {})).find((candidate) => candidate.id === id);
    if (!template) throw new Error(`no template ${id}`);
    return toInstanceRequest(template);
  };
  const executions = async () => (await platform.call('pool_get', {})).machines.flatMap(({ plans }) => plans);
  return { platform, practice, snapshot, hostId, instance, requestFor, executions };
}

describe('commands', () => {
  it('previews and refuses a placement with the same numbers', async () => {
    const { platform, practice, hostId, requestFor } = await openPool();
    const request = await requestFor('huge');
    const { best, verdicts } = await platform.call('placement_preview', { request });
    const atlas = (await platform.call('pool_get', {})).machines[0];
    const refusal = { reason: 'insufficient_memory', needed_mib: 8192, free_mib: atlas?.usage?.memory_free_mib };
    expect(best).toBeNull();
    expect(verdicts.find(({ machine }) => machine === hostId('atlas'))?.refusals).toEqual([refusal]);
    await expect(platform.call('instance_create', { id: '', machine: hostId('atlas'), request })).rejects.toThrow(/needs 8 GiB, atlas has \d GiB free/);
    expect(practice.store.getState().lastRefusal).toMatchObject({ code: 'does_not_fit', refusals: [{ host: 'atlas', refusal }] });
  });

  it('drains a host by the planner’s plan, reports the progress and reverts it', async () => {
    const { platform, practice, hostId, instance, executions } = await openPool();
    const plan = await platform.call('plan_generate', { ask: { ask: 'drain', machine: hostId('borea') } });
    await platform.call('maintenance_enter', { host: hostId('borea'), plan: plan.id });
    expect(await executions()).toMatchObject([{ id: plan.id, progress: 'running' }]);
    practice.advanceTo(START_S + 120);
    expect(await executions()).toMatchObject([{ progress: 'done' }]);
    expect(instance('app')?.host).not.toBe('borea');

    await platform.call('maintenance_exit', { host: hostId('borea') });
    await platform.call('plan_control', { machine: '', plan: plan.id, action: 'undo' });
    practice.advanceTo(START_S + 240);
    expect(instance('app')?.host).toBe('borea');
    practice.rewindTo(START_S);
    expect(await executions()).toEqual([]);
  });

  it('refuses a plan that a later change has invalidated', async () => {
    const { platform, practice, hostId, snapshot } = await openPool();
    const plan = await platform.call('plan_generate', { ask: { ask: 'drain', machine: hostId('borea') } });
    practice.apply({ kind: 'delete_instance', instance: 'app' });
    await expect(platform.call('maintenance_enter', { host: hostId('borea'), plan: plan.id })).rejects.toThrow();
    expect(snapshot().hosts.some(({ draining }) => draining)).toBe(false);
  });

  it('refuses what a lesson forbids, and what is not modelled', async () => {
    const { platform, practice, instance } = await openPool();
    const target = { machine: '', instance: instance('db')?.id ?? '' };
    practice.restrict({ allowedActions: ['stop_instance'] });
    await expect(platform.call('instance_act', { ...target, action: 'delete' })).rejects.toThrow('This lesson does not allow it.');
    await expect(platform.call('instance_act', { ...target, action: 'restart' })).rejects.toMatchObject({ error: { code: 'no_such_endpoint' } });
    await platform.call('instance_act', { ...target, action: 'stop' });
    expect(instance('db')?.state).toBe('stopped');
  });

  it('carries on with a batch after a step has failed', async () => {
    const { platform, instance } = await openPool();
    const steps = await platform.call('instances_act', { batch: '', action: 'stop', instances: ['gone', instance('db')?.id ?? ''] });
    expect(steps.map(({ state }) => state)).toEqual(['failed', 'succeeded']);
    expect(instance('db')?.state).toBe('stopped');
  });

  it('enables replication in a batch', async () => {
    const { platform, instance } = await openPool();
    const { machines, instances } = await platform.call('pool_get', {});
    const id = instance('db')?.id ?? '';
    const source = instances.find((placed) => placed.instance.id === id)?.machine;
    const to = machines.find((host) => host.id !== source)?.id ?? '';

    const steps = await platform.call('instances_replicate', { batch: '', targets: [{ instance: id, to, every_minutes: 60, failover: false }] });
    expect(steps).toEqual([{ state: 'succeeded', error: null }]);
    const after = await platform.call('pool_get', {});
    expect(after.instances.find((placed) => placed.instance.id === id)?.instance.copy).toMatchObject({ every_minutes: 60 });
  });
});

describe('the pool feed', () => {
  it('sends deltas that add up to the pool', async () => {
    const { platform, practice } = await openPool();
    let pool = poolFromSnapshot(await platform.call('pool_get', {}));
    platform.subscribe({
      onDisconnect: () => undefined,
      onEvent: (event) => {
        const result = event.kind === 'pool' ? applyDelta(pool, event.change) : undefined;
        if (result?.kind === 'applied') pool = result.pool;
      },
    });
    practice.apply({ kind: 'power_off_host', host: 'atlas' }, { kind: 'delete_instance', instance: 'app' });
    practice.advanceTo(START_S + 300);
    const expected = poolFromSnapshot(await platform.call('pool_get', {}));
    expect(pool.hosts).toEqual(expected.hosts);
    expect(pool.places).toEqual(expected.places);
  });

  it('collects the same history in steps as in one replay, also after the samples are thinned', async () => {
    const { practice } = await openPool();
    practice.apply({ kind: 'set_traffic', group: 'web', threads: 2 });
    for (let time = START_S; time < START_S + 1.2 * DAY_S; time += 7777) practice.advanceTo(time);
    const { events, samples, snapshot } = practice.store.getState();
    expect(events.length).toBeGreaterThan(0);
    practice.replay(practice.recording());
    expect(practice.store.getState()).toMatchObject({ events, samples, snapshot });
  });
});

describe('the clock', () => {
  it('runs at its speed and stops at the lesson’s end', async () => {
    const { platform, practice, snapshot } = await openPool();
    vi.useFakeTimers();
    practice.restrict({ untilS: START_S + 100 });
    practice.setSpeed(60);
    practice.run();
    vi.advanceTimersByTime(1000);
    expect(new Date(platform.clock?.now() ?? 0).toTimeString()).toMatch(/^10:01:00/);
    vi.advanceTimersByTime(5000);
    expect([snapshot().now_s, practice.store.getState().isRunning]).toEqual([START_S + 100, false]);
  });

  it('stands still while the pool is locked', async () => {
    const { practice, snapshot } = await openPool();
    practice.run();
    practice.restrict({ lockedReason: 'Predict first.' });
    practice.advanceTo(START_S + 60);
    expect([snapshot().now_s, practice.store.getState().isRunning]).toEqual([START_S, false]);
  });
});

describe('stored settings', () => {
  it('keep valid values and ignore the rest', () => {
    storeSettings({ ...DEFAULT_SETTINGS, theme: 'dark', placement: 'nonsense' as 'pack' });
    expect(loadSettings()).toEqual({ ...DEFAULT_SETTINGS, theme: 'dark' });
  });

  it('work without storage', () => {
    const deny = () => {
      throw new DOMException('denied', 'SecurityError');
    };
    vi.spyOn(Storage.prototype, 'getItem').mockImplementation(deny);
    vi.spyOn(Storage.prototype, 'setItem').mockImplementation(deny);
    storeSettings({ ...DEFAULT_SETTINGS, theme: 'dark' });
    expect(loadSettings()).toEqual(DEFAULT_SETTINGS);
  });
});
