// The values that apply where the hardware section sets none. Undefined means that the image decides.

import type { BootDevice, BootDeviceKind, ClockBase, DiskBus, Firmware, Hardware, NicModel } from '../../../api/generated/contract';
import { listCdDrives } from '../../../domain/hardware';
import type { HardwareContext } from './edits';

function hasVirtioDrivers({ instance: { spec }, image }: HardwareContext, { os }: Hardware): boolean | undefined {
  if (os !== undefined) return os === 'linux';
  return spec.image === '' || spec.first_boot !== undefined || image?.has_kernel === true ? true : undefined;
}

export function defaultDiskBus(context: HardwareContext, hardware: Hardware): DiskBus | undefined {
  const isVirtio = hasVirtioDrivers(context, hardware);
  return isVirtio === undefined ? undefined : isVirtio ? 'virtio' : 'sata';
}

export function defaultNicModel(context: HardwareContext, hardware: Hardware): NicModel | undefined {
  const isVirtio = hasVirtioDrivers(context, hardware);
  return isVirtio === undefined ? undefined : isVirtio ? 'virtio' : 'e1000e';
}

export function defaultFirmware({ instance }: HardwareContext): Firmware | undefined {
  return instance.spec.image === '' ? 'bios' : undefined;
}

export function defaultClock({ os }: Hardware): ClockBase {
  return os === 'windows' ? 'local' : 'utc';
}

export function machineFamily({ machine_type: type = 'q35' }: Hardware): 'q35' | 'i440fx' {
  return type.includes('i440fx') ? 'i440fx' : 'q35';
}

export function numberedBootDevices(kind: BootDeviceKind, devices: readonly unknown[]): BootDevice[] {
  return devices.map((_, index) => ({ kind, index }));
}

export function defaultBootOrder({ instance, image }: HardwareContext, hardware: Hardware): BootDevice[] {
  return [...numberedBootDevices('disk', instance.spec.disks), ...numberedBootDevices('cd', listCdDrives(hardware, image))];
}
