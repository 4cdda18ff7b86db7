// Which of a host's interfaces each change can be made to. The host has the last word.

import type { HostLink, HostLinkKind, InterfaceChange } from '../api/generated/contract';

type InterfaceAction = InterfaceChange['action'];

export const INTERFACE_ACTIONS = ['create_bond', 'create_bridge', 'set_address', 'remove'] as const satisfies readonly InterfaceAction[];

const CANDIDATE_KINDS: Readonly<Record<InterfaceAction, readonly HostLinkKind[]>> = {
  create_bond: ['nic'],
  create_bridge: ['nic', 'bond'],
  set_address: ['nic', 'bond', 'bridge'],
  remove: ['bond', 'bridge'],
};

export function listCandidates(links: readonly HostLink[], action: InterfaceAction): readonly HostLink[] {
  return links.filter((link) => link.port_of === null && CANDIDATE_KINDS[action].includes(link.kind));
}

export function minimumChoices(action: InterfaceAction): number {
  return action === 'create_bond' ? 2 : 1;
}

/** Returns the first of `bond0`, `bond1` and so on that the host does not have. */
export function proposeName(links: readonly HostLink[], prefix: string): string {
  let number = 0;
  while (links.some(({ name }) => name === `${prefix}${number}`)) number += 1;
  return `${prefix}${number}`;
}

export function isNewInterfaceName(links: readonly HostLink[], name: string): boolean {
  return /^[a-z][\w-]{0,14}$/i.test(name) && links.every((link) => link.name !== name);
}
