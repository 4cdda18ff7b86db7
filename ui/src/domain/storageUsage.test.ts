import { describe, expect, it } from 'vitest';

import type { DiskSpec, PoolHost, Storage } from '../api/generated/contract';
import { buildCephStorage, buildHost, buildInstance, buildStorage, fixtureId } from '../platform/testing/scenes';
import { poolFromSnapshot } from './pool';
import { listStorageLocations, listVolumes, mostUrgentLocation, sumStorageSpace } from './storageUsage';

const NAS: Storage = { ...buildStorage('nas', '/mnt/nas'), total_mib: 8000, available_mib: 6000, promised_mib: 500 };
const LOST_NAS: Storage = { ...NAS, state: 'lost' };

function host(number: number, availableMib: number | undefined, ...storages: Storage[]): PoolHost {
  const built = buildHost({ number, name: `host-${String(number)}`, gib: 8 });
  if (!built.usage) throw new Error('the host has no usage');
  const usage = { ...built.usage, disk_total_mib: 100_000, storages };
  delete usage.disk_available_mib;
  return { ...built, images: [], usage: { ...usage, ...(availableMib !== undefined && { disk_available_mib: availableMib }) } };
}

const disconnected = (connected: PoolHost): PoolHost => ({ ...connected, link: { state: 'connecting' } });

describe('storage locations', () => {
  it('list shared storage once, with the allocations of all its hosts', () => {
    const locations = listStorageLocations([host(1, 60_000, NAS), host(2, 30_000, NAS)]);
    expect(locations.map(({ kind }) => kind)).toEqual(['local', 'local', 'shared']);
    expect(locations[2]).toMatchObject({ name: 'nas', allocatedMib: 1000, space: { usedMib: 2000, totalMib: 8000 } });
    expect(sumStorageSpace(locations)).toEqual({ usedMib: 112_000, totalMib: 208_000 });
  });

  it('count the free space of a Ceph cluster once for all of its pools', () => {
    const cephPool = (name: string, usedMib: number) => ({ ...buildCephStorage(name), total_mib: usedMib + 5000, available_mib: 5000 });
    const pools = [cephPool('vms', 1000), cephPool('scratch', 300)];
    expect(sumStorageSpace(listStorageLocations([host(1, undefined, ...pools), host(2, undefined, ...pools)]))).toEqual({ usedMib: 1300, totalMib: 6300 });
  });

  it('show the health of Ceph only while a connected host reports it', () => {
    const reporter = host(1, undefined, buildCephStorage('vms', { status: 'error', checks: [] }));
    expect(listStorageLocations([reporter])[1]).toMatchObject({ backend: 'ceph', status: 'ceph_error' });
    const stale = listStorageLocations([disconnected(reporter)])[1];
    expect([stale?.status, stale?.ceph?.pool, stale?.ceph?.health]).toEqual(['unknown', 'vms', undefined]);
  });

  it('keep different storage with the same name apart', () => {
    const locations = listStorageLocations([host(1, 60_000, NAS), host(2, 60_000, { ...NAS, id: fixtureId(1) })]);
    expect(locations.map(({ kind }) => kind)).toEqual(['local', 'local', 'directory', 'directory']);
  });

  it('count a folder on the local disk only once in the total', () => {
    const locations = listStorageLocations([host(1, 60_000, { ...NAS, total_mib: 100_000, available_mib: 60_000 })]);
    expect(sumStorageSpace(locations)).toEqual({ usedMib: 40_000, totalMib: 100_000 });
  });

  it('have no measured space if the agent does not report it', () => {
    const locations = listStorageLocations([host(1, undefined)]);
    expect(locations).toMatchObject([{ space: undefined, status: 'online' }]);
    expect(sumStorageSpace(locations)).toBeUndefined();
  });

  it.each([
    ['unavailable', [host(1, 60_000, LOST_NAS), disconnected(host(2, 60_000, NAS))]],
    ['degraded', [host(1, 60_000, LOST_NAS), host(2, 60_000, NAS)]],
    ['online', [disconnected(host(1, 60_000, LOST_NAS)), host(2, 60_000, NAS)]],
    ['unknown', [disconnected(host(1, 60_000, NAS))]],
    ['almost_full', [host(1, 60_000, { ...NAS, available_mib: 800 })]],
  ])('take their status from connected hosts only: %s', (status, hosts) => {
    expect(listStorageLocations(hosts).at(-1)?.status).toBe(status);
  });

  it('are most urgent if they have a problem, and otherwise if they are the fullest', () => {
    expect(mostUrgentLocation(listStorageLocations([host(1, 60_000), host(2, 30_000), disconnected(host(3, 0))]))?.id).toBe(fixtureId(2));
    expect(mostUrgentLocation(listStorageLocations([host(1, 10, LOST_NAS)]))?.name).toBe('nas');
  });
});

it('attributes each disk to its storage, and replicates only the disks that are not shared', () => {
  const hosts = [host(1, 60_000, NAS), host(2, 60_000, NAS)];
  const disks: DiskSpec[] = [{ size_mib: 100 }, { size_mib: 700, storage: 'nas' }];
  const copy = { machine: fixtureId(900_002), every_minutes: 5, storages: ['default', 'default'] };
  const built = buildInstance({ number: 1, host: 1, name: 'db', mib: 128, copy });
  const pool = poolFromSnapshot({
    version: 1,
    machines: hosts,
    instances: [{ machine: fixtureId(1), instance: { ...built, spec: { ...built.spec, disks } } }],
  });
  expect(listStorageLocations(hosts).map((location) => listVolumes(pool, location))).toMatchObject([
    [{ kind: 'disk', diskNumber: 1, sizeMib: 100 }],
    [{ kind: 'replica', sizeMib: 100 }],
    [{ kind: 'disk', diskNumber: 2, sizeMib: 700 }],
  ]);
});
