// What a hardware change cannot do, and what it puts at risk. The host validates again; these checks explain earlier.

import type { HardwareConfig } from '../../../api/generated/contract';
import { fitsHotplugRange } from '../../../domain/elastic';
import { attachmentOf, hasPoolNic, isCustomized, listCdDrives, listMissingSupport, listNics } from '../../../domain/hardware';
import { limitsNetwork } from '../../../domain/limits';
import type { Message } from '../../../domain/message';
import type { MessageKey } from '../../../i18n/en';
import { defaultDiskBus, defaultFirmware, defaultNicModel, machineFamily } from './defaults';
import { macOf, type HardwareContext } from './edits';

/** Disks and CD drives on the two IDE channels. */
const IDE_DEVICES_MAX = 4;

function keysWhere(conditions: Partial<Record<MessageKey, boolean>>): Message[] {
  return (Object.keys(conditions) as MessageKey[]).filter((key) => conditions[key]).map((key) => ({ key }));
}

function listConflicts({ host, instance: { spec }, image }: HardwareContext, config: HardwareConfig): readonly Message[] {
  const { hardware } = config;
  const ideDisks = (hardware.disks ?? []).filter(({ bus }) => bus === 'ide').length;
  const { hotplug: range } = hardware;
  const needsQemu = isCustomized(hardware);
  return [
    ...keysWhere({
      'hardware.conflict.microvm': needsQemu && spec.engine === 'microvm',
      'hardware.conflict.network_limit': needsQemu && limitsNetwork(config),
      'hardware.conflict.ports': spec.ports.length > 0 && !hasPoolNic(config),
      'hardware.conflict.secure_boot': hardware.firmware === 'secure_boot' && machineFamily(hardware) !== 'q35',
      'hardware.conflict.ide': ideDisks > 0 && machineFamily(hardware) !== 'i440fx',
      'hardware.conflict.ide_full': ideDisks > 0 && ideDisks + listCdDrives(hardware, image).length > IDE_DEVICES_MAX,
    }),
    ...(range && !fitsHotplugRange(config)
      ? [{ key: 'elastic.range.outside' as const, values: { vcpus: range.vcpus_max, min: range.memory_min_mib, max: range.memory_max_mib } }]
      : []),
    ...listMissingSupport(hardware, host),
  ];
}

/** Returns why the host would refuse a change. A conflict that exists already does not block an unrelated change. */
export function findConflict(context: HardwareContext, changed: HardwareConfig): Message | undefined {
  const existing = listConflicts(context, context.config).map(({ key }) => key);
  return listConflicts(context, changed).find(({ key }) => !existing.includes(key));
}

/** The settings on which a guest's ability to boot and to reach the network depends, with defaults resolved. */
function resolve(context: HardwareContext, config: HardwareConfig) {
  const { hardware } = config;
  const buses = context.instance.spec.disks.map((_, index) => hardware.disks?.[index]?.bus ?? defaultDiskBus(context, hardware));
  const firmware = hardware.firmware ?? defaultFirmware(context);
  const scsi = buses.includes('scsi') ? (hardware.scsi_controller ?? 'virtio') : undefined;
  return {
    firmware,
    isUefi: firmware && firmware !== 'bios',
    machine: machineFamily(hardware),
    storage: [...buses, scsi].join(),
    cannotBootFromScsi: firmware !== undefined && firmware !== 'bios' && buses[0] === 'scsi' && (scsi === 'lsi' || scsi === 'megasas'),
    bootOrder: JSON.stringify(hardware.boot_order),
    bootsFromDisk: hardware.boot_order?.some(({ kind }) => kind === 'disk') ?? true,
    uuid: hardware.smbios_uuid ?? context.instance.id,
    nics: listNics(config).map((nic, index) => ({
      model: nic.settings.model ?? defaultNicModel(context, hardware),
      mac: macOf(context.instance, config, index),
      needsTap: attachmentOf(nic) !== 'pool',
    })),
    pciDevices: JSON.stringify(hardware.devices?.filter(({ bus }) => bus === 'pci') ?? []),
  };
}

/** Lists the ways in which a change can stop the guest from booting, lock its disk or cut it off the network. */
export function listRisks(context: HardwareContext, changed: HardwareConfig): readonly Message[] {
  const { host, instance, config } = context;
  const [before, after] = [resolve(context, config), resolve(context, changed)];
  const differs = (setting: keyof typeof before) => before[setting] !== after[setting];
  // Positions identify NICs only while none is added or removed.
  const nicDiffers = (setting: 'model' | 'mac') =>
    before.nics.length === after.nics.length && before.nics.some((nic, index) => nic[setting] !== after.nics[index]?.[setting]);
  const tapCount = ({ nics }: typeof before) => nics.filter(({ needsTap }) => needsTap).length;
  const hasTpm = config.hardware.tpm === true;
  const losesTpm = hasTpm && changed.hardware.tpm !== true;
  return keysWhere({
    'hardware.risk.firmware': differs('isUefi'),
    'hardware.risk.secure_boot': differs('firmware') && after.firmware === 'secure_boot',
    'hardware.risk.machine': differs('machine'),
    'hardware.risk.storage': differs('storage'),
    'hardware.risk.scsi_boot': differs('cannotBootFromScsi') && after.cannotBootFromScsi,
    'hardware.risk.no_boot_disk': differs('bootsFromDisk') && !after.bootsFromDisk && instance.spec.disks.length > 0,
    'hardware.risk.tpm': losesTpm,
    'hardware.risk.bitlocker': hasTpm && (['firmware', 'machine', 'storage', 'bootOrder', 'pciDevices'] as const).some(differs),
    'hardware.risk.smbios': differs('uuid'),
    'hardware.risk.nic_model': nicDiffers('model'),
    'hardware.risk.mac': nicDiffers('mac'),
    'hardware.risk.pool_nic': hasPoolNic(config) && !hasPoolNic(changed),
    'hardware.risk.user_mode': host.host?.network === 'user' && tapCount(after) > tapCount(before),
    'hardware.risk.qemu': instance.engine?.kind === 'microvm' && !isCustomized(config.hardware) && isCustomized(changed.hardware),
  });
}
