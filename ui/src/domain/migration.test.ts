import { describe, expect, it } from 'vitest';

import type { Instance, PoolHost, Storage } from '../api/generated/contract';
import { buildInstance, SCENES } from '../platform/testing/scenes';
import { summarizeHa } from './highAvailability';
import { placeReplicas, partitionByRecoverability, estimateDowntimeMs, migrationRestartReason, migrationDisabledReason, listDestinations } from './migration';
import { poolFromSnapshot, listUnreplicatedInstances } from './pool';

const pool = poolFromSnapshot(SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] });
const hostNamed = (name: string) => {
  const match = [...pool.hosts.values()].find((candidate) => candidate.name === name);
  if (!match) throw new Error(name);
  return match;
};

it('offers connected hosts in the same cluster network as destinations', () => {
  expect(listDestinations(pool, hostNamed('borea')).map(({ name }) => name)).toEqual(['workbench']);
  expect(listDestinations(pool, hostNamed('loft'))).toEqual([]);
});

it.each([{ arch: 'aarch64' }, { witness: true }])('does not offer a host with %o', (change) => {
  const peer = hostNamed('workbench');
  const hosts = new Map(pool.hosts).set(peer.id, { ...peer, host: peer.host && { ...peer.host, ...change } });
  expect(listDestinations({ hosts }, hostNamed('borea'))).toEqual([]);
});

it('explains why an instance cannot migrate', () => {
  const web = buildInstance({ number: 9, host: 3, name: 'web', mib: 512, snapshots: [] });
  expect(migrationDisabledReason(pool, hostNamed('borea'), web)).toBeUndefined();
  expect(migrationDisabledReason(pool, hostNamed('loft'), web)?.key).toMatch(/^cluster_network\.blocked\./);
  expect(migrationDisabledReason(pool, hostNamed('atlas'), web)?.key).toBe('blocked.link');
  const migration = { machine: '', step: 'copying' } as const;
  expect(migrationDisabledReason(pool, hostNamed('borea'), { ...web, moving: migration })?.key).toBe('migration.blocked.migrating');
});

describe('bulk replica placement', () => {
  const haScene = SCENES['ha_enabled']?.() ?? { version: 1, machines: [], instances: [] };
  const connectedHosts = haScene.machines.filter(({ link }) => link.state === 'connected');
  const [firstHost, secondHost, thirdHost] = connectedHosts.map((host, index) => ({
    ...host,
    usage: host.usage && { ...host.usage, disk_available_mib: [0, 20_000, 15_000][index] ?? 0 },
  }));
  if (!firstHost || !secondHost || !thirdHost) throw new Error('expected three connected hosts');
  const files = [1, 2, 3].map((number) => buildInstance({ number, host: 1, name: `files-${String(number)}`, mib: 512, snapshots: [] }));
  const poolWith = (instances: typeof files) =>
    poolFromSnapshot({
      ...haScene,
      machines: [firstHost, secondHost, thirdHost],
      instances: instances.map((instance) => ({ machine: firstHost.id, instance })),
    });
  const destinations = (pool: ReturnType<typeof poolWith>, requestedHostId?: string) =>
    placeReplicas(
      pool,
      files.map(({ id }) => id),
      requestedHostId,
    ).placements.map((placement) => placement.to);

  describe('automatic distribution', () => {
    const tenInstances = Array.from({ length: 10 }, (_, index) =>
      buildInstance({ number: index, host: 2, name: `tiny-${String(index)}`, mib: 512, snapshots: [] }),
    );
    const withCapacity = (host: typeof firstHost, memory: number, disk: number) => ({
      ...host,
      usage: host.usage && { ...host.usage, memory_free_mib: memory, disk_available_mib: disk },
    });
    /** Counts the new replicas that each host receives for the unreplicated instances on `secondHost`. */
    const replicaCounts = (hosts: readonly (typeof firstHost)[], instances = tenInstances) => {
      const pool = poolFromSnapshot({
        ...haScene,
        machines: [secondHost, ...hosts],
        instances: instances.map((instance) => ({ machine: secondHost.id, instance })),
      });
      const { placements } = placeReplicas(
        pool,
        instances.filter(({ copy }) => !copy).map(({ id }) => id),
      );
      return hosts.map(({ id }) => placements.filter((placement) => placement.to === id).length);
    };
    const remote = { ...firstHost, address: thirdHost.address };

    it('balances by memory available after a failover, regardless of disk size', () => {
      expect(replicaCounts([withCapacity(remote, 8192, 900_000), withCapacity(thirdHost, 8192, 200_000)])).toEqual([5, 5]);
      expect(replicaCounts([withCapacity(remote, 6144, 900_000), withCapacity(thirdHost, 8192, 200_000)])).toEqual([3, 7]);
    });

    it('accounts for existing replicas from the same source host', () => {
      const copy = { machine: remote.host?.id ?? '', every_minutes: 5 };
      const partlyReplicated = tenInstances.map((instance, index) => (index < 6 ? instance : { ...instance, copy }));
      expect(replicaCounts([withCapacity(remote, 8192, 900_000), withCapacity(thirdHost, 8192, 200_000)], partlyReplicated)).toEqual([1, 5]);
    });

    it('respects free disk space', () => expect(replicaCounts([withCapacity(remote, 8192, 900_000), withCapacity(thirdHost, 65_536, 25_000)])).toEqual([8, 2]));

    it('uses this computer only if the instance could not start on any other host', () => {
      expect(replicaCounts([withCapacity(firstHost, 65_536, 900_000), withCapacity(thirdHost, 8192, 200_000)])).toEqual([0, 10]);
      expect(replicaCounts([withCapacity(firstHost, 65_536, 900_000), withCapacity(thirdHost, 2048, 200_000)])).toEqual([6, 4]);
    });
  });

  it('uses the requested host unless it is the instance’s own', () => {
    expect(destinations(poolWith(files), thirdHost.id)).toEqual([thirdHost.id, thirdHost.id, thirdHost.id]);
    const { placements, skipped } = placeReplicas(
      poolWith(files),
      files.map(({ id }) => id),
      firstHost.id,
    );
    expect([placements, skipped.map(({ reason }) => reason.key)]).toEqual([
      [],
      ['replication.bulk.same_host', 'replication.bulk.same_host', 'replication.bulk.same_host'],
    ]);
  });

  it('keeps an existing replica on its host', () => {
    const [first, ...rest] = files;
    if (!first) throw new Error('expected an instance');
    const replicated = { ...first, copy: { machine: thirdHost.host?.id ?? '', every_minutes: 5 } };
    expect(destinations(poolWith([replicated, ...rest]))[0]).toBe(thirdHost.id);
  });

  it('skips diskless instances and service members', () => {
    const [first, second] = files;
    if (!first || !second) throw new Error('expected two instances');
    const member = {
      ...first,
      spec: { ...first.spec, placement: { group: null, affinities: [], priority: 0, mobility: 'live' as const, hint: null, pin: null, service: 'shop' } },
    };
    const diskless = { ...second, spec: { ...second.spec, disks: [] } };
    const { placements, skipped } = placeReplicas(
      poolWith([member, diskless]),
      files.map(({ id }) => id),
    );
    expect([placements, skipped.map(({ reason }) => reason.key)]).toEqual([[], ['replication.bulk.member', 'replication.bulk.diskless']]);
  });
});

