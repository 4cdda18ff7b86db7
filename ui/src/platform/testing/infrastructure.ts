// Storage and networking for the `office` scene: shared and added storage, a virtual IP, a gateway, VLANs and groups.

import type { IngressGateway, Instance, PoolHost, PoolSnapshot, ServiceState, Storage } from '../../api/generated/contract';
import { buildHost, buildStorage, fixtureId } from './scenes';

const GIB = 1024;
const GROUPS: Readonly<Record<string, string>> = {
  'db-01': 'prod',
  erp: 'prod',
  mail: 'prod',
  'dc-01': 'infra',
  'dc-02': 'infra',
  files: 'infra',
  nvr: 'infra',
};
const OPEN_PORTS: Readonly<Record<string, number>> = { 'db-01': 5432, erp: 443, wiki: 80, mail: 25 };

function withNetworkAndDisks(instance: Instance): Instance {
  const { spec } = instance;
  const [group, open] = [GROUPS[spec.name], OPEN_PORTS[spec.name]];
  const lan = { files: {}, nvr: { vlan: 30 } }[spec.name];
  const dataDisk = {
    files: { size_mib: 600 * GIB, storage: 'nas' },
    'db-01': { size_mib: 160 * GIB, storage: 'nas' },
    nvr: { size_mib: 1200 * GIB, storage: 'bulk' },
  }[spec.name];
  return {
    ...instance,
    ...(lan && { lan_address: lan.vlan === undefined ? '192.168.1.61' : '192.168.30.5' }),
    ports: [...instance.ports, ...(open === undefined ? [] : [{ guest: open, host: open, open: true, pool: open }])],
    spec: {
      ...spec,
      disks: [...spec.disks, ...(dataDisk ? [dataDisk] : [])],
      networks: lan ? [{}, { lan }] : [{}],
      ports: [{ guest: 22, host: null }, ...(open === undefined ? [] : [{ guest: open, host: null, open: true }])],
      ...(group !== undefined && { placement: { group, affinities: [], priority: 0, mobility: 'live', hint: null, pin: null } }),
    },
  };
}

export function withInfrastructure(office: PoolSnapshot): PoolSnapshot {
  const instances = office.instances.map(({ machine, instance }) => ({ machine, instance: withNetworkAndDisks(instance) }));
  const idOf = (name: string) => instances.find(({ instance }) => instance.spec.name === name)?.instance.id ?? '';
  const shop: ServiceState = {
    id: fixtureId(7001),
    name: 'shop',
    port: 8080,
    is_http: true,
    has_certificate: true,
    scale: { members_min: 2, members_max: 2 },
    members: [1, 2].map((number) => ({
      instance: idOf(`shop-${String(number)}`),
      name: `shop-${String(number)}`,
      machine: fixtureId(900_000 + number),
      answers: true,
    })),
  };
  const ports = [
    { port: 443, leads_to: shop.id, guest: 8080 },
    { port: 25, leads_to: idOf('mail'), guest: 25 },
  ];
  const gateway: IngressGateway = {
    machine: fixtureId(900_009),
    generation: 1,
    closed: false,
    number: 2,
    name: 'edge-01',
    key: '',
    port: 7766,
    hosts: ['203.0.113.24'],
    ports,
  };
  const ingress = {
    key: '',
    port: 7766,
    ports: ports.map(({ port }) => ({ port, answers: true })),
    machines: [{ machine: fixtureId(900_001), state: 'up' as const }],
  };
  const hosts = office.machines.map((host, index): PoolHost => {
    const allocatedOn = (storage: string) =>
      instances
        .flatMap(({ machine, instance }) => (machine === host.id ? instance.spec.disks : []))
        .reduce((sum, disk) => sum + (disk.storage === storage ? disk.size_mib : 0), 0);
    const nas: Storage = { ...buildStorage('nas', '/mnt/nas'), total_mib: 8192 * GIB, available_mib: 4712 * GIB, promised_mib: allocatedOn('nas') };
    const bulk: Storage = { ...buildStorage('bulk', '/mnt/bulk'), total_mib: 1280 * GIB, available_mib: 118 * GIB, promised_mib: allocatedOn('bulk') };
    return {
      ...host,
      usage: host.usage && { ...host.usage, storages: bulk.promised_mib > 0 ? [nas, bulk] : [nas] },
      host: host.host && {
        ...host.host,
        privileged: true,
        services: [shop],
        pool_address: { is_here: index === 0 },
        ...(host.host.pool && {
          pool: { ...host.host.pool, doors: [gateway], upkeep: { generation: 1, balance: false, save_power: false, address: '192.168.1.50' } },
        }),
      },
    };
  });
  return { ...office, machines: [...hosts, buildHost({ number: 9, name: 'edge-01', gib: 1, threads: 1, ingress, draining: true })], instances };
}
