// Form model for one firewall rule. The agent validates again, and also checks that a network has no host bits.

import type { FirewallAction, FirewallDirection, FirewallInterface, FirewallProtocol, FirewallRule } from '../../api/generated/contract';
import type { Message } from '../../domain/message';

export const ACTIONS = ['accept', 'drop', 'reject'] as const satisfies readonly FirewallAction[];
export const MAX_COMMENT_LENGTH = 100;
const MAX_PORT_RANGES = 16;

export interface RuleForm {
  readonly direction: FirewallDirection;
  readonly action: FirewallAction;
  readonly protocol: FirewallProtocol | 'any';
  readonly ports: string;
  readonly peerKind: 'any' | 'cidr' | 'group';
  readonly cidr: string;
  readonly group: string;
  readonly interface: FirewallInterface | 'any';
  readonly comment: string;
  readonly enabled: boolean;
}

const NEW_RULE: FirewallRule = { direction: 'in', action: 'accept', protocol: 'tcp', enabled: true };

export function formFromRule(rule: FirewallRule = NEW_RULE): RuleForm {
  const { direction, action, enabled, protocol = 'any', ports = '', cidr = '', group = '', comment = '' } = rule;
  const peerKind = cidr !== '' ? 'cidr' : group !== '' ? 'group' : 'any';
  return { direction, action, protocol, ports, peerKind, cidr, group, interface: rule.interface ?? 'any', comment, enabled };
}

export function hasPorts({ protocol }: RuleForm): boolean {
  return protocol === 'tcp' || protocol === 'udp';
}

/** Accepts the separators of Chinese keyboards, and the colon of iptables and Proxmox for a range. */
function normalizePorts(text: string): string {
  return text
    .normalize('NFKC')
    .replace(/\s*[-:]\s*/g, '-')
    .split(/[\s,、]+/)
    .filter(Boolean)
    .join(',');
}

function isPortRange(text: string): boolean {
  const match = /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(text);
  const [first, last] = [Number(match?.[1]), Number(match?.[2] ?? match?.[1])];
  return first >= 1 && first <= last && last <= 65_535;
}

function isNetwork(text: string): boolean {
  const [, address = '', prefix = '0'] = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  if (address.includes(':')) return /^[\da-f:.]+$/i.test(address) && URL.canParse(`http://[${address}]/`) && Number(prefix) <= 128;
  const octets = address.split('.');
  return octets.length === 4 && octets.every((octet) => /^(?:0|[1-9]\d{0,2})$/.test(octet) && Number(octet) <= 255) && Number(prefix) <= 32;
}

/** Returns what is wrong with each field that the form shows. */
export function validateRule(form: RuleForm): Partial<Record<'ports' | 'cidr' | 'group' | 'interface', Message>> {
  const ranges = hasPorts(form) ? normalizePorts(form.ports).split(',').filter(Boolean) : [];
  const isGroup = form.peerKind === 'group';
  return {
    ...((ranges.length > MAX_PORT_RANGES || !ranges.every(isPortRange)) && { ports: { key: 'firewall.ports.invalid', values: { max: MAX_PORT_RANGES } } }),
    ...(form.peerKind === 'cidr' && !isNetwork(form.cidr.trim()) && { cidr: { key: 'firewall.cidr.invalid' } }),
    ...(isGroup && !/^[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?$/.test(form.group.trim()) && { group: { key: 'firewall.group.invalid' } }),
    ...(isGroup && form.interface === 'lan' && { interface: { key: 'firewall.interface.no_group' } }),
  };
}

/** Builds the rule from a valid form, leaving out the fields that the form hides. */
export function ruleFromForm(form: RuleForm): FirewallRule {
  const { direction, action, enabled, protocol } = form;
  const [ports, comment] = [hasPorts(form) ? normalizePorts(form.ports) : '', form.comment.trim()];
  return {
    direction,
    action,
    enabled,
    ...(protocol !== 'any' && { protocol }),
    ...(ports !== '' && { ports }),
    ...(form.peerKind === 'cidr' && { cidr: form.cidr.trim() }),
    ...(form.peerKind === 'group' && { group: form.group.trim() }),
    ...(form.interface !== 'any' && { interface: form.interface }),
    ...(comment !== '' && { comment }),
  };
}
