// Form model for a NIC's place on a LAN: its network or VLAN, and its fixed address.

import type { FixedAddress, LanNetwork } from '../api/generated/contract';
import { isWithin, validateInteger, VLAN_BOUNDS } from './bounds';
import type { Message } from './message';
import { parseInteger } from './userInput';

const PREFIX_BOUNDS = { min: 8, max: 30 };
const DNS_MAX = 3;

/** The fields, as entered. Empty means the default. */
export interface LanInput {
  /** Name of a LAN network; empty for the LAN of the host's default route. */
  readonly lanNetwork: string;
  readonly vlan: string;
  /** With the length of its prefix. */
  readonly address: string;
  readonly gateway: string;
  readonly dns: string;
}

const LAN_FIELDS: readonly (keyof LanInput)[] = ['lanNetwork', 'vlan', 'address', 'gateway', 'dns'];

export function toLanInput(lan: LanNetwork | undefined): LanInput {
  const fixed = lan?.fixed_address;
  return {
    lanNetwork: lan?.network ?? '',
    vlan: String(lan?.vlan ?? ''),
    address: fixed ? formatFixedAddress(fixed) : '',
    gateway: fixed?.gateway ?? '',
    dns: fixed?.dns?.join(', ') ?? '',
  };
}

export function formatFixedAddress({ address, prefix_len: prefixLength }: FixedAddress): string {
  return `${address}/${String(prefixLength)}`;
}

/** Returns the address in the only notation that the agent reads. A Chinese keyboard types 。 for the dot. */
function parseIpv4(text: string): string | undefined {
  const octets = text.normalize('NFKC').split(/[.。]/).map(parseInteger);
  return octets.length === 4 && octets.every((octet) => isWithin(octet, { min: 0, max: 255 })) ? octets.join('.') : undefined;
}

function parseAddress(text: string): FixedAddress | undefined {
  const [, addressText = '', prefixText = ''] = /^(.*)\/(.*)$/.exec(text.normalize('NFKC')) ?? [];
  const address = parseIpv4(addressText);
  const prefixLength = parseInteger(prefixText);
  return address !== undefined && isWithin(prefixLength, PREFIX_BOUNDS) ? { address, prefix_len: prefixLength } : undefined;
}

function parseDns(text: string): string[] | undefined {
  const words = text
    .normalize('NFKC')
    .split(/[\s,;、]+/)
    .filter(Boolean);
  const addresses = words.flatMap((word) => parseIpv4(word) ?? []);
  return addresses.length === words.length && addresses.length <= DNS_MAX ? addresses : undefined;
}

function isNeighbour(other: string, { address, prefix_len: prefixLength }: FixedAddress): boolean {
  const subnetOf = (text: string) => text.split('.').reduce((bits, octet) => bits * 256 + Number(octet), 0) >>> (32 - prefixLength);
  return other !== address && subnetOf(other) === subnetOf(address);
}

/** Returns a field's validation error, if any. Fields that the form hides are ignored. */
export function validateLanField(input: LanInput, field: keyof LanInput): Message | undefined {
  if (input[field].trim() === '') return undefined;
  const fixed = parseAddress(input.address);

  switch (field) {
    case 'lanNetwork':
      return undefined;
    case 'vlan':
      return input.lanNetwork === '' ? validateInteger(input.vlan, VLAN_BOUNDS) : undefined;
    case 'address':
      return fixed ? undefined : { key: 'lan.address.bad', values: PREFIX_BOUNDS };
    case 'gateway': {
      const gateway = parseIpv4(input.gateway);
      return !fixed || (gateway !== undefined && isNeighbour(gateway, fixed)) ? undefined : { key: 'lan.gateway.bad' };
    }
    case 'dns':
      return !fixed || parseDns(input.dns) ? undefined : { key: 'lan.dns.bad', values: { max: DNS_MAX } };
  }
}

/** Returns the first validation error, if any. */
export function validateLan(input: LanInput): Message | undefined {
  return LAN_FIELDS.map((field) => validateLanField(input, field)).find(Boolean);
}

/** Converts valid fields. */
export function toLan(input: LanInput): LanNetwork {
  const vlan = input.lanNetwork === '' ? parseInteger(input.vlan) : undefined;
  const fixed = parseAddress(input.address);
  const gateway = parseIpv4(input.gateway);
  const dns = parseDns(input.dns) ?? [];

  return {
    ...(input.lanNetwork !== '' && { network: input.lanNetwork }),
    ...(vlan !== undefined && { vlan }),
    ...(fixed && { fixed_address: { ...fixed, ...(gateway !== undefined && { gateway }), ...(dns.length > 0 && { dns }) } }),
  };
}
