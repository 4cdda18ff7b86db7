// PCs that have booted from the USB stick: which host looks for them, and the form model of their installation.

import {
  STICK_DISK_SIZE_MIN,
  type BondMode,
  type HostInstallation,
  type PhysicalDisk,
  type PoolHost,
  type WaitingHost,
  type WaitingHostDetails,
} from '../api/generated/contract';
import { canOnboardHosts } from './agentRevision';
import { toLan, toLanInput, validateLan, type LanInput } from './lanForm';
import type { Message } from './message';
import type { Pool } from './pool';
import { containsOnlyPublicKeys, parsePublicKeys } from './sshKeys';

/** The login that the stick creates. */
export const STICK_LOGIN = 'admin';
const PASSWORD_LENGTH = { min: 8, max: 256 };
const HOST_NAME = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

/** Chooses the host that finds and installs PCs. One on the cluster network brings them into that too. */
export function chooseOnboardingHost({ hosts }: Pick<Pool, 'hosts'>): PoolHost | undefined {
  const able = [...hosts.values()].filter((host) => host.link.state === 'connected' && canOnboardHosts(host) && !host.host?.door);
  return able.find(({ host }) => host?.links) ?? able.find(({ address }) => address.kind !== 'local') ?? able[0];
}

/** Whether a PC still runs from the stick, with its disks as they were. */
export function isUninstalled({ stage }: WaitingHost): boolean {
  return stage === 'ready' || stage === 'checking';
}

export function isLargeEnough(disk: PhysicalDisk): boolean {
  return disk.size_mib >= STICK_DISK_SIZE_MIN;
}

/** The fields, as entered. */
export interface InstallationInput extends LanInput {
  readonly name: string;
  readonly disk: string;
  /** Empty for a single disk. */
  readonly mirror: string;
  readonly nics: readonly string[];
  readonly bondMode: BondMode;
  readonly sshKeys: string;
  readonly password: string;
}

/** Chooses no disk that has data. */
export function proposeInstallation({ host, disks, nics }: WaitingHostDetails, sshKeys: readonly string[]): InstallationInput {
  const empty = disks.filter((disk) => disk.usage === 'empty' && isLargeEnough(disk));
  const inUse = nics.filter(({ addresses }) => addresses.includes(host.address));

  return {
    ...toLanInput(undefined),
    name: host.name,
    disk: (empty.find(({ transport }) => transport !== 'usb') ?? empty[0])?.id ?? '',
    mirror: '',
    nics: inUse.map(({ name }) => name),
    bondMode: 'active_backup',
    sshKeys: sshKeys.join('\n'),
    password: '',
  };
}

type Problems = Readonly<Record<'name' | 'disk' | 'password' | 'sshKeys' | 'network', Message | undefined>>;

/** Returns the problem of each part of the form, in the form's order. */
export function validateInstallation(input: InstallationInput): Problems {
  const { length } = Array.from(input.password);
  const isPasswordValid = length === 0 ? parsePublicKeys(input.sshKeys).length > 0 : length >= PASSWORD_LENGTH.min && length <= PASSWORD_LENGTH.max;

  return {
    name: HOST_NAME.test(input.name.trim()) ? undefined : { key: 'onboard.name.bad' },
    disk: input.disk === '' ? { key: 'onboard.disk.choose' } : undefined,
    password: isPasswordValid ? undefined : { key: 'onboard.password.bad', values: PASSWORD_LENGTH },
    sshKeys: containsOnlyPublicKeys(input.sshKeys) ? undefined : { key: 'onboard.keys.bad' },
    network: validateLan(input),
  };
}

/** Converts valid fields. */
export function toInstallation(input: InstallationInput, disks: HostInstallation['disks']): HostInstallation {
  const { vlan, fixed_address: fixed } = toLan(input);

  return {
    name: input.name.trim(),
    disks,
    network: { nics: [...input.nics], bond_mode: input.bondMode, ...(vlan !== undefined && { vlan }), ...(fixed && { fixed_address: fixed }) },
    ssh_keys: [...parsePublicKeys(input.sshKeys)],
    ...(input.password !== '' && { password: input.password }),
  };
}
