// The guest OS fields of the new instance form, and the hardware section that follows from them.

import { VIRTIO_WIN_IMAGE, WINDOWS_PRESET, type Hardware, type InstanceSpec, type WindowsSetup } from '../../api/generated/contract';
import type { Message } from '../../domain/message';

/** `auto` leaves the choice to the image, and `windows_11` is the preset that meets the requirements of Windows 11. */
export const OS_OPTIONS = ['auto', 'linux', 'windows_11', 'windows', 'other'] as const;
type OsOption = (typeof OS_OPTIONS)[number];

/** Raw field values. All but `os` apply only to the Windows preset. */
export interface GuestOsFields {
  readonly os: OsOption;
  readonly hasDriverCd: boolean;
  readonly isUnattended: boolean;
  readonly windowsUser: string;
  readonly windowsLocale: string;
  /** Empty to let Setup ask. */
  readonly windowsEdition: string;
}

/** Suggests an option from the name of an installer, such as `win11-24h2-english-x64`. */
export function suggestOs(installer: string): OsOption {
  return /(?<![a-z])win(dows)?-?(11|(server|srv)?-?2025)/.test(installer) ? 'windows_11' : 'auto';
}

function osOptionOf({ os, firmware, tpm }: Hardware): OsOption {
  if (os === 'windows' && firmware === 'secure_boot' && tpm === true) return 'windows_11';
  return OS_OPTIONS.find((option) => option === os) ?? 'auto';
}

export function toGuestOsFields(hardware: Hardware = {}): GuestOsFields {
  const { windows_setup: setup, cd_drives: drives } = hardware;
  return {
    os: osOptionOf(hardware),
    hasDriverCd: drives?.some(({ image }) => image === VIRTIO_WIN_IMAGE) ?? true,
    isUnattended: setup !== undefined,
    windowsUser: setup?.user ?? 'admin',
    windowsLocale: setup?.locale ?? 'en-US',
    windowsEdition: setup?.edition ?? '',
  };
}

/** Returns the validation error of a field of the unattended setup, if that is enabled. */
export function validateWindowsField(field: 'windowsUser' | 'windowsLocale', fields: GuestOsFields): Message | undefined {
  if (fields.os !== 'windows_11' || !fields.isUnattended) return undefined;
  if (field === 'windowsLocale') return /^[a-z]{2,8}(-[a-z0-9]{2,8}){1,2}$/i.test(fields.windowsLocale.trim()) ? undefined : { key: 'windows.locale.bad' };
  const user = fields.windowsUser.trim();
  return /^[\p{Letter}\p{Number}_.-]{1,20}$/u.test(user) && !/^(administrator|guest)$|\.$/i.test(user) ? undefined : { key: 'windows.user.bad' };
}

function omit(hardware: Hardware, members: readonly (keyof Hardware)[]): Hardware {
  return Object.fromEntries(Object.entries(hardware).filter(([member]) => !members.some((omitted) => omitted === member)));
}

/** The settings that suit one guest system, and so do not carry over to another image or OS. */
const GUEST_SPECIFIC: readonly (keyof Hardware)[] = [
  'os',
  'firmware',
  'tpm',
  'clock',
  'machine_type',
  'scsi_controller',
  'disks',
  'cd_drives',
  'boot_order',
  'windows_setup',
];

function buildWindowsSetup({ windowsUser, windowsLocale, windowsEdition }: GuestOsFields): WindowsSetup {
  return { user: windowsUser.trim(), locale: windowsLocale.trim(), ...(windowsEdition.trim() !== '' && { edition: windowsEdition.trim() }) };
}

/** Builds the hardware section. Settings that the form does not show keep the template's values as far as they still fit. */
export function buildHardware(
  fields: GuestOsFields,
  spec: Pick<InstanceSpec, 'image' | 'vcpus'> & { readonly isInstaller: boolean },
  template: InstanceSpec | undefined,
): Hardware {
  const { os } = fields;
  const original = template?.hardware ?? {};
  const isSameGuest = template?.image === spec.image && osOptionOf(original) === os;
  const { sockets = 1, threads_per_core: threads = 1 } = original.cpu_topology ?? {};
  const inherited = omit(original, [...(isSameGuest ? [] : GUEST_SPECIFIC), ...(spec.vcpus % (sockets * threads) === 0 ? [] : ['cpu_topology' as const])]);
  if (!spec.isInstaller || os === 'auto') return inherited;
  if (os !== 'windows_11') return { ...inherited, os };
  const drives = inherited.cd_drives ?? [{ image: spec.image }];
  const otherDrives = drives.filter(({ image }) => image !== VIRTIO_WIN_IMAGE);
  return {
    ...WINDOWS_PRESET.hardware,
    // As in `windows_spec`: an unattended Setup does not know the host's time zone.
    ...(fields.isUnattended && { clock: 'utc' as const }),
    ...omit(inherited, ['windows_setup']),
    cd_drives: !fields.hasDriverCd ? otherDrives : otherDrives.length < drives.length ? drives : [...drives, { image: VIRTIO_WIN_IMAGE }],
    ...(fields.isUnattended && { windows_setup: buildWindowsSetup(fields) }),
  };
}
