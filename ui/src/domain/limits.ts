// An instance's disk size and its disk and network rate limits.

import type { DiskLimit, InstanceSpec, NetworkLimit } from '../api/generated/contract';
import type { Message } from './message';

/** The combined size of an instance's disks. */
export function totalDiskMib({ disks }: Pick<InstanceSpec, 'disks'>): number {
  return disks.reduce((sum, { size_mib: size }) => sum + size, 0);
}

/** Whether any NIC has a rate limit, which only a microVM can enforce. */
export function limitsNetwork({ networks }: Pick<InstanceSpec, 'networks'>): boolean {
  return networks.some(({ limit }) => limit !== undefined && Object.keys(limit).length > 0);
}

/** Describes a disk rate limit. Returns undefined if there is none. */
export function describeDiskLimit(limit: DiskLimit | undefined): Message | undefined {
  const speed = limit?.mib_per_second;
  const requests = limit?.requests_per_second;
  if (speed !== undefined && requests !== undefined) return { key: 'instance.disk.limit.both', values: { speed, requests } };
  if (speed !== undefined) return { key: 'instance.disk.limit.speed', values: { speed } };
  if (requests !== undefined) return { key: 'instance.disk.limit.requests', values: { requests } };
  return undefined;
}

/** Describes a network rate limit. Returns undefined if there is none. */
export function describeNetworkLimit(limit: NetworkLimit | undefined): Message | undefined {
  const speed = limit?.mbit_per_second;
  const frames = limit?.frames_per_second;
  if (speed !== undefined && frames !== undefined) return { key: 'instance.network.limit.both', values: { speed, frames } };
  if (speed !== undefined) return { key: 'instance.network.limit.speed', values: { speed } };
  if (frames !== undefined) return { key: 'instance.network.limit.frames', values: { frames } };
  return undefined;
}
