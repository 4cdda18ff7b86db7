// Describes each of an instance's port forwards: where it listens and who can reach it.

import type { Instance, PoolHost } from '../api/generated/contract';
import { areForwardsUnfiltered } from './agentRevision';
import { forwardedEndpoint } from './endpoints';
import type { Pool } from './pool';
import { accessModeOf, formatEndpoint, forwardsOf, TRANSPORTS, type Transport } from './ports';

export interface PortRow {
  readonly guest: number;
  readonly transport: Transport;
  /** Undefined while the instance is not running. */
  readonly address: string | undefined;
  /** Where clients connect: the host's loopback, the host, the virtual IP, or the instance's own LAN address. */
  readonly via: 'loopback' | 'host' | 'virtual_ip' | 'lan_address';
  /** Whether the host admits clients on the Internet too. */
  readonly isPublic?: true;
  /** Set if a failover found the requested host port in use and chose another. */
  readonly reassigned?: { readonly taken: number; readonly port: number };
}

/** Lists the configured forwards, whether active or not. Those that the LAN can reach come first. */
export function listPortRows(pool: Pick<Pool, 'hosts'>, host: PoolHost, instance: Instance): readonly PortRow[] {
  const isUnfiltered = areForwardsUnfiltered(pool.hosts, host);
  const rows = TRANSPORTS.flatMap((transport) =>
    listRowsOf(pool, host, instance, transport).map((row): PortRow => {
      const isRequested = forwardsOf(instance.spec, transport).some((port) => port.guest === row.guest && port.public === true);
      const isPublic = row.via !== 'loopback' && (isRequested || (isUnfiltered && row.via !== 'lan_address'));
      return { ...row, transport, ...(isPublic && { isPublic }) };
    }),
  );
  return rows.sort((a, b) => Number(a.via === 'loopback') - Number(b.via === 'loopback'));
}

type RowWithoutTransport = Omit<PortRow, 'transport'>;

function listRowsOf(pool: Pick<Pool, 'hosts'>, host: PoolHost, instance: Instance, transport: Transport): readonly RowWithoutTransport[] {
  const { spec } = instance;
  const ports = forwardsOf(instance, transport);
  const givenUp = transport === 'tcp' ? instance.ports_given_up : undefined;
  const lanAddress = accessModeOf(spec) === 'lan' ? instance.lan_address : undefined;
  const active = ports.map((port): RowWithoutTransport => {
    const { guest } = port;
    // With its own LAN address, all of an instance's ports are open, regardless of the host's port forwards.
    if (port.open !== true && lanAddress !== undefined) return { guest, address: formatEndpoint(lanAddress, guest), via: 'lan_address' };
    const taken = givenUp?.find((candidate) => candidate.guest === guest)?.host ?? undefined;
    const common = { guest, ...(taken !== undefined && { reassigned: { taken, port: port.host } }) };
    if (port.open !== true) return { ...common, address: `127.0.0.1:${String(port.host)}`, via: 'loopback' };
    const endpoint = forwardedEndpoint(pool, port, host);
    return { ...common, address: `${endpoint.host}:${String(endpoint.port)}`, via: endpoint.isVirtualIp ? 'virtual_ip' : 'host' };
  });
  const inactive = forwardsOf(spec, transport)
    .filter(({ guest }) => !ports.some((port) => port.guest === guest))
    .map(({ guest, open }): RowWithoutTransport => ({ guest, address: undefined, via: open === true ? 'host' : 'loopback' }));
  return [...active, ...inactive];
}
