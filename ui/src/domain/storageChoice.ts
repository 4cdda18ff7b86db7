// Which of a host's storages takes a disk. The rule mirrors `storage_choice` in the `planner` crate.

import type { DiskSpec, Mib, PoolHost, Storage } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatList } from './format';
import { listStoragePools } from './storagePools';

/** The API's name for a host's local disk. A disk in a response has no `storage` instead. */
export const LOCAL_DISK = 'default';

/** Names each storage once, for use within a sentence: "ssd and the local disk". */
export function formatStorages(names: readonly string[], i18n: Pick<I18n, 't' | 'locale'>): string {
  const labels = [...new Set(names)].map((name) => (name === LOCAL_DISK ? i18n.t('storage.local.within') : name));
  return formatList(labels, i18n.locale);
}

/** Whether a host has storages besides its local disk, and chooses among them. */
export function hasStorageChoice(host: PoolHost): boolean {
  return listStoragePools(host).some(({ kind }) => kind !== 'ceph');
}

/** Whether a host puts new data first on `storage`, or without one on its local disk. */
export function isDefaultStorage(host: PoolHost, storage: Storage | undefined): boolean {
  return storage ? storage.is_default === true : !listStoragePools(host).some((other) => other.is_default);
}

/** Whether a disk's data stays where it is when its instance changes hosts: on Ceph, or on a storage that both hosts use. */
export function isSharedDisk(disk: DiskSpec, source: PoolHost, target: PoolHost): boolean {
  const storage = listStoragePools(source).find(({ name }) => name === disk.storage);
  return storage !== undefined && (storage.kind === 'ceph' || listStoragePools(target).some(({ id }) => id === storage.id));
}

/** A place for disk files on a host, and the space that is left on it. */
export interface StorageRoom {
  readonly name: string;
  readonly freeMib: Mib;
  readonly isDefault: boolean;
  /** Whether it takes disks that do not ask for it. A file server does not. */
  readonly isLocal: boolean;
}

/** Lists the places that a host chooses from, its local disk first. `available` counts only the data that has been written. */
export function listStorageRooms(host: PoolHost, measure: 'unallocated' | 'available' = 'unallocated'): readonly StorageRoom[] {
  const open = listStoragePools(host).filter((storage) => storage.kind !== 'ceph' && !storage.is_evacuated);
  const { disk_free_mib: unallocatedMib = 0, disk_available_mib: availableMib = unallocatedMib } = host.usage ?? {};

  const localDisk = {
    name: LOCAL_DISK,
    freeMib: measure === 'available' ? availableMib : unallocatedMib,
    isDefault: isDefaultStorage(host, undefined),
    // It must not fill up in place of a default storage that is missing.
    isLocal: !open.some((storage) => storage.is_default && storage.state !== 'ready'),
  };

  const others = open.map((storage) => ({
    name: storage.name,
    freeMib: storage.state !== 'ready' ? 0 : measure === 'available' ? storage.available_mib : storage.free_mib,
    isDefault: storage.is_default === true,
    isLocal: storage.is_local === true,
  }));

  return [localDisk, ...others];
}

/** Returns the rooms after the free space of one has changed by `deltaMib`. */
export function withFreeSpace(rooms: readonly StorageRoom[], name: string, deltaMib: number): readonly StorageRoom[] {
  return rooms.map((room) => (room.name === name ? { ...room, freeMib: room.freeMib + deltaMib } : room));
}

/** The first with room among the storage of the same name, the default and the emptiest local one. If none has room, the emptiest. */
function chooseRoom(rooms: readonly StorageRoom[], { size_mib: sizeMib, storage }: DiskSpec): StorageRoom | undefined {
  const eligible = rooms.filter(({ name, isDefault, isLocal }) => name === storage || isDefault || isLocal).sort((a, b) => b.freeMib - a.freeMib);
  const fitting = eligible.filter(({ freeMib }) => freeMib >= sizeMib);
  return fitting.find(({ name }) => name === storage) ?? fitting.find(({ isDefault }) => isDefault) ?? eligible[0];
}

/** Where a host would put the disks that arrive from another. */
export interface StorageAssignment {
  /** The storage of each disk. */
  readonly storages: readonly string[];
  /** The space that is left afterwards. */
  readonly rooms: readonly StorageRoom[];
  /** The first disk that fits nowhere, with the emptiest storage that was eligible for it. */
  readonly shortage: { readonly storage: string; readonly neededMib: Mib; readonly freeMib: Mib } | undefined;
}

/** Chooses a storage for each disk. As on the host, those with a named storage go first, and the others follow by descending size. */
export function assignStorages(initialRooms: readonly StorageRoom[], disks: readonly DiskSpec[]): StorageAssignment {
  const entries = [...disks.entries()];
  const named = entries.filter(([, { storage }]) => storage !== undefined);
  const unnamed = entries.filter(([, { storage }]) => storage === undefined).sort(([, a], [, b]) => b.size_mib - a.size_mib);

  const storages = disks.map(() => LOCAL_DISK);
  let rooms = initialRooms;
  let shortage: StorageAssignment['shortage'];
  for (const [index, disk] of [...named, ...unnamed]) {
    const { name = LOCAL_DISK, freeMib = 0 } = chooseRoom(rooms, disk) ?? {};
    if (freeMib < disk.size_mib) shortage ??= { storage: name, neededMib: disk.size_mib, freeMib: Math.max(0, freeMib) };

    storages[index] = name;
    rooms = withFreeSpace(rooms, name, -disk.size_mib);
  }

  return { storages, rooms, shortage };
}

/** The user's choice of storage for each disk of an instance. `null` leaves it to the host. */
export type StorageOverrides = readonly (string | null)[];

export function hasOverrides(storages: StorageOverrides | undefined): boolean {
  return storages?.some((storage) => storage !== null) === true;
}
