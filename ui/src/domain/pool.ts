// The UI's model of the pool: built from a snapshot, updated by deltas, and queried for totals.

import type { Instance, PoolDelta, PoolHost, PoolSnapshot } from '../api/generated/contract';
import { phaseOf } from './lifecycle';
import { instanceLabel } from './displayNames';
import { completeReplica, needsReplica } from './replicas';
import { sumOwnDisks } from './storagePools';

/** The indexed, immutable pool state. Updates share structure, so unchanged parts keep their identity. */
export interface Pool {
  readonly version: number;
  /** Host ids, in the order the hosts were added. */
  readonly order: readonly string[];
  readonly hosts: ReadonlyMap<string, PoolHost>;
  /** Instances by host id, oldest first. */
  readonly instances: ReadonlyMap<string, readonly Instance[]>;
  /** Host id by instance id. */
  readonly places: ReadonlyMap<string, string>;
}

/** The state before the first snapshot arrives. */
export const EMPTY_POOL: Pool = {
  version: -1,
  order: [],
  hosts: new Map(),
  instances: new Map(),
  places: new Map(),
};

/** Shared empty list, so that a host without instances always yields the same reference. */
export const NO_INSTANCES: readonly Instance[] = [];

/** Builds the indexes for a snapshot. */
export function poolFromSnapshot(snapshot: PoolSnapshot): Pool {
  const instances = new Map<string, Instance[]>();
  const places = new Map<string, string>();
  for (const { machine: hostId, instance } of snapshot.instances) {
    const hostInstances = instances.get(hostId);
    if (hostInstances) hostInstances.push(instance);
    else instances.set(hostId, [instance]);
    places.set(instance.id, hostId);
  }
  return {
    version: snapshot.version,
    order: snapshot.machines.map((host) => host.id),
    hosts: new Map(snapshot.machines.map((host) => [host.id, host])),
    instances,
    places,
  };
}

/** The result of applying a delta: `known` if it was already applied, `gap` if an earlier one was missed. */
export type DeltaResult = { readonly kind: 'applied'; readonly pool: Pool } | { readonly kind: 'known' } | { readonly kind: 'gap' };

/** Applies a delta. After a gap, the caller must fetch a new snapshot. */
export function applyDelta(pool: Pool, delta: PoolDelta): DeltaResult {
  if (delta.to <= pool.version) return { kind: 'known' };
  if (delta.from !== pool.version) return { kind: 'gap' };
  return {
    kind: 'applied',
    pool: { version: delta.to, ...applyHostChanges(pool, delta), ...applyInstanceChanges(pool, delta) },
  };
}

function applyHostChanges(pool: Pool, delta: PoolDelta): Pick<Pool, 'order' | 'hosts'> {
  if (delta.machines.length === 0 && delta.removed_machines.length === 0) {
    return { order: pool.order, hosts: pool.hosts };
  }
  const hosts = new Map(pool.hosts);
  for (const host of delta.machines) hosts.set(host.id, host);
  for (const id of delta.removed_machines) hosts.delete(id);
  const isOrderUnchanged = hosts.size === pool.order.length && pool.order.every((id) => hosts.has(id));
  return { order: isOrderUnchanged ? pool.order : [...hosts.keys()], hosts };
}

function applyInstanceChanges(pool: Pool, delta: PoolDelta): Pick<Pool, 'instances' | 'places'> {
  if (delta.instances.length === 0 && delta.removed_instances.length === 0 && delta.removed_machines.length === 0) {
    return { instances: pool.instances, places: pool.places };
  }
  const instances = new Map(pool.instances);
  const places = new Map(pool.places);
  const remove = (id: string) => {
    const hostId = places.get(id);
    if (hostId === undefined) return;
    places.delete(id);
    instances.set(
      hostId,
      (instances.get(hostId) ?? []).filter((instance) => instance.id !== id),
    );
  };
  for (const id of delta.removed_instances) remove(id);
  for (const { machine: hostId, instance } of delta.instances) {
    if (places.get(instance.id) !== hostId) remove(instance.id);
    instances.set(hostId, upsertInstance(instances.get(hostId) ?? [], instance));
    places.set(instance.id, hostId);
  }
  for (const hostId of delta.removed_machines) {
    for (const instance of instances.get(hostId) ?? []) places.delete(instance.id);
    instances.delete(hostId);
  }
  return { instances, places };
}

