import { expect, it } from 'vitest';

import type { Instance, PoolHost, Storage } from '../api/generated/contract';
import { buildInstance, SCENES } from '../platform/testing/scenes';
import { findMissingCephStorage, replicationSummaryKey } from './cephDisks';
import { listDestinationsFor, migrationDisabledReason } from './migration';
import { poolFromSnapshot } from './pool';

const scene = poolFromSnapshot(SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] });
const vms: Storage = {
  id: 'a',
  name: 'vms',
  kind: 'ceph',
  path: 'rbd:vms',
  state: 'ready',
  total_mib: 4096,
  promised_mib: 0,
  free_mib: 4096,
  available_mib: 4096,
};

function hostWith(name: string, storages: Storage[]): PoolHost {
  const host = [...scene.hosts.values()].find((candidate) => candidate.name === name);
  if (!host?.usage) throw new Error(name);
  return { ...host, usage: { ...host.usage, storages } };
}

function instanceOn(...storages: (string | undefined)[]): Instance {
  const instance = buildInstance({ number: 9, host: 3, name: 'db', mib: 512, snapshots: [] });
  return { ...instance, spec: { ...instance.spec, disks: storages.map((storage) => (storage === undefined ? { size_mib: 64 } : { size_mib: 64, storage })) } };
}

const source = hostWith('borea', [vms]);
const poolWith = (destination: PoolHost) => ({ hosts: new Map([source, destination].map((host) => [host.id, host])) });

it('recognizes a Ceph storage by its id, not by its name', () => {
  expect(findMissingCephStorage(instanceOn('vms'), source, hostWith('workbench', [{ ...vms, name: 'other' }]))).toBeUndefined();
  expect(findMissingCephStorage(instanceOn('vms'), source, hostWith('workbench', [{ ...vms, id: 'b' }]))).toBe('vms');
});

it('offers only hosts that have attached the storage', () => {
  const without = poolWith(hostWith('workbench', []));
  expect(listDestinationsFor(without, source, instanceOn('vms'))).toEqual([]);
  expect(migrationDisabledReason(without, source, instanceOn('vms'))).toEqual({ key: 'migration.blocked.ceph', values: { storage: 'vms' } });
  expect(migrationDisabledReason(without, source, instanceOn(undefined))).toBeUndefined();
  expect(migrationDisabledReason(poolWith(hostWith('workbench', [vms])), source, instanceOn('vms'))).toBeUndefined();
});

it('promises no loss only if every disk is on Ceph', () => {
  const keys = [instanceOn(undefined), instanceOn('vms', undefined), instanceOn('vms', 'vms')].map((instance) => replicationSummaryKey(instance, source));
  expect(keys).toEqual(['replication.line', 'replication.line.ceph.mixed', 'replication.line.ceph']);
});
