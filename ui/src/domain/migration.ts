// Rules for migrating and replicating instances: eligible destinations, replica placement and downtime.

import type { HostInfo, Instance, InstanceMigration, PoolHost } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { lacksVmGenerationId } from './agentRevision';
import { findMissingCephStorage } from './cephDisks';
import { reservedMib } from './elastic';
import { hasPassthrough } from './hardware';
import { totalDiskMib } from './limits';
import { describeMissingClusterNetwork } from './clusterNetwork';
import type { Message } from './message';
import { findInstance, type Pool } from './pool';
import { sealedReason } from './rehearsal';
import { completeReplica, needsReplica } from './replicas';
import { disksReservedReason } from './restoring';
import { listStorageRooms } from './storageChoice';
import { listStoragePools } from './storagePools';
import { SYNCHRONOUS_INTERVAL, synchronousDisabledReason } from './synchronousReplication';

/** Selectable replication intervals. */
export const REPLICATION_INTERVALS_MINUTES = [5, 15, 60, 1440] as const;
export const DEFAULT_REPLICATION_INTERVAL_MINUTES = 15;

/** Finds a host by its agent id, which is how hosts refer to each other. */
export function findHostByAgentId(pool: Pick<Pool, 'hosts'>, agentId: string): PoolHost | undefined {
  return [...pool.hosts.values()].find((host) => host.host?.id === agentId);
}

function listPeers(pool: Pick<Pool, 'hosts'>, source: PoolHost): readonly PoolHost[] {
  if (!source.host?.links) return [];
  return [...pool.hosts.values()].filter((host) => host.id !== source.id && host.link.state === 'connected' && host.host?.links !== undefined);
}

/** The hosts that can receive an instance or replica from `source`: its connected cluster peers that run the same guests. */
export function listDestinations(pool: Pick<Pool, 'hosts'>, source: PoolHost): readonly PoolHost[] {
  return listPeers(pool, source).filter(({ host }) => host?.arch === source.host?.arch && host?.witness !== true);
}

/** Those of the destinations that can reach the instance's disks on Ceph. */
export function listDestinationsFor(pool: Pick<Pool, 'hosts'>, source: PoolHost, instance: Pick<Instance, 'spec'>): readonly PoolHost[] {
  return listDestinations(pool, source).filter((host) => findMissingCephStorage(instance, source, host) === undefined);
}

/** An instance to replicate, with the ids of its source and destination hosts. */
export interface ReplicaPlacement {
  readonly instance: Instance;
  readonly from: string;
  readonly to: string;
}

/**
 * Tracks each host's remaining capacity as replicas are assigned: its free disk space, and per source host the memory
 * it would have left if that source failed.
 */
function createReplicaAllocator(pool: Pool) {
  const reservedDisk = new Map<string, number>();
  const reservedMemory = new Map<string, number>();
  const pairKey = (sourceId: string, destination: PoolHost) => `${sourceId} ${destination.id}`;
  const requiredMemory = (instance: Instance, destination: PoolHost) => reservedMib(instance) + (destination.host?.instance_overhead_mib ?? 0);
  const freeDisk = (host: PoolHost) => {
    const rooms = listStorageRooms(host, 'available').filter(({ isDefault, isLocal }) => isDefault || isLocal);
    return rooms.reduce((sum, { freeMib }) => sum + freeMib, 0) - (reservedDisk.get(host.id) ?? 0);
  };
  const freeMemory = (sourceId: string, destination: PoolHost) =>
    (destination.usage?.memory_free_mib ?? 0) - (reservedMemory.get(pairKey(sourceId, destination)) ?? 0);
  const reserveMemory = (instance: Instance, sourceId: string, destination: PoolHost) =>
    reservedMemory.set(pairKey(sourceId, destination), (reservedMemory.get(pairKey(sourceId, destination)) ?? 0) + requiredMemory(instance, destination));
  for (const [sourceId, instances] of pool.instances) {
    for (const instance of instances) {
      const replicaHost = instance.copy && findHostByAgentId(pool, instance.copy.machine);
      if (replicaHost) reserveMemory(instance, sourceId, replicaHost);
    }
  }
  return {
    take: (instance: Instance, sourceId: string, destination: PoolHost) => {
      reservedDisk.set(destination.id, (reservedDisk.get(destination.id) ?? 0) + totalDiskMib(instance.spec));
      reserveMemory(instance, sourceId, destination);
    },
    best: (instance: Instance, sourceId: string, candidates: readonly PoolHost[]): PoolHost | undefined => {
      const byDisk = [...candidates].sort((a, b) => freeDisk(b) - freeDisk(a));
      const withDiskSpace = byDisk
        .filter((candidate) => freeDisk(candidate) > totalDiskMib(instance.spec))
        .sort((a, b) => freeMemory(sourceId, b) - freeMemory(sourceId, a));
      const withMemory = withDiskSpace.filter((candidate) => freeMemory(sourceId, candidate) >= requiredMemory(instance, candidate));
      const preferred = withMemory.length > 0 ? withMemory : withDiskSpace;
      // This computer comes last because it is switched off more often. If no disk can hold the full size, the data
      // actually written may still fit.
      return preferred.find((candidate) => candidate.address.kind !== 'local') ?? preferred[0] ?? byDisk[0];
    },
  };
}

