// Presents the simulator's state as the pool view that the desktop backend would send.

import type {
  ConnectionState,
  HaStatus,
  HostInfo,
  Instance,
  InstanceSpec,
  PlacedInstance,
  PoolHost,
  PoolSnapshot,
  ScalingEvent,
  ServiceState,
  Template,
} from '../../api/generated/contract';
import type { Event, HostStatus, InstanceStatus, InstanceTemplate, ServiceStatus, Snapshot } from '../../api/generated/practice';
import { toTimestamp } from '../../domain/simulatedTime';
import type { PracticeState } from './controller';

export type PoolView = Omit<PoolSnapshot, 'version'>;

const SCALING_EVENTS_MAX = 5;

export function toTemplate(template: InstanceTemplate): Template {
  return { id: template.name, name_prefix: template.name, spec: toSpec(template, ''), catalogue: null };
}

/** The template's name stands in for the image. */
function toSpec(template: InstanceTemplate, name: string, service?: string): InstanceSpec {
  return {
    name,
    image: template.name,
    vcpus: template.vcpus,
    memory_mib: template.memory_mib,
    disks: template.disk_mib > 0 ? [{ size_mib: template.disk_mib }] : [],
    networks: [],
    engine: 'auto',
    ports: [],
    placement: { group: template.group, affinities: [], priority: 0, mobility: 'live', hint: null, pin: null, ...(service !== undefined && { service }) },
  };
}

export function isReachable({ power, isolated }: HostStatus): boolean {
  return power === 'on' && !isolated;
}

export function toPoolView({ snapshot, events }: Pick<PracticeState, 'snapshot' | 'events'>): PoolView {
  const hosts = new Map(snapshot.hosts.map((host) => [host.config.name, host]));
  const instances = snapshot.instances.flatMap((instance): PlacedInstance[] => {
    const host = hosts.get(instance.host);
    return host ? [{ machine: host.id, instance: toInstance(instance, hosts, snapshot) }] : [];
  });
  const services = snapshot.services.map((service) => toService(service, hosts, snapshot, events));
  return { machines: snapshot.hosts.map((host) => toHost(host, snapshot, services)), instances };
}

function toHost(host: HostStatus, snapshot: Snapshot, services: ServiceState[]): PoolHost {
  const { id, config, memory_allocated_mib: memory, disk_allocated_mib: disk } = host;
  return {
    id,
    name: config.name,
    address: { kind: 'ssh', host: '', user: null, port: null, identity_file: null },
    link: toConnection(host),
    host: toHostInfo(host, snapshot, services),
    usage: {
      sampled_at: toTimestamp(snapshot.now_s),
      cpu_percent: (100 * host.used_threads) / config.threads,
      memory_used_mib: memory,
      memory_promised_mib: memory,
      memory_free_mib: Math.max(0, config.memory_mib - memory),
      disk_total_mib: config.disk_mib,
      disk_promised_mib: host.disk_full ? config.disk_mib : disk,
      disk_free_mib: host.disk_full ? 0 : Math.max(0, config.disk_mib - disk),
      uptime_s: snapshot.now_s - host.changed_at_s,
    },
    images: [],
    fetches: [],
    downloads: [],
    plans: [],
    relays: [],
    draining: host.draining,
    asleep: host.power === 'suspended',
    restarts: false,
    doubles: [],
    delay_ms: null,
    clock_ahead_s: 0,
  };
}

function toConnection(host: HostStatus): ConnectionState {
  const since = toTimestamp(host.changed_at_s);
  if (isReachable(host)) return { state: 'connected', since };
  const outage = host.power === 'on' ? 'isolated' : host.power;
  return { state: 'unreachable', since, retry_at: since, error: { code: 'unreachable', message: outage, details: { address: host.config.name, outage } } };
}