it('tolerates a host failure only if a majority of voters would remain', () => {
  const haScene = SCENES['ha_enabled']?.() ?? { version: 1, machines: [], instances: [] };
  // One of the three hosts is already unreachable.
  expect(summarizeHa(poolFromSnapshot(haScene))?.toleratesFailure).toBe(false);
  const [connected] = haScene.machines.filter(({ link }) => link.state === 'connected');
  const toleratesFailure = (silent: string[]) => {
    const machines = haScene.machines.map((member) => ({
      ...member,
      link: connected?.link ?? member.link,
      host: member.host?.failover ? { ...member.host, failover: { ...member.host.failover, silent } } : member.host,
    }));
    return summarizeHa(poolFromSnapshot({ ...haScene, machines }))?.toleratesFailure;
  };
  expect(toleratesFailure([])).toBe(true);
  // The app's connection outlasts the host.
  expect(toleratesFailure(connected?.host?.failover?.machines.slice(0, 1) ?? [])).toBe(false);
});

it('ignores a replica on a host that has left the pool', () => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  const unreplicatedNames = (hosts: typeof scene.machines) =>
    listUnreplicatedInstances(poolFromSnapshot({ ...scene, machines: hosts })).map(({ spec }) => spec.name);
  expect(unreplicatedNames(scene.machines)).not.toContain('web');
  expect(unreplicatedNames(scene.machines.filter(({ name }) => name !== 'borea'))).toContain('web');
});

it('recovers only instances that have a complete replica on a connected host', () => {
  const { recoverable, unrecoverable } = partitionByRecoverability(pool, hostNamed('atlas').id);
  expect(recoverable.map(({ spec }) => spec.name)).toEqual(['web']);
  expect(unrecoverable.map(({ spec }) => spec.name)).toEqual(['files']);
});

