// Network access modes of an instance, and parsing and formatting of port forwards.

import {
  SPEC_BOUNDS,
  type Instance,
  type InstanceSpec,
  type InstanceUpdate,
  type NetworkSpec,
  type PoolHost,
  type PortForwardSpec,
} from '../api/generated/contract';
import { hasPoolNic, hasStandardNics } from './hardware';
import type { Message } from './message';
import { sealedReason } from './rehearsal';

/**
 * Who can reach an instance:
 * - `me`: only users who can log in to its host, through this app
 * - `network`: the LAN, through the host, on the forwarded ports except SSH
 * - `network_ssh`: the same, including SSH
 * - `lan`: anyone on the host's LAN, at the instance's own address
 */
export const ACCESS_MODES = ['me', 'network', 'network_ssh', 'lan'] as const;

/** Who can connect, from the widest audience to the narrowest. `private` is the host's loopback address. */
export const AUDIENCES = ['internet', 'lan', 'private'] as const;
export type Audience = (typeof AUDIENCES)[number];

/** Returns who can reach a forward. An `active` one may lag behind the request, and it is the one that clients reach. */
export function audienceOfPort(requested: PortForwardSpec | undefined, active?: { readonly open?: boolean }): Audience {
  if ((active ?? requested)?.open !== true) return 'private';
  return requested?.public === true ? 'internet' : 'lan';
}

/** The members of a forward that give it an audience. */
export function accessFor(audience: Audience): Pick<PortForwardSpec, 'open' | 'public'> {
  return { ...(audience !== 'private' && { open: true }), ...(audience === 'internet' && { public: true }) };
}

/** The SSH port stays private unless the user opts in. */
export const SSH_PORT = 22;

/** The protocols of port forwards. Each has its own list and its own port numbers. */
export const TRANSPORTS = ['tcp', 'udp'] as const;
export type Transport = (typeof TRANSPORTS)[number];

/** Returns one protocol's forwards: the requested ones of a spec, or the active ones of an instance. */
export function forwardsOf<Port>(owner: { readonly ports: readonly Port[]; readonly udp_ports?: readonly Port[] }, transport: Transport): readonly Port[] {
  return transport === 'tcp' ? owner.ports : (owner.udp_ports ?? []);
}

/** Returns the update that replaces one protocol's forwards. */
export function forwardsUpdate(transport: Transport, ports: readonly PortForwardSpec[]): InstanceUpdate {
  return transport === 'tcp' ? { ports: [...ports] } : { udp_ports: [...ports] };
}

/** Formats a port as `80` for TCP, and as `53/udp` for UDP. */
export function formatPort(port: number, transport: Transport): string {
  return transport === 'tcp' ? String(port) : `${String(port)}/udp`;
}

/** Derives the access mode from an instance's ports and networks. */
export function accessModeOf({ ports, networks }: Pick<InstanceSpec, 'ports' | 'networks'>): (typeof ACCESS_MODES)[number] {
  if (networks.some(({ lan }) => lan !== undefined)) return 'lan';
  const openPorts = ports.filter((port) => port.open === true);
  if (openPorts.some(({ guest }) => guest === SSH_PORT)) return 'network_ssh';
  return openPorts.length > 0 ? 'network' : 'me';
}

/** The access modes that a form can offer. With custom NICs, they exclude those that would add or remove a NIC. */
export function availableAccessModes(spec: Pick<InstanceSpec, 'ports' | 'networks' | 'hardware'> | undefined): readonly (typeof ACCESS_MODES)[number][] {
  if (!spec || hasStandardNics(spec)) return ACCESS_MODES;
  if (accessModeOf(spec) === 'lan' || !hasPoolNic(spec)) return [accessModeOf(spec)];
  return ACCESS_MODES.filter((mode) => mode !== 'lan');
}

/** Explains an access mode. The virtual IP is mentioned only if the ports will be reachable at it. */
export function describeAccessMode(mode: (typeof ACCESS_MODES)[number], virtualIp: string | undefined): Message {
  if (mode !== 'network') return { key: `start.audience.${mode}.hint` };
  return virtualIp === undefined ? { key: 'instance.audience.host' } : { key: 'instance.audience.pool', values: { address: virtualIp } };
}

