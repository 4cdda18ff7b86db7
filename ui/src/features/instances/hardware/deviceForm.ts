// Form model for passing a host's USB or PCI device through to a guest.

import type { DeviceBus, DeviceRequest, HardwareConfig, HostDevice } from '../../../api/generated/contract';
import type { Message } from '../../../domain/message';
import { withEntry, withHardware, type HardwareContext } from './edits';

/** How a request identifies its device: by model, by model and address, or by USB port alone. */
export type DeviceMatch = 'model' | 'device' | 'port';

export const DEVICE_MATCHES: Readonly<Record<'usb' | 'pci', readonly DeviceMatch[]>> = { usb: ['model', 'device', 'port'], pci: ['model', 'device'] };

export function matchOf(request: DeviceRequest | undefined): DeviceMatch {
  if (request?.address === undefined) return 'model';
  return request.model === undefined && request.bus === 'usb' ? 'port' : 'device';
}

/** Returns the host's device for each request, or undefined for a request that no free device satisfies. */
export function resolveDevices({ host, instance, config }: HardwareContext): readonly (HostDevice | undefined)[] {
  const requests = config.hardware.devices ?? [];
  const devices = host.host?.hardware?.devices ?? [];
  const unclaimed = new Set([
    ...devices.filter(({ used_by: user }) => user === instance.id),
    ...devices.filter(({ used_by: user, obstacle }) => user === null && obstacle === null),
  ]);
  const claim = ({ bus, model, address }: DeviceRequest) => {
    const found = [...unclaimed].find(
      (device) => device.bus === bus && (model ?? device.model) === device.model && (address ?? device.address) === device.address,
    );
    if (found) unclaimed.delete(found);
    return found;
  };
  // A request for any device of a model must not take the device that another one names.
  const named = requests.map((request) => (request.address === undefined ? undefined : claim(request)));
  return requests.map((request, index) => (request.address === undefined ? claim(request) : named[index]));
}

/** A host's device, and why the instance cannot have it. */
export interface DeviceOption {
  readonly device: HostDevice;
  readonly disabledReason: Message | undefined;
}

/** Lists the host's devices for the request at `index`, the available ones first. */
export function listDeviceOptions(context: HardwareContext, bus: DeviceBus, index: number, instanceName: (id: string) => string): readonly DeviceOption[] {
  const attached = resolveDevices(context).filter((_, other) => other !== index);
  const disabledReason = (device: HostDevice): Message | undefined => {
    if (device.obstacle !== null) return { key: `devices.obstacle.${device.obstacle}` };
    if (attached.includes(device)) return { key: 'hardware.device.attached' };
    return device.used_by === null || device.used_by === context.instance.id
      ? undefined
      : { key: 'hardware.device.used', values: { name: instanceName(device.used_by) } };
  };
  const options = (context.host.host?.hardware?.devices ?? [])
    .filter((device) => device.bus === bus)
    .map((device) => ({ device, disabledReason: disabledReason(device) }));
  return options.sort((a, b) => Number(a.disabledReason !== undefined) - Number(b.disabledReason !== undefined));
}

export function applyDevice(config: HardwareConfig, index: number, { bus, model, address }: HostDevice, match: DeviceMatch): HardwareConfig {
  const request = { bus, ...(match !== 'port' && { model }), ...(match !== 'model' && { address }) };
  return withHardware(config, { devices: withEntry(config.hardware.devices ?? [], index, request) });
}
