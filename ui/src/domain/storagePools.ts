// Queries on storage pools: which hosts share them, and which are suitable for backups.

import type { HostUsage, Instance, Mib, PoolHost, Storage } from '../api/generated/contract';

/** A host's storage pools, excluding its local disk. */
export function listStoragePools({ usage }: Pick<PoolHost, 'usage'>): readonly Storage[] {
  return usage?.storages ?? [];
}

/** The distinct names of the hosts' storage pools that take new data, sorted. */
export function storagePoolNames(hosts: Iterable<Pick<PoolHost, 'usage'>>): readonly string[] {
  const open = [...hosts].flatMap(listStoragePools).filter((storage) => !storage.is_evacuated);
  return [...new Set(open.map(({ name }) => name))].sort();
}

/** Adds up a host's local disk and the storage pools on its other disks. */
export function sumOwnDisks(usage: HostUsage): { readonly allocatedMib: Mib; readonly freeMib: Mib } {
  const own = listStoragePools({ usage }).filter(({ is_local: isLocal }) => isLocal);
  return {
    allocatedMib: own.reduce((sum, storage) => sum + storage.promised_mib, usage.disk_promised_mib),
    freeMib: own.reduce((sum, storage) => sum + storage.free_mib, usage.disk_free_mib),
  };
}

/** The allocated MiB of each storage pool that is in use and is not a host's own disk, by name. Each host reports only its own share. */
export function allocatedByStoragePool(hosts: Iterable<Pick<PoolHost, 'usage'>>): ReadonlyMap<string, number> {
  const sums = new Map<string, number>();
  for (const { name, promised_mib: allocated, is_local: isLocal } of [...hosts].flatMap(listStoragePools)) {
    if (allocated > 0 && !isLocal) sums.set(name, (sums.get(name) ?? 0) + allocated);
  }
  return sums;
}

/** Whether storage can be added to a host now. An ingress gateway stores nothing. */
export function canAddStorage({ link, host }: PoolHost): boolean {
  return link.state === 'connected' && !host?.door;
}

/**
 * The other hosts that could share a storage directory with this one. Disk files belong to a single user, so
 * privileged and unprivileged agents cannot share one.
 */
export function storageSharingCandidates(poolHost: PoolHost, hosts: Iterable<PoolHost>): readonly PoolHost[] {
  return [...hosts].filter((other) => other.id !== poolHost.id && canAddStorage(other) && other.host?.privileged === poolHost.host?.privileged);
}

/**
 * The storage pool that holds all of an instance's disks and that both hosts share, if any. A migration then copies
 * no disk data.
 */
export function findSharedStorage({ spec }: Pick<Instance, 'spec'>, source: Pick<PoolHost, 'usage'>, destination: Pick<PoolHost, 'usage'>): string | undefined {
  const names = new Set(spec.disks.map(({ storage }) => storage));
  const [name] = names;
  const sourceStorage = listStoragePools(source).find((storage) => storage.name === name);
  return names.size === 1 && sourceStorage && listStoragePools(destination).some(({ id, state }) => id === sourceStorage.id && state === 'ready')
    ? name
    : undefined;
}

/** The storage pools that hold an instance's disks but are unavailable on its host. */
export function unavailableStorageFor({ spec }: Pick<Instance, 'spec'>, host: Pick<PoolHost, 'usage'>): readonly Storage[] {
  return listStoragePools(host).filter(({ name, state }) => state === 'lost' && spec.disks.some((disk) => disk.storage === name));
}

/** How much two readings of one disk's free space may differ: they are taken seconds apart, while instances write. */
const FREE_SPACE_TOLERANCE_MIB = 1024;

/** Whether a storage pool appears to be on the same disk as the host's own data, judging by size and free space. */
export function isOnHostDisk({ kind = 'directory', state, total_mib: total, available_mib: available }: Storage, usage: HostUsage | null): boolean {
  if (kind !== 'directory') return false;
  if (state !== 'ready' || usage?.disk_available_mib === undefined) return false;
  return total > 0 && total === usage.disk_total_mib && Math.abs(available - usage.disk_available_mib) <= FREE_SPACE_TOLERANCE_MIB;
}

/** The storage pools suitable for backups: those that hold files, are ready and would survive the loss of the host's own disk. */
export function backupStorageCandidates(host: Pick<PoolHost, 'usage'>): readonly Storage[] {
  return listStoragePools(host).filter((storage) => storage.kind !== 'ceph' && storage.state === 'ready' && !isOnHostDisk(storage, host.usage));
}

/**
 * Storage directories that at least two other hosts share and this host does not use, each with a host that has it at
 * that path. They must be network shares, so this host may have mounted them too. A storage pool on a single host may
 * be a local disk, and a share that agents mount is absent from a host that has not added it.
 */
export function suggestSharedDirectories(host: PoolHost, hosts: Iterable<PoolHost>): ReadonlyMap<string, PoolHost> {
  const ownIds = new Set(listStoragePools(host).map(({ id }) => id));
  const candidates = [...hosts].flatMap((other) =>
    backupStorageCandidates(other).flatMap(({ id, path, source }) => (ownIds.has(id) || source !== undefined ? [] : [{ id, path, other }])),
  );
  const shared = candidates.filter(({ id, other }) => candidates.some((entry) => entry.id === id && entry.other !== other));
  return new Map(shared.map(({ path, other }) => [path, other]));
}
