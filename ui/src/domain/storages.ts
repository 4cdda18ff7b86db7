import type { HostUsage, Instance, PoolMachine, Storage } from '../api/generated/contract';

/** The places for disks that a machine has beside its own. */
export function storagesOf({ usage }: Pick<PoolMachine, 'usage'>): readonly Storage[] {
  return usage?.storages ?? [];
}

/** The names of all such places in the pool, each once. */
export function storageNames(machines: Iterable<Pick<PoolMachine, 'usage'>>): readonly string[] {
  return [...new Set([...machines].flatMap((machine) => storagesOf(machine).map(({ name }) => name)))].sort();
}

/** What instances' disks are promised of each such place that has any, by its name. Each machine tells its own part. */
export function promisedOnStorages(machines: Iterable<Pick<PoolMachine, 'usage'>>): ReadonlyMap<string, number> {
  const sums = new Map<string, number>();
  for (const { name, promised_mib: promised } of [...machines].flatMap(storagesOf)) {
    if (promised > 0) sums.set(name, (sums.get(name) ?? 0) + promised);
  }
  return sums;
}

/** The other machines that can be asked to use a folder along with one. Its disks are for one user alone: root's agents share it with no others. */
export function couldShareWith(machine: PoolMachine, machines: Iterable<PoolMachine>): readonly PoolMachine[] {
  return [...machines].filter(({ id, link, host }) => id !== machine.id && link.state === 'connected' && host?.privileged === machine.host?.privileged);
}

/** The storage with all disks of an instance where two machines have it; undefined where there is none. Then nothing of them has to go from one to the other. */
export function sharedBetween({ spec }: Pick<Instance, 'spec'>, one: Pick<PoolMachine, 'usage'>, other: Pick<PoolMachine, 'usage'>): string | undefined {
  const names = new Set(spec.disks.map(({ storage }) => storage));
  const [name] = names;
  const found = storagesOf(one).find((storage) => storage.name === name);
  return names.size === 1 && found && storagesOf(other).some(({ id, state }) => id === found.id && state === 'ready') ? name : undefined;
}

/** The storages with disks of an instance that its machine cannot use now. */
export function lostTo({ spec }: Pick<Instance, 'spec'>, machine: Pick<PoolMachine, 'usage'>): readonly Storage[] {
  return storagesOf(machine).filter(({ name, state }) => state === 'lost' && spec.disks.some((disk) => disk.storage === name));
}

/** How far two looks at what is free on one disk may be apart: they are seconds apart, and servers write meanwhile. */
const SAME_MIB = 1024;

/** Whether a storage seems to be on the disk that its machine keeps its own files on: it is as large, and as full. */
export function isOnOwnDisk({ state, total_mib: total, available_mib: available }: Storage, usage: HostUsage | null): boolean {
  // An older agent does not say how full its own is.
  if (state !== 'ready' || usage?.disk_available_mib === undefined) return false;
  return total > 0 && total === usage.disk_total_mib && Math.abs(available - usage.disk_available_mib) <= SAME_MIB;
}

/** The storages that can be offered for backups: those that answer, and do not break with the machine's own disk. */
export function storagesForBackups(machine: Pick<PoolMachine, 'usage'>): readonly Storage[] {
  return storagesOf(machine).filter((storage) => storage.state === 'ready' && !isOnOwnDisk(storage, machine.usage));
}

/**
 * The folders of storages that two other machines share and one does not use, each with a machine that has it there. They are in the network,
 * so it may have mounted them, too; the storage of a single machine may be a disk inside it.
 */
export function sharesOfOthers(machine: PoolMachine, machines: Iterable<PoolMachine>): ReadonlyMap<string, PoolMachine> {
  const own = new Set(storagesOf(machine).map(({ id }) => id));
  const found = [...machines].flatMap((other) => storagesForBackups(other).flatMap(({ id, path }) => (own.has(id) ? [] : [{ id, path, other }])));
  const shared = found.filter(({ id, other }) => found.some((one) => one.id === id && one.other !== other));
  return new Map(shared.map(({ path, other }) => [path, other]));
}