function toHostInfo(host: HostStatus, snapshot: Snapshot, services: ServiceState[]): HostInfo {
  const { id, config } = host;
  const { rebalancing, power_saving: powerSaving, high_availability: hasHa } = snapshot.automation;
  return {
    id,
    hostname: config.name,
    os: '',
    kernel: '',
    arch: '',
    cpu_model: '',
    threads: config.threads,
    memory_total_mib: config.memory_mib,
    memory_offered_mib: config.memory_mib,
    instance_overhead_mib: 0,
    hardware_virtualization: { available: true, reason: '' },
    engines: ['qemu'],
    network: 'pool',
    privileged: false,
    draining: host.draining,
    pool: { id: '', name: '', revision: '', number: 0, upkeep: { generation: 0, balance: rebalancing, save_power: powerSaving } },
    links: { address: '', port: 0, machines: [] },
    ...(hasHa && { failover: toHaStatus(host, snapshot) }),
    services,
    health: { problems: host.disk_full ? [{ kind: 'disk_almost_full', folder: '', free_gib: 0 }] : [], notifications: { generation: 0 } },
    capabilities: [],
    agent_version: '',
    api_version: '',
    api_revision: 6,
  };
}

function toHaStatus(host: HostStatus, { hosts }: Snapshot): HaStatus {
  return { state: host.has_quorum ? 'ready' : 'cut_off', machines: hosts.filter((voter) => voter.is_voter).map(({ id }) => id) };
}

const RUN_STATES = { booting: 'running', running: 'running', stopped: 'stopped', paused: 'paused', down: 'failed' } as const;

function toInstance(status: InstanceStatus, hosts: ReadonlyMap<string, HostStatus>, snapshot: Snapshot): Instance {
  const { template, migration, replication, replicated_at_s: replicatedAtS } = status;
  const host = hosts.get(status.host);
  // A desktop knows only the last state of an unreachable host's instances.
  const state = status.state === 'down' && host && !isReachable(host) ? 'running' : RUN_STATES[status.state];
  const isProtected = snapshot.automation.high_availability;
  const idOf = (name: string) => hosts.get(name)?.id ?? '';
  return {
    id: status.id,
    generation: 0,
    spec: toSpec(template, status.name, snapshot.services.find(({ config }) => config.name === status.service)?.id),
    wanted_running: status.state !== 'stopped',
    state,
    progress: state !== 'running' ? null : status.state === 'booting' ? 'booting' : 'ready',
    failure: null,
    engine: { kind: 'qemu', accelerated: true, reason: '' },
    ports: [],
    // Rounded, so that an instance with a steady load is not sent again at every tick.
    usage: state === 'running' ? { cpu_percent: Math.round(100 * status.used_threads), memory_mib: template.memory_mib } : null,
    copied_percent: null,
    created_at: toTimestamp(status.created_at_s),
    started_at: state === 'running' ? toTimestamp(status.changed_at_s) : null,
    boot_ms: status.state === 'running' ? template.boot_s * 1000 : null,
    guest_status: null,
    ...(migration && {
      moving: {
        machine: idOf(migration.host),
        step: state === 'running' ? 'carrying' : 'copying',
        percent: Math.floor((100 * (snapshot.now_s - migration.started_at_s)) / Math.max(1, migration.ends_at_s - migration.started_at_s)),
      },
    }),
    ...(replication && {
      copy: {
        machine: idOf(replication.host),
        every_minutes: replication.every_minutes,
        failover: isProtected,
        is_guarded: isProtected && replicatedAtS !== null,
        ...(replicatedAtS !== null && { taken_at: toTimestamp(replicatedAtS) }),
      },
    }),
  };
}

function toService({ id, config }: ServiceStatus, hosts: ReadonlyMap<string, HostStatus>, { instances }: Snapshot, events: readonly Event[]): ServiceState {
  const members = instances.flatMap((member) => {
    const host = member.service === config.name ? hosts.get(member.host) : undefined;
    return host ? [{ instance: member.id, name: member.name, machine: host.id, answers: member.state === 'running' && isReachable(host) }] : [];
  });
  const changes = events.flatMap(({ at_s: atS, kind }): ScalingEvent[] => {
    if (kind.event !== 'service_scaled' || kind.service !== config.name) return [];
    const { from, to, cpu_percent: cpu } = kind;
    return [{ at: toTimestamp(atS), from, to, ...(cpu === null ? { why: 'set' } : { why: to > from ? 'busy' : 'idle', cpu_percent: Math.round(cpu) }) }];
  });
  return {
    id,
    name: config.name,
    is_http: false,
    scale: { members_min: config.members_min, members_max: config.members_max, ...(config.cpu_percent !== null && { cpu_percent: config.cpu_percent }) },
    members,
    changes: changes.slice(-SCALING_EVENTS_MAX),
  };
}