it.each([
  { kind: 'nfs', state: 'ready', isRecoverable: true },
  { kind: 'nfs', state: 'lost', isRecoverable: false },
  { kind: 'ceph', state: 'ready', isRecoverable: false },
] as const)('recovers an instance without a replica from a $kind storage that is $state elsewhere: $isRecoverable', ({ kind, state, isRecoverable }) => {
  const failed = hostNamed('atlas');
  const withNas = (host: PoolHost, nasState: Storage['state']) => {
    const nas = { id: 'nas', name: 'nas', path: '/nas', kind, state: nasState, total_mib: 1, available_mib: 1, free_mib: 1, promised_mib: 0 };
    return { ...host, usage: host.usage && { ...host.usage, storages: [nas] } };
  };
  const onNas = (instance: Instance) => ({ ...instance, spec: { ...instance.spec, disks: instance.spec.disks.map((disk) => ({ ...disk, storage: 'nas' })) } });

  const hosts = new Map(pool.hosts).set(failed.id, withNas(failed, 'ready')).set(hostNamed('borea').id, withNas(hostNamed('borea'), state));
  const instances = new Map(pool.instances).set(failed.id, (pool.instances.get(failed.id) ?? []).map(onNas));

  const { recoverable } = partitionByRecoverability({ ...pool, hosts, instances }, failed.id);
  expect(recoverable.some(({ spec }) => spec.name === 'files')).toBe(isRecoverable);
});

it('migrates live between CPUs of one vendor if the destination supports the named model', () => {
  const web = buildInstance({ number: 9, host: 3, name: 'web', mib: 512, snapshots: [] });
  const base = hostNamed('borea');
  const hardware = { firmware: [], tpm: false, cpu_models: ['host', 'x86-64-v3'], devices: [], shared_folders: [] };
  const hostWith = (cpu: string) =>
    base.host ? { ...base, host: { ...base.host, hardware, hardware_virtualization: { available: true, reason: '' }, cpu_model: cpu } } : base;
  const isLive = (model: string, destinationCpu: string) => {
    const running = { ...web, wanted_running: true, cpu_model: model, engine: { kind: 'qemu' as const, accelerated: true, reason: '' } };
    return migrationRestartReason(running, hostWith('AMD EPYC 7443P'), hostWith(destinationCpu)) === undefined;
  };
  expect(isLive('x86-64-v3', 'AMD EPYC 7302P')).toBe(true);
  expect(isLive('x86-64-v3', 'amd epyc 7302p')).toBe(true);
  expect([isLive('host', 'AMD EPYC 7302P'), isLive('EPYC-Milan-v1', 'AMD EPYC 7302P'), isLive('x86-64-v3', 'Intel(R) Xeon(R)')]).toEqual([false, false, false]);
});

it('migrates a running instance live unless its CPU or clipboard prevents it', () => {
  const [source, destination] = [hostNamed('borea'), hostNamed('workbench')];
  const web = buildInstance({ number: 9, host: 3, name: 'web', mib: 512, snapshots: [] });
  const runningOn = (kind: 'qemu' | 'microvm') => ({ ...web, wanted_running: true, engine: { kind, accelerated: false, reason: '' } });
  const emulated = { available: false, reason: '' };
  const accelerated = { available: true, reason: '' };
  const withCpu = (host: typeof source, hardware: typeof accelerated, cpu: string) =>
    host.host ? { ...host, host: { ...host.host, hardware_virtualization: hardware, cpu_model: cpu } } : host;
  const restartKey = (from: typeof source, to: typeof source) => migrationRestartReason(runningOn('qemu'), from, to)?.key;
  expect(restartKey(withCpu(source, emulated, 'one'), withCpu(destination, emulated, 'other'))).toBeUndefined();
  expect(restartKey(withCpu(source, accelerated, 'one'), withCpu(destination, accelerated, 'one'))).toBeUndefined();
  expect(restartKey(withCpu(source, accelerated, 'one'), withCpu(destination, accelerated, 'other'))).toBe('migration.restart.cpu');
  expect(restartKey(withCpu(source, accelerated, 'one'), withCpu(destination, emulated, 'one'))).toBe('migration.restart.cpu');
  expect(
    migrationRestartReason({ ...runningOn('qemu'), wanted_running: false }, withCpu(source, accelerated, 'one'), withCpu(destination, accelerated, 'other')),
  ).toBeUndefined();
  const plugged = { ...runningOn('qemu'), migration_blocker: 'hotplugged_disk' as const };
  expect(migrationRestartReason(plugged, source, source)?.key).toBe('migration.restart.blocker');
  const withId = { ...runningOn('qemu'), vm_generation_id: web.id };
  const atRevision = (revision: number) => (source.host ? { ...source, host: { ...source.host, api_revision: revision } } : source);
  expect([5, 6].map((revision) => migrationRestartReason(withId, source, atRevision(revision))?.key)).toEqual(['migration.restart.agent', undefined]);
  const desktop = { ...runningOn('qemu'), has_screen: true };
  const cloud = { ...desktop, spec: { ...desktop.spec, first_boot: { user: 'ada', ssh_keys: [] } } };
  expect([desktop, cloud].map((instance) => migrationRestartReason(instance, source, source)?.key)).toEqual(['migration.restart.clipboard', undefined]);
  expect([estimateDowntimeMs(runningOn('qemu')), estimateDowntimeMs(runningOn('microvm'))]).toEqual([undefined, 7144]);
});