/** The label of the port list. With a LAN address all ports are open, so the list does not control access. */
export function portsLabelKey(mode: (typeof ACCESS_MODES)[number]): 'start.ports' | 'start.ports.lan' {
  return mode === 'lan' ? 'start.ports.lan' : 'start.ports';
}

/**
 * Opens or closes ports to suit an access mode. If the mode is the same as in `previous`, existing ports keep their
 * setting.
 */
export function portsForAccessMode(mode: string, ports: readonly PortForwardSpec[], previous?: Pick<InstanceSpec, 'ports' | 'networks'>): PortForwardSpec[] {
  const previousPorts = previous && accessModeOf(previous) === mode ? previous.ports : [];
  const needsSsh = mode === 'network_ssh' && !ports.some(({ guest }) => guest === SSH_PORT);
  return [...ports, ...(needsSsh ? [{ guest: SSH_PORT, host: null }] : [])].map(({ guest, host }) => {
    const previousPort = previousPorts.find((port) => port.guest === guest);
    const isOpen = previousPort ? previousPort.open === true : mode === 'network_ssh' || (mode === 'network' && guest !== SSH_PORT);
    // No mode concerns the Internet, so a port that stays open keeps that choice.
    const isPublic = previous?.ports.some((port) => port.guest === guest && port.public === true) === true;
    return { guest, host, ...accessFor(!isOpen ? 'private' : isPublic ? 'internet' : 'lan') };
  });
}

/**
 * The network interfaces for an access mode: the first is on the pool's network, and `lan` adds a second on the
 * host's LAN. Custom NICs are kept as they are.
 */
export function networksForAccessMode(mode: string, spec: Pick<InstanceSpec, 'networks' | 'hardware'>): NetworkSpec[] {
  if (!hasStandardNics(spec)) return [...spec.networks];
  const [first = {}, ...others] = spec.networks;
  return mode === 'lan' ? [first, others[0] ?? { lan: {} }] : [first];
}

/** Formats a port at an instance's own address, as a URL for ports 80 and 443. */
export function formatEndpoint(address: string, port: number): string {
  if (port === 80) return `http://${address}`;
  if (port === 443) return `https://${address}`;
  return `${address}:${String(port)}`;
}

/** Formats a port forward in the syntax that `parsePortForwards` accepts. */
export function formatPortForward({ guest, host }: PortForwardSpec): string {
  return host === null ? String(guest) : `${String(host)}:${String(guest)}`;
}

/**
 * Parses port forwards in the syntax of container tools: `80` lets the host choose its port, `8080:80` fixes it.
 * Returns undefined if a port is invalid or duplicated, or if there are too many.
 */
export function parsePortForwards(text: string): readonly PortForwardSpec[] | undefined {
  const tokens = text
    .normalize('NFKC')
    .split(/[\s,;、]+/)
    .filter((token) => token !== '');
  const ports = tokens.map((token): PortForwardSpec | undefined => {
    const match = /^(?:(\d{1,5}):)?(\d{1,5})$/.exec(token);
    const [host, guest] = [match?.[1], match?.[2]].map((number) => (number === undefined ? null : Number(number)));
    const isPort = (port: number | null | undefined) => port !== null && port !== undefined && port >= 1 && port <= 65_535;
    return isPort(guest) && (host === null || isPort(host)) ? { guest: Number(guest), host: host ?? null } : undefined;
  });
  const valid = ports.filter((port) => port !== undefined);
  const hostPorts = valid.flatMap(({ host }) => (host === null ? [] : [host]));
  const isUnique = new Set(valid.map(({ guest }) => guest)).size === valid.length && new Set(hostPorts).size === hostPorts.length;
  return valid.length === ports.length && isUnique && valid.length <= SPEC_BOUNDS.ports.max ? valid : undefined;
}

/** Returns why an instance's port forwards cannot be changed, or undefined if they can. */
export function editPortsDisabledReason({ link }: PoolHost, instance: Instance): Message | undefined {
  const { spec } = instance;
  if (instance.rehearsal) return sealedReason(instance);
  if (link.state !== 'connected') return { key: 'blocked.link' };
  if (!hasPoolNic(spec) && spec.ports.length === 0) return { key: 'port_forward.no_pool_nic' };
  return spec.placement?.service === undefined ? undefined : { key: 'port_forward.member' };
}
