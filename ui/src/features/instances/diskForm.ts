// Form model for adding a disk or growing one.

import { SPEC_BOUNDS, type Bounds, type InstanceSpec, type InstanceUpdate, type Mib } from '../../api/generated/contract';
import { isWithin } from '../../domain/bounds';
import { parseSizeMib } from '../../domain/userInput';

const MIB_PER_GIB = 1024;

export const NEW_DISK_DEFAULT_MIB = 10 * MIB_PER_GIB;

/** Parses a disk size, in GiB unless the text names a unit. */
export function parseDiskSize(text: string): Mib | undefined {
  return parseSizeMib(/\p{Letter}/u.test(text) ? text : `${text} GiB`);
}

/** Formats a size with its unit and without rounding, so that `parseDiskSize` returns it unchanged. */
export function formatDiskSize(size: Mib): string {
  return size % MIB_PER_GIB === 0 ? `${String(size / MIB_PER_GIB)} GiB` : `${String(size)} MiB`;
}

/** The valid sizes of the disk at `index`, which is past the end for a new disk. Disks cannot shrink. */
export function diskSizeBounds({ disks }: InstanceSpec, index: number): Bounds {
  return { ...SPEC_BOUNDS.disk_mib, min: disks[index]?.size_mib ?? SPEC_BOUNDS.disk_mib.min };
}

/**
 * Returns the update that gives the disk at `index` this size, or undefined if the size is invalid or unchanged.
 * `storage` applies to a new disk, and is empty to let the host choose.
 */
export function diskUpdate(spec: InstanceSpec, index: number, size: Mib | undefined, storage: string): InstanceUpdate | undefined {
  const sizes = spec.disks.map((disk) => disk.size_mib);
  if (!isWithin(size, diskSizeBounds(spec, index)) || size === sizes[index]) return undefined;
  if (index < sizes.length) return { disks_mib: sizes.with(index, size) };
  return { disks_mib: [...sizes, size], ...(storage !== '' && { storage }) };
}
