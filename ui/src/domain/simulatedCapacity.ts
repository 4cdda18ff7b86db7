// Tracks free host capacity through simulated migrations, and adjusts placement previews to match.

import type { DiskSpec, Instance, PlacementPreview, Refusal, PlacementResult } from '../api/generated/contract';
import { reservedMib } from './elastic';
import { holdsMemory, phaseOf } from './lifecycle';
import { findInstance, NO_INSTANCES, type Pool } from './pool';
import type { FeasibleMigration } from './simulation';
import { assignStorages, isSharedDisk, listStorageRooms, LOCAL_DISK, withFreeSpace, type StorageRoom } from './storageChoice';

/** A host's free capacity and the instance names in use on it. */
interface HostCapacity {
  memoryMib: number;
  rooms: readonly StorageRoom[];
  readonly names: Set<string>;
}

/** Tracks each host's free capacity as instances are hypothetically added and removed. */
export function createCapacityTracker(pool: Pool) {
  const capacities = new Map<string, HostCapacity>();
  const capacityOf = (hostId: string): HostCapacity => {
    const cached = capacities.get(hostId);
    if (cached) return cached;

    const host = pool.hosts.get(hostId);
    const names = new Set((pool.instances.get(hostId) ?? NO_INSTANCES).map(({ spec }) => spec.name));
    const capacity = { memoryMib: host?.usage?.memory_free_mib ?? 0, rooms: host ? listStorageRooms(host) : [], names };
    capacities.set(hostId, capacity);
    return capacity;
  };

  const adjustMemory = (hostId: string, instance: Instance, sign: 1 | -1) => {
    const memoryMib = usedMemoryMib(instance);
    // A running instance also needs memory for its hypervisor.
    const overheadMib = memoryMib > 0 ? (pool.hosts.get(hostId)?.host?.instance_overhead_mib ?? 0) : 0;
    capacityOf(hostId).memoryMib += sign * (memoryMib + overheadMib);
  };

  const assignDisks = (hostId: string, instance: Instance) => assignStorages(capacityOf(hostId).rooms, arrivingDisks(pool, hostId, instance));

  /** Returns why an instance that needs `memoryMib` does not fit, if it does not. */
  const check = (hostId: string, instance: Instance, memoryMib: number): Refusal | undefined => {
    const capacity = capacityOf(hostId);
    const { name } = instance.spec;
    if (capacity.names.has(name)) return { reason: 'name_taken', name };
    if (memoryMib > capacity.memoryMib) return { reason: 'insufficient_memory', needed_mib: memoryMib, free_mib: Math.max(0, capacity.memoryMib) };

    const { shortage } = assignDisks(hostId, instance);
    if (!shortage) return undefined;
    const sizes = { needed_mib: shortage.neededMib, free_mib: shortage.freeMib };
    return shortage.storage === LOCAL_DISK ? { reason: 'insufficient_disk', ...sizes } : { reason: 'storage_full', storage: shortage.storage, ...sizes };
  };

  return {
    check,
    /** Reserves capacity for an instance, or returns why it does not fit. */
    take: (hostId: string, instance: Instance): Refusal | undefined => {
      const refusal = check(hostId, instance, usedMemoryMib(instance));
      if (refusal) return refusal;

      const capacity = capacityOf(hostId);
      adjustMemory(hostId, instance, -1);
      capacity.rooms = assignDisks(hostId, instance).rooms;
      capacity.names.add(instance.spec.name);
      return undefined;
    },
    leave: (hostId: string, instance: Instance): void => {
      const capacity = capacityOf(hostId);
      adjustMemory(hostId, instance, 1);
      for (const disk of instance.spec.disks) capacity.rooms = withFreeSpace(capacity.rooms, disk.storage ?? LOCAL_DISK, disk.size_mib);
      capacity.names.delete(instance.spec.name);
    },
  };
}

/** Adjusts a placement preview for the capacity that simulated migrations would free and consume. */
export function previewAfterMigrations(
  preview: PlacementPreview,
  pool: Pool,
  migrations: readonly FeasibleMigration[],
  draggedInstanceId: string,
): PlacementPreview {
  const located = findInstance(pool, draggedInstanceId);
  if (!located) return preview;
  const tracker = createCapacityTracker(pool);
  for (const migration of migrations) {
    const instance = findInstance(pool, migration.instance)?.instance;
    if (!instance || tracker.take(migration.to, instance)) continue;
    tracker.leave(migration.from, instance);
  }
  const affectedHosts = new Set(migrations.flatMap(({ from, to }) => [from, to]));
  const results = preview.verdicts.map((result): PlacementResult => {
    // The instance is already on this host, so nothing has to fit.
    if (result.machine === located.host.id) return { ...result, refusals: [] };
    if (!affectedHosts.has(result.machine)) return result;
    const otherRefusals = result.refusals.filter(({ reason }) => !CAPACITY_REFUSALS.has(reason));
    const { instance } = located;
    const refusal = tracker.check(result.machine, instance, reservedMib(instance));
    return { ...result, refusals: refusal ? [...otherRefusals, refusal] : otherRefusals };
  });
  return { verdicts: results, best: pickBestHost(results, preview.best) };
}

/** Removes the given hosts from a placement preview. */
export function excludeHosts(preview: PlacementPreview, hostIds: readonly string[]): PlacementPreview {
  const results = preview.verdicts.filter(({ machine: hostId }) => !hostIds.includes(hostId));
  return { verdicts: results, best: pickBestHost(results, preview.best) };
}

const CAPACITY_REFUSALS: ReadonlySet<Refusal['reason']> = new Set(['insufficient_memory', 'insufficient_disk', 'storage_full', 'name_taken']);

/** Keeps the previous best host if it still fits; otherwise picks the fitting host with the highest score. */
function pickBestHost(results: readonly PlacementResult[], previousBest: string | null): string | null {
  const fitting = results.filter(({ refusals }) => refusals.length === 0);
  if (fitting.some(({ machine: hostId }) => hostId === previousBest)) return previousBest;
  return fitting.sort((a, b) => b.score - a.score)[0]?.machine ?? null;
}

function usedMemoryMib(instance: Instance): number {
  return holdsMemory(phaseOf(instance)) ? reservedMib(instance) : 0;
}

/** The disks for which a host must find room. */
function arrivingDisks(pool: Pool, hostId: string, { id, spec }: Instance): readonly DiskSpec[] {
  const source = pool.hosts.get(pool.places.get(id) ?? '');
  const target = pool.hosts.get(hostId);
  return spec.disks.filter((disk) => !source || !target || !isSharedDisk(disk, source, target));
}
