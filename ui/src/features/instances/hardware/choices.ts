// The parts of the hardware that are one choice from a list.

import type { ClockBase, DiskBus, Firmware, GuestOs, HardwareConfig, ScsiController } from '../../../api/generated/contract';
import type { I18n } from '../../../i18n/useI18n';
import { defaultClock, defaultDiskBus, defaultFirmware } from './defaults';
import { withDisk, withHardware, type HardwareContext } from './edits';

export type ChoicePart = 'firmware' | 'machine' | 'scsi' | 'os' | 'clock' | 'disk';

/** A setting and its options. The empty value stands for the default. */
export interface Choice {
  readonly value: string;
  readonly options: readonly { readonly value: string; readonly label: string }[];
  readonly apply: (value: string) => HardwareConfig;
}

const FIRMWARE: readonly Firmware[] = ['bios', 'uefi', 'secure_boot'];
const SCSI_CONTROLLERS: readonly ScsiController[] = ['virtio', 'pvscsi', 'lsi', 'megasas'];
const GUEST_SYSTEMS: readonly GuestOs[] = ['linux', 'windows', 'other'];
const CLOCKS: readonly ClockBase[] = ['utc', 'local'];
const DISK_BUSES: readonly DiskBus[] = ['virtio', 'scsi', 'sata', 'ide'];

/** Names a default together with its effective value, if that is known. */
export function defaultLabel(effective: string | undefined, i18n: I18n): string {
  return effective === undefined ? i18n.t('hardware.default') : i18n.t('hardware.default.is', { value: effective });
}

/** Describes a part's setting in `context.config`. `index` selects the disk. */
export function choiceFor(context: HardwareContext, part: ChoicePart, index: number, i18n: I18n): Choice {
  const { config, instance } = context;
  const { hardware } = config;
  const choice = <Value extends string>(
    values: readonly Value[],
    [current, fallback]: readonly [Value | undefined, Value | undefined],
    label: (value: Value) => string,
    apply: (value: Value | undefined) => HardwareConfig,
  ): Choice => {
    // A value that was set through the API stays selectable.
    const offered = [...new Set([...values, ...(current === undefined ? [] : [current])])];
    return {
      value: current ?? '',
      options: [{ value: '', label: defaultLabel(fallback && label(fallback), i18n) }, ...offered.map((value) => ({ value, label: label(value) }))],
      apply: (selected) => apply(offered.find((value) => value === selected)),
    };
  };
  switch (part) {
    case 'firmware':
      return choice(
        FIRMWARE,
        [hardware.firmware, defaultFirmware(context)],
        (value) => i18n.t(`hardware.firmware.${value}`),
        (firmware) => withHardware(config, { firmware }),
      );
    case 'machine': {
      const families = instance.architecture === 'aarch64' ? (['virt'] as const) : (['q35', 'i440fx'] as const);
      const types = [...families, ...(instance.machine_type === undefined ? [] : [instance.machine_type])];
      return choice<string>(types, [hardware.machine_type, families[0]], String, (type) => withHardware(config, { machine_type: type }));
    }
    case 'scsi':
      return choice(
        SCSI_CONTROLLERS,
        [hardware.scsi_controller, 'virtio'],
        (value) => i18n.t(`hardware.scsi.${value}`),
        (controller) => withHardware(config, { scsi_controller: controller }),
      );
    case 'os':
      return choice(
        GUEST_SYSTEMS,
        [hardware.os, undefined],
        (value) => i18n.t(`hardware.os.${value}`),
        (os) => withHardware(config, { os }),
      );
    case 'clock':
      return choice(
        CLOCKS,
        [hardware.clock, defaultClock(hardware)],
        (value) => i18n.t(`hardware.clock.${value}`),
        (clock) => withHardware(config, { clock }),
      );
    case 'disk':
      return choice(
        DISK_BUSES,
        [hardware.disks?.[index]?.bus, defaultDiskBus(context, hardware)],
        (value) => i18n.t(`hardware.bus.${value}`),
        (bus) => withDisk(config, index, { bus }),
      );
  }
}