/**
 * Chooses a replica host for each instance: the requested host, or otherwise the current replica host. The remaining
 * replicas go to the host with enough disk space that would have the most memory left after a failover. This computer
 * comes last.
 */
export function placeReplicas(
  pool: Pool,
  ids: readonly string[],
  requestedHostId?: string,
  isSynchronous = false,
): { readonly placements: readonly ReplicaPlacement[]; readonly skipped: readonly { readonly instance: Instance; readonly reason: Message }[] } {
  const placements: ReplicaPlacement[] = [];
  const skipped: { instance: Instance; reason: Message }[] = [];
  const allocator = createReplicaAllocator(pool);
  for (const id of ids) {
    const located = findInstance(pool, id);
    if (!located) continue;
    const { host, instance } = located;
    const candidates = listDestinationsFor(pool, host, instance);
    const replicaHost = instance.copy && findHostByAgentId(pool, instance.copy.machine);
    const destination =
      candidates.find((candidate) => candidate.id === (requestedHostId ?? replicaHost?.id)) ??
      (requestedHostId === undefined ? allocator.best(instance, host.id, candidates) : undefined);
    const reason =
      replicationDisabledReason(pool, host, instance) ?? (isSynchronous && destination ? synchronousDisabledReason(instance, host, destination) : undefined);
    const requested = requestedHostId === undefined ? undefined : pool.hosts.get(requestedHostId);
    const storage = requested && findMissingCephStorage(instance, host, requested);
    if (reason) skipped.push({ instance, reason });
    else if (storage !== undefined) skipped.push({ instance, reason: { key: 'migration.no_ceph', values: { storage } } });
    else if (!destination) skipped.push({ instance, reason: { key: 'replication.bulk.same_host' } });
    else {
      placements.push({ instance, from: host.id, to: destination.id });
      if (destination !== replicaHost) allocator.take(instance, host.id, destination);
    }
  }
  return { placements, skipped };
}

/** Returns why an instance cannot be replicated, or undefined if it can. */
export function replicationDisabledReason(pool: Pool, host: PoolHost, instance: Instance): Message | undefined {
  if (instance.spec.placement?.keeps_data === true) return { key: 'stacks.stateful.no_replica' };
  if (instance.spec.placement?.service !== undefined) return { key: 'replication.bulk.member' };
  if (instance.left_of !== undefined) return { key: 'replication.bulk.orphan' };
  if (totalDiskMib(instance.spec) === 0) return { key: 'replication.bulk.diskless' };
  return migrationDisabledReason(pool, host, instance);
}

export function describeReplicationInterval(minutes: number, i18n: Pick<I18n, 't'>): string {
  if (minutes === SYNCHRONOUS_INTERVAL) return i18n.t('sync.schedule');
  if (minutes === 60) return i18n.t('replication.every.hour');
  if (minutes === 1440) return i18n.t('replication.every.day');
  return i18n.t('replication.every', { count: minutes });
}

/** Whether a migration is in progress. */
export function isMigrating(migration: InstanceMigration | undefined): migration is InstanceMigration {
  return migration !== undefined && migration.step !== 'failed' && migration.step !== 'unknown';
}

/** Whether an instance is on a host, or still migrating. False once a migration to that host has failed or was cancelled. */
export function isAtOrBoundFor(pool: Pool, instanceId: string, hostId: string): boolean {
  const found = findInstance(pool, instanceId);
  return found !== undefined && (found.host.id === hostId || isMigrating(found.instance.moving));
}

/** Returns why an instance cannot migrate to any host, or undefined if it can. */
export function migrationDisabledReason(pool: Pick<Pool, 'hosts'>, host: PoolHost, instance: Instance): Message | undefined {
  const { spec, state, moving: migration } = instance;
  if (instance.rehearsal) return sealedReason(instance);
  if (host.link.state !== 'connected') return { key: 'blocked.link' };
  if (isMigrating(migration)) return { key: 'migration.blocked.migrating' };
  const reserved = disksReservedReason(instance);
  if (reserved) return reserved;
  if (state === 'creating' || state === 'deleting') return { key: `blocked.${state}` };
  if (spec.hardware?.devices?.some(({ address }) => address !== undefined)) return { key: 'migration.blocked.device' };
  const [peer] = listDestinations(pool, host);
  if (!peer) return listPeers(pool, host).length > 0 ? { key: 'migration.blocked.architecture' } : describeMissingClusterNetwork(pool.hosts.values(), host);
  const storage = findMissingCephStorage({ spec }, host, peer);
  return storage !== undefined && listDestinationsFor(pool, host, { spec }).length === 0 ? { key: 'migration.blocked.ceph', values: { storage } } : undefined;
}

/**
 * Estimates the downtime at the end of a live migration, or returns undefined if it is negligible. A microVM's memory
 * is transferred as a file; the estimate assumes a 1 Gbit/s network.
 */
