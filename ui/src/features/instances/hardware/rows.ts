// The rows of the Hardware tab, with the differences between the current and the pending hardware.

import type { BootDevice, DeviceRequest, HostDevice } from '../../../api/generated/contract';
import { createHostNamer } from '../../../domain/displayNames';
import { guaranteedMib } from '../../../domain/elastic';
import { formatMib } from '../../../domain/format';
import { attachmentOf, currentHardware, listCdDrives, listNics, type HardwareTarget, type ListPart, type Nic, type SinglePart } from '../../../domain/hardware';
import { formatFixedAddress } from '../../../domain/lanForm';
import { findUsableImage } from '../../../domain/images';
import { describeDiskLimit, describeNetworkLimit } from '../../../domain/limits';
import type { I18n } from '../../../i18n/useI18n';
import { choiceFor, defaultLabel, type ChoicePart } from './choices';
import { defaultBootOrder, defaultDiskBus, defaultNicModel } from './defaults';
import { matchOf, resolveDevices } from './deviceForm';
import { macOf, type HardwareContext } from './edits';
import { formatVlans } from './nicForm';

/** A part of the hardware as one configuration has it. */
interface Part {
  readonly target: HardwareTarget;
  /** Unique among the parts of a configuration. */
  readonly name: string;
  readonly value: string;
  /** Secondary text that is not a setting, and so never pending. */
  readonly note?: string | undefined;
}

export interface HardwareRow extends Omit<Part, 'value'> {
  /** Undefined if the part is added at the next start. */
  readonly current: string | undefined;
  /** Undefined if the part is removed at the next start. */
  readonly next: string | undefined;
}

export const DEVICE_PARTS: readonly HardwareTarget['part'][] = [
  'processor',
  'memory',
  'hotplug',
  'firmware',
  'machine',
  'tpm',
  'scsi',
  'disk',
  'cd',
  'nic',
  'usb',
  'pci',
  'folder',
];
export const OPTION_PARTS: readonly HardwareTarget['part'][] = ['os', 'clock', 'boot_order', 'smbios', 'windows_setup'];

const joinDetails = (...details: readonly (string | false | undefined)[]) => details.filter(Boolean).join(' · ');

export function bootDeviceName({ kind, index }: BootDevice, i18n: I18n): string {
  return i18n.t(`hardware.part.${kind}`, { number: index + 1 });
}

function listSingleParts(context: HardwareContext, i18n: I18n): readonly Part[] {
  const { instance, config } = context;
  const { hardware } = config;
  const { cpu_topology: topology, windows_setup: setup, hotplug } = hardware;
  const single = (part: SinglePart, value: string, note?: string): Part => ({ target: { part }, name: i18n.t(`hardware.part.${part}`), value, note });
  const chosen = (part: SinglePart & ChoicePart, note?: string) => {
    const { value, options } = choiceFor(context, part, 0, i18n);
    return single(part, options.find((option) => option.value === value)?.label ?? value, note);
  };
  const startedWith = (actual: string | undefined, requested: string | undefined) =>
    actual === undefined || actual === requested ? undefined : i18n.t('hardware.started_with', { value: actual });
  const processor = joinDetails(
    i18n.t('instance.vcpu_count', { count: config.vcpus }),
    topology &&
      i18n.t('hardware.topology', {
        sockets: topology.sockets,
        cores: (hotplug?.vcpus_max ?? config.vcpus) / topology.sockets / topology.threads_per_core,
        threads: topology.threads_per_core,
      }),
    hardware.cpu_model,
  );
  const bootOrder = (hardware.boot_order ?? defaultBootOrder(context, hardware)).map((device) => bootDeviceName(device, i18n)).join(' → ');
  const loan = instance.usage?.loan;
  const memory = joinDetails(
    formatMib(config.memory_mib, i18n.locale),
    hardware.guaranteed_memory_mib !== undefined && i18n.t('elastic.guaranteed', { size: guaranteedMib(config) }),
  );
  const range = hotplug
    ? i18n.t('elastic.range', { vcpus: hotplug.vcpus_max, min: hotplug.memory_min_mib, max: hotplug.memory_max_mib })
    : i18n.t('elastic.off');
  const generationId = instance.vm_generation_id && i18n.t('hardware.vm_generation_id', { id: instance.vm_generation_id });
  const hasScsi = hardware.scsi_controller !== undefined || hardware.disks?.some(({ bus }) => bus === 'scsi') === true;
  return [
    single('processor', processor, startedWith(instance.cpu_model, hardware.cpu_model)),
    single('memory', memory, loan && (loan.lacks_balloon ? i18n.t('elastic.no_balloon') : i18n.t('elastic.granted', { size: loan.granted_mib }))),
    ...(context.host.host?.overcommit ? [single('hotplug', range)] : []),
    chosen('firmware'),
    chosen('machine', startedWith(instance.machine_type, hardware.machine_type)),
    ...(hardware.tpm === true ? [single('tpm', i18n.t('hardware.tpm.value'))] : []),
    ...(hasScsi ? [chosen('scsi')] : []),
    chosen('os'),
    chosen('clock'),
    single('boot_order', hardware.boot_order ? bootOrder : defaultLabel(bootOrder || undefined, i18n)),
    single('smbios', hardware.smbios_uuid ?? defaultLabel(instance.id, i18n), generationId),
    ...(setup ? [single('windows_setup', joinDetails(setup.user, setup.locale, setup.edition))] : []),
  ];
}

