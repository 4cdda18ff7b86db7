// Everything in the pool that accepts connections, and who can reach it.

import type { IngressGateway, Instance, PoolHost, ServiceState } from '../api/generated/contract';
import { areForwardsUnfiltered, lacksLanFilter } from './agentRevision';
import { hostLanAddress } from './displayNames';
import { forwardedEndpoint } from './endpoints';
import { listGateways, publicEndpoint } from './ingress';
import { findHostByAgentId } from './migration';
import { POOL_DOMAIN_ID } from './names';
import { findInstance, NO_INSTANCES, type Pool } from './pool';
import { audienceOfPort, AUDIENCES, formatPort, forwardsOf, TRANSPORTS, type Audience, type Transport } from './ports';
import { isScaledToZero, listServices } from './services';
import { activeVirtualIp } from './virtualIp';

export type ExposureStatus = 'active' | 'inactive' | 'idle' | 'no_response' | 'port_taken' | 'gateway_down' | 'no_address' | 'unknown';

export interface ExposureTarget {
  readonly kind: 'instance' | 'service';
  readonly id: string;
  readonly name: string;
}

interface ExposureBase {
  readonly id: string;
  readonly audience: Audience;
  /** Where clients connect. Undefined until an address or port is assigned. */
  readonly endpoint: string | undefined;
  /** Undefined if the target was deleted. */
  readonly target: ExposureTarget | undefined;
  readonly status: ExposureStatus;
}

export type Exposure = ExposureBase &
  (
    | { readonly kind: 'forward'; readonly host: PoolHost; readonly instance: Instance; readonly guestPort: number; readonly transport: Transport }
    /** A LAN interface, on which all of the instance's ports are reachable. */
    | { readonly kind: 'bridged'; readonly host: PoolHost; readonly instance: Instance }
    | { readonly kind: 'load_balancer'; readonly host: PoolHost; readonly service: ServiceState }
    | { readonly kind: 'ingress'; readonly gateway: IngressGateway; readonly publicPort: number; readonly guestPort: number; readonly leadsToNames: boolean }
  );

function instanceTarget({ id, spec }: Instance): ExposureTarget {
  return { kind: 'instance', id, name: spec.name };
}

function serviceTarget({ id, name }: ServiceState): ExposureTarget {
  return { kind: 'service', id, name };
}

/** Lists everything that accepts connections, widest audience first. */
export function listExposures(pool: Pool): readonly Exposure[] {
  const instances = [...pool.hosts.values()].flatMap((host) =>
    (pool.instances.get(host.id) ?? NO_INSTANCES).flatMap((instance) => [
      ...bridgedExposures(host, instance),
      ...TRANSPORTS.flatMap((transport) => forwardExposures(pool, host, instance, transport)),
    ]),
  );
  const all = [...listGateways(pool).flatMap((gateway) => ingressExposures(pool, gateway)), ...loadBalancerExposures(pool), ...instances];
  return AUDIENCES.flatMap((audience) => all.filter((exposure) => exposure.audience === audience));
}

/** Whether a host accepts the connections. Every host that reports a service runs a load balancer for it. */
export function isServedBy(exposure: Exposure, { id, host }: PoolHost): boolean {
  if (exposure.kind === 'ingress') return exposure.gateway.machine === host?.id;
  if (exposure.kind === 'load_balancer') return (host?.services ?? []).some((service) => service.id === exposure.service.id);
  return exposure.host.id === id;
}

