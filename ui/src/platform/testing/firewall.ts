// Scripted firewall rules of instances and groups.

import type { ApiError, Firewall, FirewallStatus, GroupFirewall, Instance, PoolSnapshot, SavedGroupFirewall, SetFirewall } from '../../api/generated/contract';
import { isFirewallActive, NO_FIREWALL } from '../../domain/firewall';

const CONFLICT: ApiError = {
  code: 'conflicting_spec',
  message: 'cannot change the firewall rules: someone else has changed them; read them again',
  details: { field: 'firewall' },
};

export const SAMPLE_GROUP_FIREWALL: Firewall = {
  ...NO_FIREWALL,
  rules: [
    { direction: 'in', action: 'accept', protocol: 'tcp', ports: '9100', group: 'monitoring', comment: 'Node exporter', enabled: true },
    { direction: 'out', action: 'reject', protocol: 'tcp', ports: '25', comment: 'No direct mail', enabled: true },
  ],
};

const SAMPLE_FIREWALL: Firewall = {
  inbound_policy: 'drop',
  outbound_policy: 'accept',
  rules: [
    { direction: 'in', action: 'accept', protocol: 'tcp', ports: '80,443', comment: 'Website', enabled: true },
    {
      direction: 'in',
      action: 'accept',
      protocol: 'tcp',
      ports: '22',
      cidr: '192.168.1.0/24',
      interface: 'lan',
      comment: 'SSH from the office',
      enabled: true,
    },
    { direction: 'in', action: 'accept', protocol: 'icmp', enabled: false },
    { direction: 'out', action: 'drop', cidr: '2001:db8::/32', enabled: true },
  ],
};

/** Puts the first instance of a scene into the group `shop` as `web`, and gives it rules and a host that enforces them. */
export function firewallScene(base: PoolSnapshot): PoolSnapshot {
  const placement = { priority: 0, mobility: 'live', hint: null, pin: null, group: 'shop' } as const;
  return {
    ...base,
    machines: base.machines.map((machine) => ({ ...machine, host: machine.host && { ...machine.host, network: 'pool' } })),
    instances: base.instances.map((placed, index) => {
      const { instance } = placed;
      if (index > 0) return placed;
      return {
        ...placed,
        instance: { ...instance, spec: { ...instance.spec, name: 'web', placement: { ...placement, affinities: [] }, firewall: SAMPLE_FIREWALL } },
      };
    }),
  };
}

export class ScriptedFirewalls {
  private readonly instances = new Map<string, Firewall>();
  private readonly groups = new Map<string, GroupFirewall>();
  private readonly toError: (error: ApiError) => Error;

  constructor(toError: (error: ApiError) => Error) {
    this.toError = toError;
  }

  status(pool: PoolSnapshot, id: string): FirewallStatus {
    const { spec, state } = this.find(pool, id);
    const firewall = this.instances.get(id) ?? spec.firewall ?? NO_FIREWALL;
    const group = this.groups.get(spec.placement?.group ?? '');
    const rules = { firewall, ...(group && { group }) };
    if (!isFirewallActive(firewall) && !isFirewallActive(group?.firewall ?? NO_FIREWALL)) return { ...rules, state: 'inactive' };
    if (state !== 'running') return { ...rules, state: 'stopped' };
    const count = ({ rules: list }: Firewall) => list.map(({ enabled }, index) => (enabled ? Math.round(1_284 / (index * 7 + 1)) : 0));
    return {
      ...rules,
      state: 'enforced',
      hits: { group_rules: count(group?.firewall ?? NO_FIREWALL), rules: count(firewall), inbound_policy: 37, outbound_policy: 5_120 },
    };
  }

  set(pool: PoolSnapshot, id: string, request: SetFirewall): FirewallStatus {
    this.checkUnchanged(this.status(pool, id).firewall, request);
    this.instances.set(id, request.firewall);
    return this.status(pool, id);
  }

  listGroups(): GroupFirewall[] {
    return [...this.groups.values()];
  }

  setGroup(pool: PoolSnapshot, group: string, request: SetFirewall): SavedGroupFirewall {
    this.checkUnchanged(this.groups.get(group)?.firewall ?? NO_FIREWALL, request);
    const saved = { group, firewall: request.firewall, changed_at: '2026-01-31T08:05:00Z' };
    this.groups.set(group, saved);
    const unconfirmed = pool.machines.filter(({ link }) => link.state !== 'connected');
    return { saved, unconfirmed_hosts: unconfirmed.map(({ name }) => name) };
  }

  private find(pool: PoolSnapshot, id: string): Instance {
    const placed = pool.instances.find(({ instance }) => instance.id === id);
    if (!placed) throw this.toError({ code: 'instance_not_found', message: 'there is no such instance', details: {} });
    return placed.instance;
  }

  private checkUnchanged(current: Firewall, { replaces = current }: SetFirewall): void {
    if (JSON.stringify(replaces) !== JSON.stringify(current)) throw this.toError(CONFLICT);
  }
}