export function estimateDowntimeMs({ engine, spec }: Instance): number | undefined {
  return engine?.kind === 'microvm' ? 1000 + spec.memory_mib * 12 : undefined;
}

/** Whether the instance's display has a shared clipboard, which prevents QEMU from migrating or saving guest memory. */
export function hasClipboard({ has_screen: hasScreen, spec }: Instance): boolean {
  return hasScreen === true && !spec.first_boot && spec.image !== '' && !spec.hardware?.tpm && spec.hardware?.os !== 'windows';
}

const HOST_DEPENDENT_CPU_MODELS = ['host', 'max'];
const CPU_VENDORS = ['intel', 'amd', 'hygon'];

/** Whether a guest under KVM can continue on the destination's CPU: the same one, or one of the same vendor that supports the guest's model and features. */
function isCpuCompatible({ engine, cpu_model: model, cpu_features: features = [] }: Instance, source: HostInfo, destination: HostInfo): boolean {
  if (source.cpu_model === destination.cpu_model) return true;
  if (engine?.kind !== 'qemu' || model === undefined || HOST_DEPENDENT_CPU_MODELS.includes(model)) return false;
  const hasSameVendor = CPU_VENDORS.some((vendor) => [source, destination].every((host) => host.cpu_model.toLowerCase().includes(vendor)));
  const hasFeatures = features.every((feature) => destination.hardware?.cpu_features?.includes(feature) === true);
  return hasSameVendor && hasFeatures && destination.hardware?.cpu_models.includes(model) === true;
}

/**
 * Returns why a running instance must restart to migrate, or undefined if it can migrate live. The hosts apply the
 * same rules.
 */
export function migrationRestartReason(instance: Instance, source: PoolHost, destination: PoolHost): Message | undefined {
  if (!instance.wanted_running) return undefined;
  if (instance.engine?.kind === 'microvm' && instance.spec.networks.some((network) => network.lan != null)) return { key: 'migration.restart.lan' };
  if (hasPassthrough(instance.spec)) return { key: 'migration.restart.passthrough' };
  if (hasClipboard(instance)) return { key: 'migration.restart.clipboard' };
  if (instance.migration_blocker !== undefined) return { key: 'migration.restart.blocker' };
  if (instance.vm_generation_id !== undefined && lacksVmGenerationId(destination)) return { key: 'migration.restart.agent' };
  const [sourceInfo, destinationInfo] = [source.host, destination.host];
  if (!sourceInfo || !destinationInfo) return undefined;
  const isEmulated = !sourceInfo.hardware_virtualization.available;
  if (isEmulated !== !destinationInfo.hardware_virtualization.available) return { key: 'migration.restart.cpu' };
  return isEmulated || isCpuCompatible(instance, sourceInfo, destinationInfo) ? undefined : { key: 'migration.restart.cpu' };
}

/** The option that lets a migration restart its guest, if the preview has announced that. No other migration may. */
export function announcedRestart(pool: Pool, instanceId: string, destinationId: string): { readonly allow_restart?: true } {
  const found = findInstance(pool, instanceId);
  const destination = pool.hosts.get(destinationId);
  return found && destination && migrationRestartReason(found.instance, found.host, destination) ? { allow_restart: true } : {};
}

/** Whether a connected host could start an instance of a failed one from its own disks. Those on Ceph need a replica. */
export function canTakeOverDisks(pool: Pool, instance: Instance, failed: PoolHost): boolean {
  const storages = instance.spec.disks.map((disk) => listStoragePools(failed).find(({ name, kind }) => name === disk.storage && kind !== 'ceph'));
  const reachesAll = (host: PoolHost) => storages.every((storage) => listStoragePools(host).some(({ id, state }) => id === storage?.id && state === 'ready'));
  const hasOwnData = needsReplica(instance) || instance.spec.placement?.keeps_data === true;

  return hasOwnData && [...pool.hosts.values()].some((host) => host.id !== failed.id && host.link.state === 'connected' && reachesAll(host));
}

/** Splits a failed host's instances with disks by whether another host can start them, from a replica or shared storage. */
export function partitionByRecoverability(
  pool: Pool,
  hostId: string,
): { readonly recoverable: readonly Instance[]; readonly unrecoverable: readonly Instance[] } {
  const failed = pool.hosts.get(hostId);
  const withDisks = (pool.instances.get(hostId) ?? []).filter(({ spec }) => spec.disks.length > 0);
  const isRecoverable = (instance: Instance) => {
    const hasCopy = findReplicaHost(pool, instance) !== undefined || (failed !== undefined && canTakeOverDisks(pool, instance, failed));
    return findInstance(pool, instance.id) !== undefined && hasCopy;
  };
  return { recoverable: withDisks.filter(isRecoverable), unrecoverable: withDisks.filter((instance) => !isRecoverable(instance)) };
}

/** The host that stores an instance's replica, if it is connected. */
export function findReplicaHost(pool: Pool, instance: Instance): PoolHost | undefined {
  const replica = completeReplica(instance);
  const host = replica && findHostByAgentId(pool, replica.machine);
  return host?.link.state === 'connected' ? host : undefined;
}
