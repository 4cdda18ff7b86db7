// The networks and firewall groups that the pool's instances are in.

import type { Instance, PoolHost } from '../api/generated/contract';
import { hasPoolNic, listNics } from './hardware';
import { NO_INSTANCES, type Pool } from './pool';

/** A network and the instances attached to it. `vlan` is set for a tagged LAN interface. */
export interface Network {
  readonly id: string;
  readonly kind: 'pool' | 'user' | 'lan' | 'named' | 'isolated';
  readonly vlan: number | undefined;
  /** Name of a named LAN network or an isolated one. */
  readonly name?: string;
  readonly instances: readonly Instance[];
}

/** Instances that the firewall lets reach each other. Those without a group form the group with no name. */
export interface FirewallGroup {
  readonly name: string | undefined;
  readonly instances: readonly Instance[];
}

type PoolInstances = Pick<Pool, 'hosts' | 'instances'>;

function listPlaced(pool: PoolInstances): readonly { host: PoolHost; instance: Instance }[] {
  return [...pool.hosts.values()].flatMap((host) => (pool.instances.get(host.id) ?? NO_INSTANCES).map((instance) => ({ host, instance })));
}

/** An instance has no address before its first start, nor if it was started in user mode. */
function isOnPoolNetwork({ host, instance }: { host: PoolHost; instance: Instance }): boolean {
  if (instance.failure?.code === 'no_network' || !hasPoolNic(instance.spec)) return false;
  return instance.address !== undefined || (host.host?.network === 'pool' && instance.state !== 'running');
}

/** The VLANs that an instance's NICs are in on the default route's LAN, tagged or not. Undefined stands for the host's own network. */
function listVlans({ spec }: Instance): readonly (number | undefined)[] {
  return listNics(spec).flatMap(({ network: { lan }, settings: { trunk = [] } }) => (lan && lan.network === undefined ? [lan.vlan, ...trunk] : []));
}

function listNamedNetworks(pool: PoolInstances): readonly Network[] {
  const instances = listPlaced(pool).map(({ instance }) => instance);
  const namesOf = ({ spec }: Instance) => spec.networks.flatMap(({ lan }) => lan?.network ?? []);

  return [...new Set(instances.flatMap(namesOf))].sort().map((name) => ({
    id: `named/${name}`,
    kind: 'named',
    vlan: undefined,
    name,
    instances: instances.filter((instance) => namesOf(instance).includes(name)),
  }));
}

/** The names of the LAN networks that at least one host has. */
export function listLanNetworkNames(hosts: Iterable<PoolHost>): readonly string[] {
  const networks = [...hosts].flatMap(({ host }) => host?.hardware?.lan_networks ?? []);
  return [...new Set(networks.map(({ name }) => name))].sort();
}

/** An isolated network is private to a firewall group, so equal names in two groups are two networks. */
function listIsolatedNetworks(pool: PoolInstances): readonly Network[] {
  const networks = new Map<string, Network>();
  for (const { instance } of listPlaced(pool)) {
    for (const name of new Set(instance.spec.hardware?.nics?.flatMap((nic) => nic.isolated_network ?? []))) {
      const id = `isolated/${name}/${instance.spec.placement?.group ?? ''}`;
      networks.set(id, { id, kind: 'isolated', vlan: undefined, name, instances: [...(networks.get(id)?.instances ?? []), instance] });
    }
  }
  return [...networks.values()].sort((a, b) => a.id.localeCompare(b.id));
}

export function listIsolatedNetworkNames(pool: PoolInstances): readonly string[] {
  return [...new Set(listIsolatedNetworks(pool).flatMap(({ name }) => name ?? []))];
}

/** The networks that have instances: the pool network, user-mode networking, the hosts' LAN, its VLANs, then named and isolated ones. */
export function listNetworks(pool: PoolInstances): readonly Network[] {
  const placed = listPlaced(pool).filter(({ instance }) => instance.spec.networks.length > 0);
  const network = (kind: Network['kind'], members: typeof placed, vlan?: number): Network => ({
    id: `${kind}/${String(vlan ?? '')}`,
    kind,
    vlan,
    instances: members.map(({ instance }) => instance),
  });
  const bridgedTo = (vlan: number | undefined) => placed.filter(({ instance }) => listVlans(instance).includes(vlan));
  const vlans = new Set(placed.flatMap(({ instance }) => listVlans(instance)).filter((vlan) => vlan !== undefined));
  return [
    network('pool', placed.filter(isOnPoolNetwork)),
    network(
      'user',
      placed.filter((entry) => hasPoolNic(entry.instance.spec) && !isOnPoolNetwork(entry)),
    ),
    network('lan', bridgedTo(undefined)),
    ...[...vlans].sort((a, b) => a - b).map((vlan) => network('lan', bridgedTo(vlan), vlan)),
    ...listNamedNetworks(pool),
    ...listIsolatedNetworks(pool),
  ].filter(({ instances }) => instances.length > 0);
}

/** The firewall groups by name, with the unnamed one last. The firewall covers only the pool network. */
export function listFirewallGroups(pool: PoolInstances): readonly FirewallGroup[] {
  const groups = new Map<string | undefined, Instance[]>();
  for (const { instance } of listPlaced(pool).filter(isOnPoolNetwork)) {
    const name = instance.spec.placement?.group ?? undefined;
    const members = groups.get(name);
    if (members) members.push(instance);
    else groups.set(name, [instance]);
  }
  return [...groups]
    .map(([name, instances]) => ({ name, instances }))
    .sort((a, b) => Number(a.name === undefined) - Number(b.name === undefined) || (a.name ?? '').localeCompare(b.name ?? ''));
}
