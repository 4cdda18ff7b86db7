// Firewall rules of instances and groups: editing a list of rules, and where rules cannot take effect.

import type { Firewall, FirewallRule, Instance, PoolHost } from '../api/generated/contract';
import type { Message } from './message';
import { NO_INSTANCES, type Pool } from './pool';

export const MAX_FIREWALL_RULES = 64;

export const NO_FIREWALL: Firewall = { inbound_policy: 'accept', outbound_policy: 'accept', rules: [] };

/** Whose rules are shown or edited. */
export type FirewallSubject = { readonly kind: 'instance'; readonly id: string; readonly name: string } | { readonly kind: 'group'; readonly name: string };

/** Whether there is anything to enforce. */
export function isFirewallActive({ inbound_policy: inbound, outbound_policy: outbound, rules }: Firewall): boolean {
  return inbound !== 'accept' || outbound !== 'accept' || rules.some(({ enabled }) => enabled);
}

/** Replaces the rule at `index`, or appends one if that is undefined. */
export function withRule(firewall: Firewall, index: number | undefined, rule: FirewallRule): Firewall {
  return { ...firewall, rules: index === undefined ? [...firewall.rules, rule] : firewall.rules.with(index, rule) };
}

export function withoutRule(firewall: Firewall, index: number): Firewall {
  return { ...firewall, rules: firewall.rules.toSpliced(index, 1) };
}

export function withRuleMoved(firewall: Firewall, from: number, to: number): Firewall {
  return { ...firewall, rules: firewall.rules.toSpliced(from, 1).toSpliced(to, 0, ...firewall.rules.slice(from, from + 1)) };
}

/** Returns why a host cannot enforce rules, or undefined if it can or is not known. */
export function enforcementObstacle({ host, name }: PoolHost): Message | undefined {
  if (!host) return undefined;
  return host.network === 'pool' ? undefined : { key: 'firewall.obstacle.user_mode', values: { host: name } };
}

/** The names of the groups that have instances, sorted. */
export function listGroupNames(pool: Pick<Pool, 'instances'>): readonly string[] {
  const names = [...pool.instances.values()].flat().flatMap(({ spec }) => spec.placement?.group ?? []);
  return [...new Set(names)].sort();
}

/** The hosts that cannot enforce a group's rules, each with the group's instances on it. */
export function listUnfilteredMembers(
  pool: Pick<Pool, 'hosts' | 'instances'>,
  group: string,
): readonly { hostId: string; obstacle: Message; instances: readonly Instance[] }[] {
  return [...pool.hosts.values()].flatMap((host) => {
    const obstacle = enforcementObstacle(host);
    const instances = (pool.instances.get(host.id) ?? NO_INSTANCES).filter(({ spec }) => spec.placement?.group === group);
    return obstacle && instances.length > 0 ? [{ hostId: host.id, obstacle, instances }] : [];
  });
}
