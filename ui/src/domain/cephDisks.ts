// Disks on Ceph. They never leave their storage, so their instance can go only to hosts that have attached it.

import type { Instance, PoolHost, Storage } from '../api/generated/contract';
import { listStoragePools } from './storagePools';

type WithSpec = Pick<Instance, 'spec'>;
type WithUsage = Pick<PoolHost, 'usage'>;

/** The Ceph storages that hold disks of an instance on `host`. */
export function listCephStorages({ spec }: WithSpec, host: WithUsage): readonly Storage[] {
  return listStoragePools(host).filter(({ kind, name }) => kind === 'ceph' && spec.disks.some(({ storage }) => storage === name));
}

/** The name of a Ceph storage that holds one of the instance's disks and that `destination` has not attached. */
export function findMissingCephStorage(instance: WithSpec, source: WithUsage, destination: WithUsage): string | undefined {
  return listCephStorages(instance, source).find(({ id }) => listStoragePools(destination).every((storage) => storage.id !== id))?.name;
}

/** The message that says what a failover from the instance's replica loses. */
export function replicationSummaryKey(instance: WithSpec, host: WithUsage) {
  const names = listCephStorages(instance, host).map(({ name }) => name);
  if (names.length === 0) return 'replication.line';
  return instance.spec.disks.every(({ storage }) => storage !== undefined && names.includes(storage)) ? 'replication.line.ceph' : 'replication.line.ceph.mixed';
}
