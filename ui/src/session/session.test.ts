import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { PoolDelta } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId, buildHost, SCENES, TINY } from '../platform/testing/scenes';
import { TEST_SETTINGS, ScriptedPlatform } from '../platform/testing/scripted';
import { startSession, type Session } from '.';
import { PREVIEW_REFRESH_MS } from './dragController';
import { purgeFromRecycleBin, restoreFromRecycleBin } from './recycleBin';
import { createPoolFeed } from './pool';

function buildScene(name: string) {
  const build = SCENES[name];
  if (!build) throw new Error(`unknown scene: ${name}`);
  return build();
}

function emptyDelta(from: number, to: number): PoolDelta {
  return { from, to, machines: [], removed_machines: [], instances: [], removed_instances: [] };
}

describe('pool feed', () => {
  it('publishes the deltas of one frame together', async () => {
    const flushes: (() => void)[] = [];
    const feed = createPoolFeed(new ScriptedPlatform({ pool: buildScene('seven') }), (flush) => flushes.push(flush));
    await feed.reload();
    const listener = vi.fn();
    feed.store.subscribe(listener);
    for (const cpu of [1, 2, 3]) {
      feed.handleDelta({
        ...emptyDelta(cpu, cpu + 1),
        machines: [buildHost({ number: 3, name: 'boreas', gib: 31, cpu })],
      });
    }
    expect(listener).not.toHaveBeenCalled();
    flushes.forEach((flush) => flush());
    expect(listener).toHaveBeenCalledTimes(1);
    expect(feed.store.getState().pool.hosts.get(fixtureId(3))?.usage?.cpu_percent).toBe(3);
  });

  it('reloads the pool after a missed delta', async () => {
    const platform = new ScriptedPlatform({ pool: buildScene('seven') });
    const feed = createPoolFeed(platform, (flush) => flush());
    await feed.reload();
    feed.handleDelta(emptyDelta(7, 8));
    await vi.waitFor(() => expect(platform.commands.filter(({ name }) => name === 'pool_get')).toHaveLength(2));
  });

  it('applies deltas that arrive during a reload', async () => {
    const feed = createPoolFeed(new ScriptedPlatform({ pool: buildScene('seven') }), (flush) => flush());
    const reloading = feed.reload();
    feed.handleDelta({ ...emptyDelta(1, 2), removed_machines: [fixtureId(3)] });
    await reloading;
    expect(feed.store.getState().pool.hosts.has(fixtureId(3))).toBe(false);
  });

  it('keeps the last state but is no longer live after a disconnect', async () => {
    const feed = createPoolFeed(new ScriptedPlatform({ pool: buildScene('seven') }), (flush) => flush());
    await feed.reload();
    feed.handleDisconnect();
    expect(feed.store.getState()).toMatchObject({ live: false, read: true });
    expect(feed.store.getState().pool.order).toHaveLength(7);
  });
});

