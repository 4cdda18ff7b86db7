// The settings that the user reviews before an import, and the spec that results from them.

import { SPEC_BOUNDS, type Hardware, type InstanceSpec, type NetworkSpec, type NicHardware } from '../../api/generated/contract';
import { isInstanceName } from '../../domain/displayNames';
import { firstUnusedName } from '../../domain/instanceNames';
import { parseInteger } from '../../domain/userInput';
import { uuidV7 } from '../../domain/uuid';
import type { ImportableVm } from '../../domain/vmImport';
import type { MessageKey } from '../../i18n/en';

export type NicNetwork = 'lan' | 'pool' | 'isolated' | 'none';

export interface NicDraft {
  readonly network: NicNetwork;
  readonly vlan: string;
  /** Name of the isolated network. */
  readonly isolated: string;
}

export interface ImportDraft {
  /** ID of the future instance. It is kept across attempts, so that a repeated request is idempotent. */
  readonly id: string;
  readonly vm: ImportableVm;
  readonly name: string;
  /** Null for automatic placement. */
  readonly host: string | null;
  /** Empty for the host's default storage. */
  readonly storage: string;
  readonly vcpus: string;
  readonly memoryMib: string;
  readonly isUefi: boolean;
  readonly nics: readonly NicDraft[];
}

const VLANS = { min: 1, max: 4094 } as const;

/** Proposes settings for each VM, with names that differ from `takenNames` and from each other. */
export function createDrafts(vms: readonly ImportableVm[], host: string | null, takenNames: ReadonlySet<string>): readonly ImportDraft[] {
  const taken = new Set(takenNames);
  return vms.map((vm) => {
    const { spec } = vm;
    const name = firstUnusedName(spec.name, (candidate) => taken.has(candidate));
    taken.add(name);
    const nics = spec.networks.map(({ lan }, index): NicDraft => {
      const isolated = spec.hardware?.nics?.[index]?.isolated_network ?? '';
      return { network: lan ? 'lan' : isolated === '' ? 'pool' : 'isolated', vlan: String(lan?.vlan ?? ''), isolated };
    });
    return { id: uuidV7(), vm, name, host, storage: '', vcpus: String(spec.vcpus), memoryMib: String(spec.memory_mib), isUefi: hasUefi(spec), nics };
  });
}

function hasUefi({ hardware }: InstanceSpec): boolean {
  return (hardware?.firmware ?? 'bios') !== 'bios';
}

function parseWithin(text: string, { min, max }: { readonly min: number; readonly max: number }): number | undefined {
  const value = parseInteger(text);
  return value !== undefined && value >= min && value <= max ? value : undefined;
}

export interface DraftProblems {
  readonly name: MessageKey | undefined;
  readonly vcpus: MessageKey | undefined;
  readonly memory: MessageKey | undefined;
  readonly nics: readonly (MessageKey | undefined)[];
}

/** Validates a draft. `isNameTaken` covers the pool and the other drafts. */
export function checkDraft({ name, vcpus, memoryMib, nics }: ImportDraft, isNameTaken: boolean): DraftProblems {
  const checkNic = ({ network, vlan, isolated }: NicDraft) => {
    if (network === 'lan' && vlan.trim() !== '' && parseWithin(vlan, VLANS) === undefined) return 'import.vlan.invalid';
    return network === 'isolated' && !isInstanceName(isolated) ? 'error.invalid_name.remedy' : undefined;
  };
  return {
    name: !isInstanceName(name) ? 'error.invalid_name.remedy' : isNameTaken ? 'import.name.taken' : undefined,
    vcpus: parseWithin(vcpus, SPEC_BOUNDS.vcpus) === undefined ? 'import.number.invalid' : undefined,
    memory: parseWithin(memoryMib, SPEC_BOUNDS.memory_mib) === undefined ? 'import.number.invalid' : undefined,
    nics: nics.map(checkNic),
  };
}

export function hasProblems({ name, vcpus, memory, nics }: DraftProblems): boolean {
  return [name, vcpus, memory, ...nics].some((problem) => problem !== undefined);
}

/** Applies a draft, except for its name, to the proposed spec. An invalid number leaves the proposed one. */
export function toSpec(draft: ImportDraft): InstanceSpec {
  const { spec } = draft.vm;
  const vcpus = parseWithin(draft.vcpus, SPEC_BOUNDS.vcpus) ?? spec.vcpus;
  const kept = draft.nics.flatMap((nic, index) =>
    nic.network === 'none' ? [] : [{ index, ...attachNic(nic, spec.networks[index], spec.hardware?.nics?.[index]) }],
  );
  const hardware: Hardware = { ...spec.hardware, nics: kept.map(({ nic }) => nic) };
  if (draft.isUefi !== hasUefi(spec)) hardware.firmware = draft.isUefi ? 'uefi' : 'bios';
  // The source's sockets and threads need not divide another number of vCPUs.
  if (vcpus !== spec.vcpus) delete hardware.cpu_topology;
  if (hardware.boot_order) {
    const renumbered = hardware.boot_order.map((device) =>
      device.kind === 'nic' ? { ...device, index: kept.findIndex(({ index }) => index === device.index) } : device,
    );
    hardware.boot_order = renumbered.filter(({ index }) => index >= 0);
  }
  return {
    ...spec,
    vcpus,
    memory_mib: parseWithin(draft.memoryMib, SPEC_BOUNDS.memory_mib) ?? spec.memory_mib,
    disks: spec.disks.map((disk) => (draft.storage === '' ? disk : { ...disk, storage: draft.storage })),
    networks: kept.map(({ network }) => network),
    hardware,
  };
}

/** Attaches a NIC to the chosen network. Its model, MAC address and PCI address stay as they are. */
function attachNic(draft: NicDraft, proposedNetwork: NetworkSpec = {}, proposedNic: NicHardware = {}): { network: NetworkSpec; nic: NicHardware } {
  const [network, nic] = [{ ...proposedNetwork }, { ...proposedNic }];
  const vlan = parseWithin(draft.vlan, VLANS);
  if (draft.network === 'lan') network.lan = vlan === undefined ? {} : { vlan };
  else delete network.lan;
  if (draft.network === 'isolated') nic.isolated_network = draft.isolated;
  else delete nic.isolated_network;
  if (nic.trunk) nic.trunk = nic.trunk.filter((tagged) => draft.network === 'lan' && tagged !== vlan);
  return { network, nic };
}
