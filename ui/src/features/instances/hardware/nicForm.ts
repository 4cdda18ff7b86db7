// Form model for a NIC: its network, model and MAC address.

import type { HardwareConfig, NicModel } from '../../../api/generated/contract';
import { isWithin, VLAN_BOUNDS } from '../../../domain/bounds';
import { isInstanceName } from '../../../domain/displayNames';
import { attachmentOf, listNics, type Nic } from '../../../domain/hardware';
import { toLan, toLanInput, validateLanField, type LanInput } from '../../../domain/lanForm';
import type { Message } from '../../../domain/message';
import { parseInteger } from '../../../domain/userInput';
import { macOf, nonEmpty, patch, withEntry, withNics, type HardwareContext } from './edits';

export const NIC_MODELS: readonly NicModel[] = ['virtio', 'e1000e', 'e1000', 'vmxnet3', 'rtl8139'];

const TRUNK_VLANS_MAX = 64;

const NEW_NIC: Nic = { network: { lan: {} }, settings: {} };

/** The fields, as entered. Empty means the default. */
export interface NicInput extends LanInput {
  readonly attachment: string;
  readonly trunk: string;
  readonly isolatedNetwork: string;
  readonly model: string;
  readonly mac: string;
}

export function nicInput(config: HardwareConfig, index: number): NicInput {
  const nic = listNics(config)[index] ?? NEW_NIC;
  const { trunk = [], isolated_network: isolatedNetwork = '', model = '', mac = '' } = nic.settings;
  return { attachment: attachmentOf(nic), ...toLanInput(nic.network.lan), trunk: formatVlans(trunk), isolatedNetwork, model, mac };
}

/** Formats VLAN IDs in the syntax that `parseVlans` accepts, with three or more consecutive ones as a range. */
export function formatVlans(vlans: readonly number[]): string {
  const runs: number[][] = [];
  for (const vlan of vlans) {
    const run = runs.at(-1);
    if (run?.at(-1) === vlan - 1) run.push(vlan);
    else runs.push([vlan]);
  }
  return runs.map((run) => (run.length > 2 ? [run[0], run.at(-1)].join('-') : run.join(', '))).join(', ');
}

/** Parses VLAN IDs and ranges, such as `10, 20-25`. Returns undefined if one is invalid or there are too many. */
export function parseVlans(text: string): number[] | undefined {
  const vlans = new Set<number>();
  for (const token of text
    .normalize('NFKC')
    .replace(/\s*-\s*/g, '-')
    .split(/[\s,;、]+/)
    .filter(Boolean)) {
    const [, from = '', to = from] = /^(\d+)(?:-(\d+))?$/.exec(token) ?? [];
    const [first, last] = [parseInteger(from), parseInteger(to)];
    if (!isWithin(first, VLAN_BOUNDS) || !isWithin(last, { ...VLAN_BOUNDS, min: first })) return undefined;
    for (let vlan = first; vlan <= last; vlan += 1) vlans.add(vlan);
  }
  return vlans.size <= TRUNK_VLANS_MAX ? [...vlans] : undefined;
}

/** Parses a unicast MAC address in the notation of Linux, Windows, Cisco or Hyper-V. */
export function parseMac(text: string): string | undefined {
  const digits = text.normalize('NFKC').trim().toLowerCase().replace(/[:.-]/g, '');
  const isUnicast = /^[0-9a-f][02468ace][0-9a-f]{10}$/.test(digits) && /[^0]/.test(digits);
  return isUnicast ? digits.replace(/..(?!$)/g, '$&:') : undefined;
}

/** Returns a field's validation error, if any. Fields that the chosen network does not use are ignored. */
export function validateNicField({ instance, config }: HardwareContext, index: number, input: NicInput, field: keyof NicInput): Message | undefined {
  switch (field) {
    case 'attachment':
      return input.attachment === 'pool' && index > 0 ? { key: 'hardware.attachment.pool.first' } : undefined;
    case 'lanNetwork':
    case 'vlan':
    case 'address':
    case 'gateway':
    case 'dns':
      return input.attachment === 'lan' ? validateLanField(input, field) : undefined;
    case 'trunk': {
      if (input.attachment !== 'lan') return undefined;
      const trunk = parseVlans(input.trunk);
      if (!trunk) return { key: 'hardware.trunk.bad', values: { ...VLAN_BOUNDS, limit: TRUNK_VLANS_MAX } };
      return trunk.some((vlan) => vlan === toLan(input).vlan) ? { key: 'hardware.trunk.own' } : undefined;
    }
    case 'isolatedNetwork':
      return input.attachment !== 'isolated' || isInstanceName(input.isolatedNetwork) ? undefined : { key: 'hardware.isolated.bad' };
    case 'model':
      return undefined;
    case 'mac': {
      if (input.mac.trim() === '') return undefined;
      const mac = parseMac(input.mac);
      if (mac === undefined) return { key: 'hardware.mac.bad' };
      return config.networks.some((_, other) => other !== index && macOf(instance, config, other) === mac) ? { key: 'hardware.mac.duplicate' } : undefined;
    }
  }
}

/** Returns the configuration that the form describes, or undefined if a field is invalid. */
export function applyNic(context: HardwareContext, index: number, input: NicInput): HardwareConfig | undefined {
  if ((Object.keys(input) as (keyof NicInput)[]).some((field) => validateNicField(context, index, input, field))) return undefined;
  const nics = listNics(context.config);
  const { network, settings } = nics[index] ?? NEW_NIC;
  const isLan = input.attachment === 'lan';
  const nic: Nic = {
    network: patch(network, { lan: isLan ? toLan(input) : undefined }),
    settings: patch(settings, {
      model: NIC_MODELS.find((model) => model === input.model),
      mac: parseMac(input.mac),
      trunk: isLan ? nonEmpty(parseVlans(input.trunk) ?? []) : undefined,
      isolated_network: input.attachment === 'isolated' ? input.isolatedNetwork : undefined,
    }),
  };
  return withNics(context.config, withEntry(nics, index, nic));
}
