import { describe, expect, it } from 'vitest';

import type { DiskSpec, PoolHost, Storage } from '../api/generated/contract';
import { buildHost, buildInstance, buildStorage, fixtureId } from '../platform/testing/scenes';
import { poolFromSnapshot } from './pool';
import { createCapacityTracker } from './simulatedCapacity';
import { assignStorages, listStorageRooms } from './storageChoice';
import { listStorageLocations, listUnlocatedVolumes, listVolumes } from './storageUsage';

function storage(name: string, freeMib: number, fields: Partial<Storage> = {}): Storage {
  return { ...buildStorage(name, `/mnt/${name}`), free_mib: freeMib, is_local: true, ...fields };
}

/** A host with 100 MiB free on its local disk. */
function hostWith(storages: Storage[], { number = 1 } = {}): PoolHost {
  const { usage, ...rest } = buildHost({ number, name: `host-${String(number)}`, gib: 8 });
  return { ...rest, images: [], usage: usage && { ...usage, disk_free_mib: 100, storages } };
}

const BULK = storage('bulk', 900);
const SSD = storage('ssd', 300, { is_default: true });

describe('a disk goes', () => {
  it.each<[string, Storage[], DiskSpec, string]>([
    ['to the storage of the same name', [BULK, SSD], { size_mib: 50, storage: 'bulk' }, 'bulk'],
    ['to the default, rather than to the local disk that it comes from', [BULK, SSD], { size_mib: 50 }, 'ssd'],
    ['to the local disk while that is the default', [BULK], { size_mib: 50 }, 'default'],
    ['to the emptiest local storage if the default is too small', [BULK, SSD], { size_mib: 500, storage: 'ssd' }, 'bulk'],
    ['not to an evacuated storage', [{ ...BULK, is_evacuated: true }, SSD], { size_mib: 50, storage: 'bulk' }, 'ssd'],
  ])('%s', (_, storages, disk, expected) => {
    expect(assignStorages(listStorageRooms(hostWith(storages)), [disk])).toMatchObject({ storages: [expected], shortage: undefined });
  });

  it.each<[string, PoolHost, number]>([
    ['a file server that it does not name', hostWith([{ ...BULK, is_local: false }]), 500],
    ['the local disk in place of a missing default', hostWith([{ ...SSD, state: 'lost' }]), 50],
  ])('never to %s', (_, host, sizeMib) => {
    expect(assignStorages(listStorageRooms(host), [{ size_mib: sizeMib }]).shortage).toBeDefined();
  });
});

function poolWith(disks: DiskSpec[], chosen?: (string | null)[]) {
  const copy = { machine: fixtureId(900_002), every_minutes: 5, ...(chosen && { storages: chosen }) };
  const built = buildInstance({ number: 1, host: 1, name: 'db', mib: 128, copy });
  const instance = { ...built, spec: { ...built.spec, disks } };
  const target = hostWith([BULK], { number: 2 });
  return { instance, target, pool: poolFromSnapshot({ version: 1, machines: [hostWith([]), target], instances: [{ machine: fixtureId(1), instance }] }) };
}

it('simulates a migration that fits only on a second disk, and counts its space there', () => {
  const { pool, instance, target } = poolWith([{ size_mib: 600 }]);
  const tracker = createCapacityTracker(pool);
  expect(tracker.take(target.id, instance)).toBeUndefined();

  const twin = { ...instance, spec: { ...instance.spec, name: 'twin' } };
  expect(tracker.take(target.id, twin)).toEqual({ reason: 'storage_full', storage: 'bulk', needed_mib: 600, free_mib: 300 });
});

it('attributes a replica’s disk to a storage only if the user has chosen that one', () => {
  const { pool, target } = poolWith([{ size_mib: 10 }, { size_mib: 600 }], [null, 'bulk']);

  expect(listStorageLocations([target]).map((location) => listVolumes(pool, location))).toMatchObject([[], [{ kind: 'replica', sizeMib: 600 }]]);
  expect(listUnlocatedVolumes(pool, target)).toMatchObject([{ kind: 'replica', sizeMib: 10 }]);
});

it('attributes a replica’s disks to the storages that its host reports', () => {
  const { pool, instance, target } = poolWith([{ size_mib: 10 }, { size_mib: 600 }], [null, 'bulk']);
  const located = { replicas: { [instance.id]: ['bulk', 'bulk'] }, images: {} };

  expect(listStorageLocations([target]).map((location) => listVolumes(pool, location, located))).toMatchObject([[], [{ kind: 'replica', sizeMib: 610 }]]);
  expect(listUnlocatedVolumes(pool, target, located)).toEqual([]);
});