function forwardExposures(pool: Pool, host: PoolHost, instance: Instance, transport: Transport): readonly Exposure[] {
  const [requests, ports] = [forwardsOf(instance.spec, transport), forwardsOf(instance, transport)];
  // A removed forward is listed until the host has closed it.
  const removed = ports.filter(({ guest }) => !requests.some((port) => port.guest === guest));
  return [...requests, ...removed].map((requested) => {
    const active = ports.find(({ guest }) => guest === requested.guest);
    // An active forward may lag behind the spec, and it is the active one that clients can reach.
    const { host: hostPort, open: isOpen = false } = active ?? requested;
    const forward = hostPort === null ? undefined : (active ?? { ...requested, host: hostPort });
    const listener = forward && (isOpen ? forwardedEndpoint(pool, forward, host) : { host: '127.0.0.1', port: forward.host });
    const audience = audienceOfPort(requested, active);
    return {
      id: `forward/${instance.id}/${formatPort(requested.guest, transport)}`,
      kind: 'forward',
      audience: audience === 'lan' && areForwardsUnfiltered(pool.hosts, host) ? 'internet' : audience,
      endpoint: listener && `${listener.host}:${String(listener.port)}`,
      target: instanceTarget(instance),
      status: host.link.state !== 'connected' ? 'unknown' : active ? 'active' : 'inactive',
      host,
      instance,
      guestPort: requested.guest,
      transport,
    };
  });
}

function bridgedExposures(host: PoolHost, instance: Instance): readonly Exposure[] {
  if (!instance.spec.networks.some(({ lan }) => lan !== undefined)) return [];
  const statusWhileRunning = instance.lan_address === undefined ? 'no_address' : 'active';
  const status = host.link.state !== 'connected' ? 'unknown' : instance.state === 'running' ? statusWhileRunning : 'inactive';
  return [
    {
      id: `bridged/${instance.id}`,
      kind: 'bridged',
      audience: 'lan',
      endpoint: instance.lan_address,
      target: instanceTarget(instance),
      status,
      host,
      instance,
    },
  ];
}

function loadBalancerExposures(pool: Pool): readonly Exposure[] {
  const virtualIp = activeVirtualIp(pool);
  return listServices(pool).flatMap(({ service, host }): Exposure[] => {
    if (service.port === undefined) return [];
    const address = (host.host?.links ? virtualIp : undefined) ?? hostLanAddress(host) ?? host.name;
    const status = service.members.some(({ answers }) => answers) ? 'active' : isScaledToZero(service) ? 'idle' : 'no_response';
    const isUnfiltered = [...pool.hosts.values()].some((other) => lacksLanFilter(other) && other.host?.services?.some(({ id }) => id === service.id) === true);
    return [
      {
        id: `service/${service.id}`,
        kind: 'load_balancer',
        audience: service.public === true || isUnfiltered ? 'internet' : 'lan',
        endpoint: `${address}:${String(service.port)}`,
        target: serviceTarget(service),
        status,
        host,
        service,
      },
    ];
  });
}

/** The ports that a gateway forwards from the Internet. */
function ingressExposures(pool: Pool, gateway: IngressGateway): readonly Exposure[] {
  const gatewayHost = findHostByAgentId(pool, gateway.machine);
  const report = gatewayHost?.link.state === 'connected' ? gatewayHost.host?.door : undefined;
  const services = listServices(pool);
  const statusOf = (publicPort: number): ExposureStatus => {
    if (!report) return 'unknown';
    if (report.trouble !== undefined) return 'gateway_down';
    const status = report.ports.find(({ port }) => port === publicPort);
    return status?.taken === true ? 'port_taken' : status?.answers === true ? 'active' : 'no_response';
  };
  return gateway.ports.map(({ port, leads_to: targetId, guest }) => {
    const instance = findInstance(pool, targetId)?.instance;
    const service = services.find((entry) => entry.service.id === targetId)?.service;
    return {
      id: `ingress/${gateway.machine}/${String(port)}`,
      kind: 'ingress',
      audience: 'internet',
      endpoint: publicEndpoint(gateway, port),
      target: instance ? instanceTarget(instance) : service && serviceTarget(service),
      status: statusOf(port),
      gateway,
      publicPort: port,
      guestPort: guest,
      leadsToNames: targetId === POOL_DOMAIN_ID,
    };
  });
}
