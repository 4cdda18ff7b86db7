// Reads an instance's virtual hardware and resolves its defaults.

import type { CdDrive, Hardware, HardwareConfig, Image, Instance, InstanceSpec, NetworkSpec, NicHardware, PoolHost } from '../api/generated/contract';
import type { Message } from './message';

/** The parts of the hardware that exist at most once. */
export type SinglePart =
  | 'processor'
  | 'memory'
  | 'hotplug'
  | 'firmware'
  | 'machine'
  | 'tpm'
  | 'scsi'
  | 'os'
  | 'clock'
  | 'boot_order'
  | 'smbios'
  | 'windows_setup';

/** The parts that are entries of a list. USB and PCI devices share one list. */
export type ListPart = 'disk' | 'cd' | 'nic' | 'usb' | 'pci' | 'folder';

/** The parts that the user can add, apart from disks, which have a form of their own. */
export type AddablePart = Exclude<ListPart, 'disk'> | 'tpm';

/** One part of an instance's hardware. An `index` past the end of its list stands for a new entry. */
export interface HardwareTarget {
  readonly part: SinglePart | ListPart;
  readonly index?: number;
}

/** A spec or a hardware configuration. */
type WithNics = Pick<InstanceSpec, 'networks' | 'hardware'>;

/** A NIC, whose settings the API keeps in two parallel lists. */
export interface Nic {
  readonly network: NetworkSpec;
  readonly settings: NicHardware;
}

export const NIC_ATTACHMENTS = ['pool', 'lan', 'isolated'] as const;
export type NicAttachment = (typeof NIC_ATTACHMENTS)[number];

/** The hardware that the guest has now. */
export function currentHardware({ spec: { vcpus, memory_mib: memory, networks, hardware = {} } }: Pick<Instance, 'spec'>): HardwareConfig {
  return { vcpus, memory_mib: memory, networks, hardware };
}

/** The hardware that the guest has after its next start. Edits build on this, so that they keep pending changes. */
export function nextHardware(instance: Pick<Instance, 'spec' | 'pending_hardware'>): HardwareConfig {
  return instance.pending_hardware ?? currentHardware(instance);
}

/** Whether a hardware section sets anything, which only QEMU supports. */
export function isCustomized(hardware: Hardware | undefined): boolean {
  return Object.keys(hardware ?? {}).length > 0;
}

export function listNics({ networks, hardware }: WithNics): readonly Nic[] {
  return networks.map((network, index) => ({ network, settings: hardware?.nics?.[index] ?? {} }));
}

export function attachmentOf({ network, settings }: Nic): NicAttachment {
  if (network.lan) return 'lan';
  return settings.isolated_network === undefined ? 'pool' : 'isolated';
}

/** Whether the instance has a NIC on the pool network, or on the user-mode network that stands in for it. */
export function hasPoolNic(spec: WithNics): boolean {
  return listNics(spec).some((nic) => attachmentOf(nic) === 'pool');
}

function isOnPlainLan({ network: { lan } }: Nic): boolean {
  return lan !== undefined && lan.network === undefined && lan.fixed_address === undefined;
}

/**
 * Whether the NICs are laid out as an access mode creates them: one on the pool network and at most a plain one on
 * the LAN. Only then can a change of the access mode add or remove a NIC without losing settings.
 */
export function hasStandardNics(spec: WithNics): boolean {
  const [first, ...others] = listNics(spec);
  const bootsFromOther = spec.hardware?.boot_order?.some(({ kind, index }) => kind === 'nic' && index > 0) ?? false;
  const areOthersPlain = others.length <= 1 && others.every(isOnPlainLan) && (spec.hardware?.nics?.length ?? 0) <= 1;
  return (first === undefined || attachmentOf(first) === 'pool') && areOthersPlain && !bootsFromOther;
}

/** Whether no NIC has a link, as during the test boot of an imported VM. */
export function isOffline(spec: WithNics): boolean {
  return spec.networks.length > 0 && listNics(spec).every(({ settings }) => settings.disconnected === true);
}

/** Whether the guest uses a device or a folder of its host, whose state cannot be saved or migrated. */
export function hasPassthrough({ hardware }: InstanceSpec): boolean {
  return hardware?.devices !== undefined || hardware?.shared_folders !== undefined;
}

/** Whether an image can be inserted into a CD drive. */
export function isCd(image: Image): boolean {
  return image.is_installer === true || image.is_data_cd === true;
}

/** The CD drives. Unless the hardware lists them, an instance whose image is a CD has one drive with that CD. */
export function listCdDrives(hardware: Hardware, image: Image | undefined): readonly CdDrive[] {
  return hardware.cd_drives ?? (image && isCd(image) ? [{ image: image.name }] : []);
}

/** Whether an instance was created from an image or has it in a CD drive. */
export function usesImage({ image, hardware }: InstanceSpec, name: string): boolean {
  return image === name || [...(hardware?.cd_drives ?? []), ...(hardware?.disks ?? [])].some((entry) => entry.image === name);
}

/** The name from which to guess the emblem of an instance's operating system. */
export function osHintOf({ image, hardware }: InstanceSpec): string {
  return hardware?.os === 'windows' || image === '' ? (hardware?.os ?? '') : image;
}

/** Returns why the hardware of a host's instances cannot be changed, or undefined if it can. */
export function hardwareDisabledReason({ link }: PoolHost): Message | undefined {
  return link.state === 'connected' ? undefined : { key: 'blocked.link' };
}

/** Lists what the hardware needs that a host has not installed, each with its remedy. */
export function listMissingSupport({ firmware, tpm }: Hardware, { name, host }: PoolHost): readonly Message[] {
  const support = host?.hardware;
  if (!support) return [];
  const values = { host: name };
  const missing: Message[] = [];
  if ((firmware === 'uefi' || firmware === 'secure_boot') && !support.firmware.includes(firmware))
    missing.push({ key: `hardware.missing.${firmware}`, values });
  if (tpm === true && !support.tpm) missing.push({ key: 'hardware.missing.tpm', values });
  return missing;
}