describe('session', () => {
  let platform: ScriptedPlatform;
  let session: Session;

  beforeEach(async () => {
    vi.useFakeTimers();
    await initI18n('en');
    platform = new ScriptedPlatform({ pool: buildScene('seven') });
    session = startSession(platform, TEST_SETTINGS);
    await vi.advanceTimersByTimeAsync(50);
  });
  afterEach(() => {
    session.dispose();
    vi.useRealTimers();
  });

  const commandsNamed = (name: string) => platform.commands.filter((command) => command.name === name);
  const instanceOnHost = (hostNumber: number, index = 0) => {
    const found = session.pool.getState().pool.instances.get(fixtureId(hostNumber))?.[index];
    if (!found) throw new Error('the scene has no such instance');
    return found;
  };

  it('previews once, then creates the instance and stays on the map when a template is dropped on a host', async () => {
    session.dragController.lift(TINY, 'pointer');
    session.dragController.setTarget({ kind: 'machine', id: fixtureId(3) });
    session.dragController.setTarget({ kind: 'machine', id: fixtureId(2) });
    expect(await session.dragController.drop()).toEqual({ kind: 'started', host: fixtureId(2) });
    expect(commandsNamed('placement_preview')).toHaveLength(1);
    const [create] = commandsNamed('instance_create');
    expect(create).toMatchObject({ args: { machine: fixtureId(2), request: { spec: { image: 'tiny-linux', memory_mib: 128 } } } });
    expect(session.view.getState().route.page).toBe('pool');
  });

  it('reports needed and free memory and creates nothing when the target host is too small', async () => {
    session.dragController.lift({ ...TINY, spec: { ...TINY.spec, memory_mib: 8192 } }, 'pointer');
    session.dragController.setTarget({ kind: 'machine', id: fixtureId(4) });
    expect(await session.dragController.drop()).toEqual({ kind: 'refused' });
    expect(commandsNamed('instance_create')).toEqual([]);
    expect(session.toasts.getState().toasts[0]?.body).toEqual({
      kind: 'refused',
      title: { key: 'drag.refused', values: { host: 'castor' } },
      reasons: [{ key: 'refusal.insufficient_memory', values: { host: 'castor', needed: 8192, free: 2048 } }],
    });
  });

  it('opens the migration dialog when an instance is dropped on another host', async () => {
    const { id, spec } = instanceOnHost(2);
    const template = { ...TINY, id: 'instance', spec };
    for (const [hostNumber, opensDialog] of [
      [2, false],
      [3, true],
    ] as const) {
      session.dragController.lift(template, 'pointer', { instance: id, from: fixtureId(2) });
      session.dragController.setTarget({ kind: 'machine', id: fixtureId(hostNumber) });
      expect(await session.dragController.drop()).toEqual({ kind: 'cancelled' });
      expect(session.view.getState().dialog).toEqual(opensDialog ? { kind: 'migrate', id, to: fixtureId(3) } : undefined);
    }
    expect(commandsNamed('instance_create')).toEqual([]);
  });

  it('cancels a drop outside the map', async () => {
    session.dragController.lift(TINY, 'pointer');
    expect(await session.dragController.drop()).toEqual({ kind: 'cancelled' });
    expect(session.drag.getState().lifted).toBeUndefined();
    expect(commandsNamed('instance_create')).toEqual([]);
  });

  describe('when the pool changes during a drag', () => {
    const setFreeMemory = (freeMib: number) => {
      const host = session.pool.getState().pool.hosts.get(fixtureId(2));
      if (!host?.usage) throw new Error('the scene’s host has no usage data');
      platform.updatePool({ hosts: [{ ...host, usage: { ...host.usage, memory_free_mib: freeMib } }] });
      return vi.advanceTimersByTimeAsync(50);
    };

    it('refreshes the preview once for a burst of changes', async () => {
      session.dragController.lift(TINY, 'pointer');
      await vi.advanceTimersByTimeAsync(10);
      const firstPreview = session.drag.getState().preview;
      await setFreeMemory(700);
      await setFreeMemory(64);
      expect(commandsNamed('placement_preview')).toHaveLength(1);
      await vi.advanceTimersByTimeAsync(PREVIEW_REFRESH_MS);
      expect(commandsNamed('placement_preview')).toHaveLength(2);
      expect(session.drag.getState().preview).not.toBe(firstPreview);
      await vi.advanceTimersByTimeAsync(10 * PREVIEW_REFRESH_MS);
      expect(commandsNamed('placement_preview')).toHaveLength(2);
    });

    it('refuses a drop on a host that has run out of memory', async () => {
      session.dragController.lift(TINY, 'pointer');
      session.dragController.setTarget({ kind: 'machine', id: fixtureId(2) });
      await setFreeMemory(64);
      await vi.advanceTimersByTimeAsync(PREVIEW_REFRESH_MS);
      expect(await session.dragController.drop()).toEqual({ kind: 'refused' });
      expect(commandsNamed('instance_create')).toEqual([]);
    });

    it('refreshes the preview even if another drag was cancelled just before', async () => {
      session.dragController.lift(TINY, 'pointer');
      await vi.advanceTimersByTimeAsync(10);
      await setFreeMemory(700);
      session.dragController.cancel();
      session.dragController.lift(TINY, 'pointer');
      await vi.advanceTimersByTimeAsync(10);
      await setFreeMemory(64);
      await vi.advanceTimersByTimeAsync(PREVIEW_REFRESH_MS);
      expect(commandsNamed('placement_preview')).toHaveLength(3);
      const result = session.drag.getState().resultsByHost.get(fixtureId(2));
      expect(result?.refusals).toMatchObject([{ reason: 'insufficient_memory', free_mib: 64 }]);
    });

    it('stops refreshing the preview after the drag is cancelled', async () => {
      session.dragController.lift(TINY, 'pointer');
      session.dragController.cancel();
      await setFreeMemory(64);
      await vi.advanceTimersByTimeAsync(PREVIEW_REFRESH_MS);
      expect(commandsNamed('placement_preview')).toHaveLength(1);
    });
  });

  it('discards the preview of a cancelled drag', async () => {
    session.dragController.lift(TINY, 'pointer');
    session.dragController.cancel();
    await vi.advanceTimersByTimeAsync(10);
    expect(session.drag.getState().preview).toBeUndefined();
  });

  it('asks for confirmation only if an action would lose data', async () => {
    const withDisk = { ...instanceOnHost(2), spec: { ...instanceOnHost(2).spec, disks: [{ size_mib: 64 }] } };
    await session.instances.runAction(fixtureId(2), withDisk, 'delete');
    expect(session.view.getState().dialog).toEqual({ kind: 'bulk_action', action: 'delete', ids: [withDisk.id] });
    const diskless = { ...withDisk, spec: { ...withDisk.spec, disks: [] } };
    await session.instances.runAction(fixtureId(2), diskless, 'restart');
    expect(session.view.getState().dialog).toMatchObject({ action: 'restart' });
    expect(commandsNamed('instance_act')).toEqual([]);
    await session.instances.runAction(fixtureId(2), withDisk, 'restart');
    await session.instances.runAction(fixtureId(2), diskless, 'start');
    expect(commandsNamed('instance_act')).toHaveLength(2);
  });

  describe('restoring from the recycle bin', () => {
    const host = fixtureId(2);
    const SUCCEEDED = { state: 'succeeded', error: null } as const;
    const NAME_TAKEN = { state: 'failed', error: { code: 'name_taken', message: 'taken', details: {} } } as const;
    const deleted = (number: number, name: string) => ({ host, instance: { id: fixtureId(number), spec: { ...instanceOnHost(2).spec, name } } });
    const toastBodies = () => session.toasts.getState().toasts.map(({ body }) => body);

    it('restores and starts an instance with one command', async () => {
      const instance = { ...instanceOnHost(2), wanted_running: true };
      await platform.call('instance_act', { machine: host, instance: instance.id, action: 'delete' });

      expect(await restoreFromRecycleBin(session, [{ host, instance }])).toBe(true);
      expect(commandsNamed('instances_restore')).toMatchObject([
        { args: { targets: [{ host, instance: instance.id, name: instance.spec.name, start: true }] } },
      ]);
      expect(toastBodies()).toMatchObject([{ message: { key: 'recycle_bin.restored' } }]);
    });

    it('is not possible after a purge, which is one command for all instances', async () => {
      const instance = instanceOnHost(2);
      await platform.call('instance_act', { machine: host, instance: instance.id, action: 'delete' });

      await purgeFromRecycleBin(session, [{ host, instance }, deleted(777, 'gone')]);
      expect(commandsNamed('instances_purge')).toMatchObject([{ args: { targets: [{ instance: instance.id }, { name: 'gone' }] } }]);
      expect(await restoreFromRecycleBin(session, [{ host, instance }])).toBe(false);
    });

    it('reports an instance that is no longer there, and does not try again', async () => {
      expect(await restoreFromRecycleBin(session, [deleted(777, 'purged')])).toBe(false);
      expect(commandsNamed('instances_restore')).toHaveLength(1);
      expect(toastBodies()).toMatchObject([{ kind: 'error', error: { code: 'instance_not_found' } }]);
    });

    it('gives instances whose name is taken names of their own', async () => {
      const { name } = instanceOnHost(2).spec;
      await restoreFromRecycleBin(session, [deleted(777, name), deleted(778, name)]);
      expect(commandsNamed('instances_restore')).toMatchObject([{ args: { targets: [{ name: `${name}-restored` }, { name: `${name}-restored-2` }] } }]);
    });

    it('says under which name an instance has returned', async () => {
      const { name } = instanceOnHost(2).spec;
      vi.spyOn(platform, 'call').mockResolvedValueOnce([SUCCEEDED] as never);

      await restoreFromRecycleBin(session, [deleted(777, name)]);
      expect(toastBodies()).toMatchObject([{ message: { key: 'recycle_bin.renamed', values: { former: name, name: `${name}-restored`, count: 1 } } }]);
    });

    it('tries once more under another name if the pool refuses the former one', async () => {
      const call = vi.spyOn(platform, 'call');
      call.mockResolvedValueOnce([SUCCEEDED, NAME_TAKEN, NAME_TAKEN] as never).mockResolvedValueOnce([SUCCEEDED, NAME_TAKEN] as never);

      expect(await restoreFromRecycleBin(session, [deleted(777, 'ant'), deleted(778, 'bee'), deleted(779, 'cat')])).toBe(false);
      expect(call.mock.calls.map(([, args]) => args)).toMatchObject([
        { targets: [{ name: 'ant' }, { name: 'bee' }, { name: 'cat' }] },
        { targets: [{ name: 'bee-restored' }, { name: 'cat-restored' }] },
      ]);
      expect(toastBodies()).toMatchObject([{ error: { code: 'name_taken' } }, { message: { key: 'recycle_bin.renamed', values: { count: 2 } } }]);
    });
  });

  it('shows a failed command as an error toast', async () => {
    const missing = { ...instanceOnHost(2), id: fixtureId(777) };
    await session.instances.runAction(fixtureId(2), missing, 'start');
    expect(session.toasts.getState().toasts[0]?.body).toMatchObject({
      kind: 'error',
      error: { code: 'instance_not_found' },
    });
  });
});
