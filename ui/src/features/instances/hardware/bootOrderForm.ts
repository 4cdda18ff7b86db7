// Form model for the boot order.

import type { BootDevice, HardwareConfig } from '../../../api/generated/contract';
import { defaultBootOrder, numberedBootDevices } from './defaults';
import { withHardware, type HardwareContext } from './edits';

/** A bootable device, and whether the firmware tries it. */
export interface BootEntry {
  readonly device: BootDevice;
  readonly isEnabled: boolean;
}

export function bootDeviceId({ kind, index }: BootDevice): string {
  return `${kind}/${String(index)}`;
}

/** Lists every bootable device: those in the boot order first, and then the others. */
export function listBootEntries(context: HardwareContext): readonly BootEntry[] {
  const { hardware, networks } = context.config;
  const drives = defaultBootOrder(context, hardware);
  const enabled = hardware.boot_order ?? drives;
  const disabled = [...drives, ...numberedBootDevices('nic', networks)].filter((device) => !enabled.map(bootDeviceId).includes(bootDeviceId(device)));
  return [...enabled.map((device) => ({ device, isEnabled: true })), ...disabled.map((device) => ({ device, isEnabled: false }))];
}

/** Swaps the entry at `position` with its neighbour, if it has one on that side. */
export function moveBootEntry(entries: readonly BootEntry[], position: number, step: -1 | 1): readonly BootEntry[] {
  const [entry, neighbour] = [entries[position], entries[position + step]];
  return entry && neighbour ? entries.with(position, neighbour).with(position + step, entry) : entries;
}

/** Returns the configuration with this order, or undefined if no device is enabled. The default order is not stored. */
export function applyBootOrder(context: HardwareContext, entries: readonly BootEntry[]): HardwareConfig | undefined {
  const { config } = context;
  const order = entries.filter(({ isEnabled }) => isEnabled).map(({ device }) => device);
  if (order.length === 0) return undefined;
  const equals = (other: readonly BootDevice[]) => other.map(bootDeviceId).join() === order.map(bootDeviceId).join();
  if (equals(config.hardware.boot_order ?? [])) return config;
  return withHardware(config, { boot_order: equals(defaultBootOrder(context, config.hardware)) ? undefined : order });
}
