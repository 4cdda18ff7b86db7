// A host's memory allocation.

import type { Instance, PoolHost } from '../api/generated/contract';
import { reservedMib } from './elastic';
import { holdsMemory, phaseOf } from './lifecycle';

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
