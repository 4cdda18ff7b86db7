// Memory guarantees and live resizing, by the same rules as the agent's.

import type { HardwareConfig, Instance, InstanceSpec } from '../api/generated/contract';

export const GUARANTEED_MIN_MIB = 128;
export const HOTPLUG_LIMITS = { vcpus: 240, memoryMib: 262_144, stepMib: 128 } as const;

type Sized = Pick<InstanceSpec, 'memory_mib' | 'hardware'>;

/** The memory that a host reserves for a running instance. A balloon cannot take hot-plugged memory. */
export function guaranteedMib({ memory_mib: size, hardware }: Sized): number {
  const plugged = size - (hardware?.hotplug?.memory_min_mib ?? size);
  return Math.min(size, (hardware?.guaranteed_memory_mib ?? size) + plugged);
}

/** The memory that admission counts for a running instance. */
export function reservedMib({ spec, usage }: Pick<Instance, 'spec' | 'usage'>): number {
  return usage?.loan?.lacks_balloon === true ? spec.memory_mib : guaranteedMib(spec);
}

/** Whether the size lies on the hot-plug range, if there is one. */
export function fitsHotplugRange({ vcpus, memory_mib: size, hardware: { hotplug } }: HardwareConfig): boolean {
  if (!hotplug) return true;
  const { vcpus_max: vcpusMax, memory_min_mib: min, memory_max_mib: max } = hotplug;
  return vcpus <= vcpusMax && min <= size && size <= max && [size, max].every((mib) => (mib - min) % HOTPLUG_LIMITS.stepMib === 0);
}

/** Whether a running guest can take over `next` without a restart, because only its size differs. */
export function isLiveResize(current: HardwareConfig, next: HardwareConfig): boolean {
  const fixedParts = ({ networks, hardware: { guaranteed_memory_mib: guarantee, ...rest } }: HardwareConfig) =>
    JSON.stringify([networks, guarantee === undefined, { ...rest, share_pages: undefined }]);
  const isReachable = current.hardware.hotplug ? next.vcpus >= current.vcpus : next.vcpus === current.vcpus && next.memory_mib === current.memory_mib;
  return isReachable && fixedParts(current) === fixedParts(next);
}
