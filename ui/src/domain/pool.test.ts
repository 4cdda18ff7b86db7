import { describe, expect, it } from 'vitest';

import type { HostUsage, PoolDelta, PoolHost } from '../api/generated/contract';
import { fixtureId, buildInstance, buildHost, SCENES } from '../platform/testing/scenes';
import { applyDelta, findInstance, poolFromSnapshot, capacityFingerprint, poolTotals, type Pool } from './pool';

function sevenHostPool(): Pool {
  const scene = SCENES['seven'];
  if (!scene) throw new Error('missing scene: seven');
  return poolFromSnapshot(scene());
}

function deltaFrom(from: number, overrides: Partial<PoolDelta>): PoolDelta {
  return {
    from,
    to: from + 1,
    machines: [],
    removed_machines: [],
    instances: [],
    removed_instances: [],
    ...overrides,
  };
}

function withDelta(pool: Pool, overrides: Partial<PoolDelta>): Pool {
  const result = applyDelta(pool, deltaFrom(pool.version, overrides));
  if (result.kind !== 'applied') throw new Error(`the change was not applied: ${result.kind}`);
  return result.pool;
}

describe('applying a delta', () => {
  it('ignores a delta that was already applied', () => expect(applyDelta(sevenHostPool(), deltaFrom(0, {}))).toEqual({ kind: 'known' }));

  it('reports a gap after a missed delta', () => expect(applyDelta(sevenHostPool(), deltaFrom(5, {}))).toEqual({ kind: 'gap' }));

  it('keeps the identity of everything but the changed host, to avoid re-rendering', () => {
    const before = sevenHostPool();
    const after = withDelta(before, { machines: [buildHost({ number: 3, name: 'boreas', gib: 31, cpu: 77 })] });
    expect(after.hosts.get(fixtureId(3))?.usage?.cpu_percent).toBe(77);
    expect(after.hosts.get(fixtureId(2))).toBe(before.hosts.get(fixtureId(2)));
    expect(after.instances).toBe(before.instances);
    expect(after.order).toBe(before.order);
  });

  it('replaces a changed instance in place', () => {
    const before = sevenHostPool();
    const stopped = buildInstance({ number: 4, host: 2, name: 'dns', mib: 2048, state: 'stopped' });
    const after = withDelta(before, { instances: [{ machine: fixtureId(2), instance: stopped }] });
    const names = (pool: Pool) => pool.instances.get(fixtureId(2))?.map((instance) => instance.spec.name);
    expect(names(after)).toEqual(names(before));
    expect(findInstance(after, stopped.id)?.instance.state).toBe('stopped');
    expect(after.instances.get(fixtureId(3))).toBe(before.instances.get(fixtureId(3)));
  });

  it('adds, relocates and removes an instance', () => {
    const instance = buildInstance({ number: 99, host: 3, name: 'new', mib: 128 });
    const added = withDelta(sevenHostPool(), { instances: [{ machine: fixtureId(3), instance }] });
    expect(findInstance(added, instance.id)?.host.name).toBe('boreas');
    const relocated = withDelta(added, { instances: [{ machine: fixtureId(2), instance }] });
    expect(findInstance(relocated, instance.id)?.host.name).toBe('atlas');
    expect(relocated.instances.get(fixtureId(3))?.some((candidate) => candidate.id === instance.id)).toBe(false);
    const removed = withDelta(relocated, { removed_instances: [instance.id] });
    expect(findInstance(removed, instance.id)).toBeUndefined();
  });

  it('adds a host, and removes a host with its instances', () => {
    const joined = withDelta(sevenHostPool(), { machines: [buildHost({ number: 50, name: 'new', gib: 8 })] });
    expect(joined.order.at(-1)).toBe(fixtureId(50));
    const removed = withDelta(joined, { removed_machines: [fixtureId(2)] });
    expect(removed.order).not.toContain(fixtureId(2));
    expect(removed.instances.has(fixtureId(2))).toBe(false);
    expect(findInstance(removed, buildInstance({ number: 2, host: 2, name: 'files', mib: 1 }).id)).toBeUndefined();
  });
});

it('totals the hosts that have reported, weighting CPU by threads', () => {
  const pool = poolFromSnapshot({
    version: 1,
    machines: [
      buildHost({ number: 1, name: 'a', gib: 8, threads: 2, cpu: 100 }),
      buildHost({ number: 2, name: 'b', gib: 24, threads: 6, cpu: 0 }),
      buildHost({ number: 3, name: 'c', gib: 24, neverConnected: true }),
    ],
    instances: [],
  });
  expect(poolTotals(pool)).toMatchObject({ cpuShare: 0.25, threads: 8, memoryAllocatable: 32 * 1024, running: 0 });
});

describe('capacity fingerprint', () => {
  it('does not depend on CPU load', () => {
    const before = sevenHostPool();
    const host = before.hosts.get(fixtureId(3));
    if (!host?.usage) throw new Error('fixture host has no usage');
    const busy = { ...host, usage: { ...host.usage, cpu_percent: 99 } };
    expect(capacityFingerprint(withDelta(before, { machines: [busy] }))).toBe(capacityFingerprint(before));
  });

  it.each([
    ['memory', (pool: Pool) => withUsage(pool, { memory_free_mib: 1 })],
    ['disk', (pool: Pool) => withUsage(pool, { disk_free_mib: 1 })],
    ['a drain', (pool: Pool) => withHost(pool, { draining: true })],
    ['a removed host', (pool: Pool) => withDelta(pool, { removed_machines: [fixtureId(3)] })],
  ])('changes with %s', (_label, applyEdit) => {
    expect(capacityFingerprint(applyEdit(sevenHostPool()))).not.toBe(capacityFingerprint(sevenHostPool()));
  });
});

function withHost(pool: Pool, overrides: Partial<PoolHost>): Pool {
  const host = pool.hosts.get(fixtureId(3));
  if (!host) throw new Error('fixture host not found');
  return withDelta(pool, { machines: [{ ...host, ...overrides }] });
}

function withUsage(pool: Pool, overrides: Partial<HostUsage>): Pool {
  const usage = pool.hosts.get(fixtureId(3))?.usage;
  if (!usage) throw new Error('fixture host has no usage');
  return withHost(pool, { usage: { ...usage, ...overrides } });
}