function upsertInstance(list: readonly Instance[], instance: Instance): readonly Instance[] {
  const index = list.findIndex((existing) => existing.id === instance.id);
  return index < 0 ? [...list, instance] : list.map((existing) => (existing.id === instance.id ? instance : existing));
}

/** Finds an instance and its host. Returns undefined if the instance no longer exists. */
export function findInstance(pool: Pool, id: string): { readonly host: PoolHost; readonly instance: Instance } | undefined {
  const host = pool.hosts.get(pool.places.get(id) ?? '');
  const instance = host && pool.instances.get(host.id)?.find((candidate) => candidate.id === id);
  return host && instance ? { host, instance } : undefined;
}

/** The names of all instance groups, sorted alphabetically. */
export function listGroups(pool: Pick<Pool, 'instances'>): readonly string[] {
  const all = [...pool.instances.values()].flat();
  // The group of a service or a rehearsal is not for other instances to join.
  const standalone = all.filter(({ spec, rehearsal }) => spec.placement?.service === undefined && !rehearsal);
  return [...new Set(standalone.flatMap(({ spec }) => spec.placement?.group ?? []))].sort();
}

/** An instance's current label, or `fallbackName` if the instance no longer exists. */
export function currentInstanceLabel(pool: Pool, id: string, fallbackName: string): string {
  const located = findInstance(pool, id);
  return located ? instanceLabel(located.instance, listDuplicateNotes(pool)) : fallbackName;
}

export function instanceNamesInUse(pool: Pool): ReadonlySet<string> {
  return new Set([...pool.instances.values()].flatMap((hostInstances) => hostInstances.map(({ spec }) => spec.name)));
}

/**
 * Caches a computation for the lifetime of its argument. A busy pool changes every frame, but few of its per-host
 * lists do; scanning thousands of instances each time would drop frames during a drag.
 */
function memoizeByIdentity<Value, List extends object = readonly Instance[]>(compute: (list: List) => Value): (list: List) => Value {
  const cache = new WeakMap<List, { readonly value: Value }>();
  return (list) => {
    const entry = cache.get(list) ?? { value: compute(list) };
    cache.set(list, entry);
    return entry.value;
  };
}

const notesOf = memoizeByIdentity((list) =>
  list.flatMap(({ spec, left_of: leftOf, rehearsal }) => (leftOf === undefined && !rehearsal ? (spec.note ?? []) : [])),
);

const findDuplicateNotes = memoizeByIdentity((instances: Pool['instances']) => {
  const visited = new Set<string>();
  const duplicates = new Set<string>();
  for (const note of [...instances.values()].flatMap(notesOf)) (visited.has(note) ? duplicates : visited).add(note);
  return [...duplicates];
});

/** The notes used by more than one instance. Orphans and copies in a rehearsal are ignored, because they are labelled by name. */
export function listDuplicateNotes({ instances }: Pick<Pool, 'instances'>): readonly string[] {
  return findDuplicateNotes(instances);
}

const phaseCounts = memoizeByIdentity((list) => ({
  running: list.filter((instance) => ['booting', 'ready'].includes(phaseOf(instance))).length,
  booting: list.filter((instance) => phaseOf(instance) === 'booting').length,
  starting: list.filter(({ state, wanted_running: shouldRun }) => state === 'starting' || (state === 'creating' && shouldRun)).length,
  failed: list.filter((instance) => ['crashed', 'failed'].includes(phaseOf(instance))).length,
}));

/** Pool-wide totals for the gauges, over the hosts that have reported. CPU is weighted by thread count. */
export interface PoolTotals {
  readonly cpuShare: number;
  readonly threads: number;
  readonly memoryAllocated: number;
  readonly memoryAllocatable: number;
  readonly diskAllocated: number;
  readonly diskAllocatable: number;
  readonly instances: number;
  readonly running: number;
  /** Running instances that are not ready yet. */
  readonly booting: number;
  /** Instances that should run but are not powered on yet. */
  readonly starting: number;
}