function describeNetwork(nic: Nic, i18n: I18n): string {
  const { trunk, isolated_network: name = '' } = nic.settings;
  if (attachmentOf(nic) === 'isolated') return i18n.t('hardware.isolated.named', { name });

  const { network: lanName, vlan, fixed_address: fixed } = nic.network.lan ?? {};
  const unnamed = vlan === undefined ? i18n.t(`hardware.attachment.${attachmentOf(nic)}`) : i18n.t('hardware.lan.vlan', { vlan });
  return joinDetails(
    lanName === undefined ? unnamed : i18n.t('network.kind.named', { name: lanName }),
    fixed && i18n.t('lan.address.value', { address: formatFixedAddress(fixed) }),
    fixed?.gateway && i18n.t('lan.gateway.value', { address: fixed.gateway }),
    fixed?.dns && i18n.t('lan.dns.value', { addresses: fixed.dns.join(', ') }),
    trunk && i18n.t('hardware.trunk.value', { vlans: formatVlans(trunk) }),
  );
}

function describeDevice(request: DeviceRequest, device: HostDevice | undefined, i18n: I18n): string {
  const { model, address = '' } = request;
  return joinDetails(device?.name, model, i18n.t(`hardware.match.${matchOf(request)}.value`, { address }));
}

function listEntries(context: HardwareContext, i18n: I18n): readonly Part[] {
  const { host, instance, image, config } = context;
  const { hardware } = config;
  const entry = (part: ListPart, index: number, value: string, note?: string, number = index + 1): Part => ({
    target: { part, index },
    name: i18n.t(`hardware.part.${part}`, { number }),
    value,
    note,
  });
  const disks = instance.spec.disks.map(({ size_mib: size, storage, limit }, index) => {
    const bus = hardware.disks?.[index]?.bus ?? defaultDiskBus(context, hardware);
    const limitText = describeDiskLimit(limit);
    const location = storage ?? i18n.t('hardware.local_disk', { host: createHostNamer(i18n).within(host) });
    return entry(
      'disk',
      index,
      joinDetails(formatMib(size, i18n.locale), hardware.disks?.[index]?.detached === true ? i18n.t('disk.detached') : bus && i18n.t(`hardware.bus.${bus}`)),
      joinDetails(location, limitText && i18n.format(limitText)),
    );
  });
  const drives = listCdDrives(hardware, image).map(({ image: name }, index) => {
    if (name === undefined) return entry('cd', index, i18n.t('hardware.cd.empty'));
    const title = findUsableImage(host, name)?.title;
    return entry('cd', index, title ?? name, title === undefined && name !== instance.spec.image ? i18n.t('hardware.cd.absent') : undefined);
  });
  const nics = listNics(config).map((nic, index, all) => {
    const model = nic.settings.model ?? defaultNicModel(context, hardware);
    const limitText = describeNetworkLimit(nic.network.limit);
    // The host reports one address for each kind of network.
    const isFirstOfKind = all.findIndex((other) => attachmentOf(other) === attachmentOf(nic)) === index;
    const address = { pool: instance.address, lan: instance.lan_address, isolated: undefined }[attachmentOf(nic)];
    const value = joinDetails(
      describeNetwork(nic, i18n),
      model && i18n.t(`hardware.nic_model.${model}`),
      macOf(instance, config, index),
      nic.settings.disconnected && i18n.t('hardware.link.down'),
    );
    return entry('nic', index, value, joinDetails(isFirstOfKind && address, limitText && i18n.format(limitText)));
  });
  const resolved = resolveDevices(context);
  const devices = (hardware.devices ?? []).map((request, index, all) => {
    const number = all.slice(0, index + 1).filter(({ bus }) => (bus === 'usb') === (request.bus === 'usb')).length;
    const note = resolved[index] ? undefined : i18n.t('hardware.device.absent');
    return entry(request.bus === 'usb' ? 'usb' : 'pci', index, describeDevice(request, resolved[index], i18n), note, number);
  });
  const folders = (hardware.shared_folders ?? []).map(({ name, read_only: isReadOnly }, index) => {
    const path = host.host?.hardware?.shared_folders.find((folder) => folder.name === name)?.path;
    return entry('folder', index, joinDetails(name, isReadOnly && i18n.t('hardware.folder.read_only')), path ?? i18n.t('hardware.folder.absent'));
  });
  return [...disks, ...drives, ...nics, ...devices, ...folders];
}

/** Lists the rows for the given kinds of part, in that order. */
export function listRows(context: HardwareContext, parts: readonly HardwareTarget['part'][], i18n: I18n): readonly HardwareRow[] {
  const listParts = (config: HardwareContext['config']) => [listSingleParts, listEntries].flatMap((list) => list({ ...context, config }, i18n));
  const rows = new Map<string, HardwareRow>();
  for (const { value, ...part } of listParts(currentHardware(context.instance))) rows.set(part.name, { ...part, current: value, next: undefined });
  for (const { value, ...part } of listParts(context.config)) {
    const row = rows.get(part.name);
    // A note describes the guest as it runs now.
    rows.set(part.name, row ? { ...row, target: part.target, next: value } : { ...part, current: undefined, next: value });
  }
  return parts.flatMap((part) => [...rows.values()].filter(({ target }) => target.part === part));
}
