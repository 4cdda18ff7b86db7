// A host's memory allocation and free disk space.

import type { HostUsage, Instance, PoolHost } from '../api/generated/contract';
import { reservedMib } from './elastic';
import { holdsMemory, phaseOf } from './lifecycle';

/** Upper limit of the low disk space threshold, which is otherwise 5% of the disk. */
const LOW_DISK_CAP_MIB = 10_240;

/**
 * Returns a host's free disk space if it is low, or undefined if it is sufficient or unknown. Instances are paused
 * when the disk is full.
 */
export function lowDiskSpaceMib(usage: HostUsage | null | undefined): number | undefined {
  const available = usage?.disk_available_mib;
  if (!usage || available === undefined) return undefined;
  return available < Math.min(LOW_DISK_CAP_MIB, usage.disk_total_mib / 20) ? available : undefined;
}

/**
 * Allocatable memory that is neither allocated nor free: the hypervisor overhead of the running instances and of the
 * next one.
 */
export function hypervisorOverheadMib({ host, usage }: PoolHost): number {
  return host && usage ? Math.max(0, host.memory_offered_mib - usage.memory_promised_mib - usage.memory_free_mib) : 0;
}

/**
 * The memory allocated on a host. A disconnected host's last report predates any failover, so instances that now run
 * on other hosts are excluded.
 */
export function allocatedMemoryMib({ link, usage }: PoolHost, instances: readonly Instance[]): number {
  const reported = usage?.memory_promised_mib ?? 0;
  if (link.state === 'connected') return reported;
  return Math.min(
    reported,
    instances.reduce((sum, instance) => sum + (holdsMemory(phaseOf(instance)) ? reservedMib(instance) : 0), 0),
  );
}