export function poolTotals(pool: Pool): PoolTotals {
  let busyThreads = 0;
  const sums = {
    threads: 0,
    memoryAllocated: 0,
    memoryAllocatable: 0,
    diskAllocated: 0,
    diskAllocatable: 0,
    instances: 0,
    running: 0,
    booting: 0,
    starting: 0,
  };
  for (const { host, usage, link } of pool.hosts.values()) {
    // An unreachable host's capacity is unusable, and its instances may have failed over.
    if (link.state === 'unreachable') continue;
    if (host) {
      sums.threads += host.threads;
      sums.memoryAllocatable += host.memory_offered_mib;
    }
    if (usage) {
      busyThreads += ((host?.threads ?? 0) * usage.cpu_percent) / 100;
      sums.memoryAllocated += usage.memory_promised_mib;

      const disks = sumOwnDisks(usage);
      sums.diskAllocated += disks.allocatedMib;
      sums.diskAllocatable += disks.allocatedMib + disks.freeMib;
    }
  }
  for (const [hostId, list] of pool.instances) {
    sums.instances += list.length;
    // The state of instances on a disconnected host is unknown.
    if (pool.hosts.get(hostId)?.link.state !== 'connected') continue;
    sums.running += phaseCounts(list).running;
    sums.booting += phaseCounts(list).booting;
    sums.starting += phaseCounts(list).starting;
  }
  return { ...sums, cpuShare: sums.threads > 0 ? busyThreads / sums.threads : 0 };
}

/**
 * An opaque fingerprint of everything that decides where an instance fits, except CPU load. Pools with equal
 * fingerprints refuse the same placements.
 */
export function capacityFingerprint(pool: Pool): string {
  const ofHost = ({ id, link, draining, usage }: PoolHost) => {
    const storages = usage?.storages?.map(({ name, free_mib: freeMib, is_default: isDefault }) => [name, freeMib, isDefault]);
    return [id, link.state, draining, usage?.memory_free_mib, usage?.disk_free_mib, storages, instancesFingerprint(pool, id)].join(' ');
  };

  return [...pool.hosts.values()].map(ofHost).join('\n');
}

/** An opaque fingerprint of a host's instances and their states. */
export function instancesFingerprint(pool: Pool, hostId: string): string {
  return fingerprintList(pool.instances.get(hostId) ?? NO_INSTANCES);
}

const fingerprintList = memoizeByIdentity((list) => list.map((instance) => `${instance.id}${instance.state}${String(instance.generation)}`).join(' '));

const replicationCandidates = memoizeByIdentity((list) => list.filter(needsReplica));

/** The instances that need a replica, but whose disks exist on one host only and would not survive its failure. */
export function listUnreplicatedInstances(pool: Pick<Pool, 'instances' | 'hosts'>): readonly Instance[] {
  const agentIds = new Set([...pool.hosts.values()].map(({ host }) => host?.id));
  const isReplicated = (instance: Instance) => {
    const replica = completeReplica(instance);
    return replica !== undefined && agentIds.has(replica.machine);
  };
  return [...pool.instances.values()].flatMap(replicationCandidates).filter((instance) => !isReplicated(instance));
}

/** Whether the totals may miss running instances: a disconnected host is neither suspended nor known to be empty. */
export function mayHaveUncountedInstances({ hosts, instances }: Pool): boolean {
  const wasEmpty = ({ id, usage }: PoolHost) => usage?.memory_promised_mib === 0 && (instances.get(id) ?? NO_INSTANCES).length === 0;
  return [...hosts.values()].some((host) => host.link.state !== 'connected' && !host.asleep && !wasEmpty(host));
}

/** The number of failed or crashed instances. */
export function countFailedInstances(pool: Pool): number {
  let failed = 0;
  for (const list of pool.instances.values()) failed += phaseCounts(list).failed;
  return failed;
}

/** The largest number of instances on any one host. */
export function largestInstanceCount({ instances }: Pick<Pool, 'instances'>): number {
  let max = 0;
  for (const { length } of instances.values()) max = Math.max(max, length);
  return max;
}
