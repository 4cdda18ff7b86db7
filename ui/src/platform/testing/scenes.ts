// Fixture pools ("scenes") for tests and screenshots, and builders for their hosts and instances.

import type {
  CephHealth,
  ApiError,
  Capability,
  PlannedMigration,
  PlanExecution,
  DiskSnapshot,
  IngressStatus,
  HostInfo,
  HaStatus,
  ClusterNetworkStatus,
  HostUsage,
  Image,
  ImageDownload,
  Instance,
  InstanceReplication,
  InstanceMigration,
  InstanceSpec,
  ConnectionState,
  HostAddress,
  PlacedInstance,
  IngressGateway,
  PoolHost,
  PoolSnapshot,
  Problem,
  RehearsalCopy,
  FailoverRecord,
  ServiceState,
  Storage,
  Template,
} from '../../api/generated/contract';
import { disksScene } from './disks';
import { withElasticInstances } from './elastic';
import { firewallScene } from './firewall';
import { FULL_SUPPORT, withVariedHardware } from './hardware';
import { withInfrastructure } from './infrastructure';
import { poolImagesScene } from './poolImages';
import { asServiceMember, POSTGRESQL, buildRoleService, SPARK, withServices } from './stacks';
import { ROLLED_BACK_APP } from './apps';
import { withFailedSchedule } from './snapshots';

/** All data here is fictitious, and none of it is included in the production bundle. */

/** Returns a deterministic UUIDv7. IDs sort in the order of `number`, as if created in that order. */
export function fixtureId(number: number): string {
  return `01980000-0000-7000-8000-${number.toString(16).padStart(12, '0')}`;
}

const BASE_SPEC: InstanceSpec = {
  name: '',
  image: 'tiny-linux',
  vcpus: 1,
  memory_mib: 128,
  disks: [],
  networks: [{}],
  engine: 'auto',
  ports: [{ guest: 80, host: null }],
};

export const TINY: Template = { id: 'tiny-linux', name_prefix: 'tiny', spec: BASE_SPEC, catalogue: null };

/** A catalogue template whose image has not been downloaded to any host. */
export const UBUNTU: Template = {
  id: 'ubuntu-24-04',
  name_prefix: 'ubuntu',
  spec: {
    ...BASE_SPEC,
    image: 'ubuntu-24-04',
    memory_mib: 1024,
    disks: [{ size_mib: 10_240 }],
    ports: [{ guest: 22, host: null }],
    first_boot: { user: '', ssh_keys: [], time_zone: null },
  },
  catalogue: { name: 'ubuntu-24-04', title: 'Ubuntu 24.04', user: 'ubuntu', memory_min_mib: 512, memory_mib: 1024, disk_mib: 10_240 },
};

export const TEMPLATES: readonly Template[] = [
  TINY,
  { id: 'tiny-linux-large', name_prefix: 'roomy', spec: { ...BASE_SPEC, vcpus: 2, memory_mib: 1024 }, catalogue: null },
  {
    id: 'big-server',
    name_prefix: 'big',
    spec: { ...BASE_SPEC, vcpus: 4, memory_mib: 8192, disks: [{ size_mib: 40_960 }] },
    catalogue: null,
  },
  UBUNTU,
];

const TINY_IMAGE: Image = {
  name: 'tiny-linux',
  title: 'Tiny Linux',
  summary: 'A kernel and a shell, in memory alone',
  digest: 'a'.repeat(64),
  size_mib: 28,
  memory_min_mib: 64,
  disk_min_mib: 0,
  has_kernel: true,
  state: 'ready',
  problem: null,
  created_at: '2026-01-31T08:00:00Z',
};

/** A typical distribution image, with its own boot loader. */
const DEBIAN_IMAGE: Image = {
  ...TINY_IMAGE,
  name: 'debian-12',
  title: 'Debian 12',
  summary: 'A whole system, with cloud-init',
  digest: 'b'.repeat(64),
  size_mib: 420,
  memory_min_mib: 256,
  disk_min_mib: 2048,
  has_kernel: false,
};

const CAPABILITIES: Capability[] = [
  {
    name: 'hardware_virtualization',
    state: 'limited',
    finding: 'The CPU has neither vmx nor svm; guests are emulated.',
    remedy: 'Enable virtualization in the firmware, or use a host that supports it.',
  },
  { name: 'qemu', state: 'ok', finding: 'qemu-system-x86_64 7.2.17', remedy: null },
  { name: 'tiny_linux', state: 'ok', finding: 'The image is there and whole.', remedy: null },
];

/** Options for `buildHost`. All other fields of the host are derived or have defaults. */
export interface HostOptions {
  /** Defaults to `office`. */
  readonly site?: string;
  readonly number: number;
  readonly name: string;
  readonly gib: number;
  readonly threads?: number;
  readonly cpu?: number;
  readonly address?: HostAddress;
  readonly link?: ConnectionState;
  readonly neverConnected?: boolean;
  readonly draining?: boolean;
  readonly asleep?: boolean;
  readonly problems?: readonly Problem[];
  /** Cluster network peers. If set, even to an empty list, the host's instances have IP addresses. */
  readonly clusterPeers?: ClusterNetworkStatus['machines'];
  /** HA status as reported by this host. */
  readonly failover?: HaStatus;
  readonly services?: readonly ServiceState[];
  /** `ingress` is set if this host is an ingress gateway; `gateways` lists the pool's gateways. */
  readonly ingress?: IngressStatus;
  readonly gateways?: readonly IngressGateway[];
}

function buildHostInfo(options: HostOptions): HostInfo {
  const allocatableMib = Math.round(options.gib * 1024);
  return {
    id: fixtureId(900_000 + options.number),
    hostname: options.name,
    os: 'Debian GNU/Linux 12 (bookworm)',
    kernel: '6.1.0-28-amd64',
    arch: 'x86_64',
    cpu_model: 'AMD EPYC 7B13',
    threads: options.threads ?? 8,
    memory_total_mib: allocatableMib + 1228,
    memory_offered_mib: allocatableMib,
    instance_overhead_mib: 0,
    hardware_virtualization: { available: false, reason: 'The CPU has neither vmx nor svm.' },
    engines: ['qemu'],
    network: options.clusterPeers ? 'pool' : 'user',
    ...(options.clusterPeers?.length && { links: { address: `10.77.255.${String(options.number)}`, port: 7766, machines: options.clusterPeers } }),
    ...(options.failover && { failover: options.failover }),
    ...(options.services && { services: [...options.services] }),
    ...(options.ingress && { door: options.ingress }),
    privileged: false,
    hardware: FULL_SUPPORT,
    capabilities: CAPABILITIES,
    health: { problems: [...(options.problems ?? [])], notifications: { generation: 0 } },
    wakes_on: ['52:54:00:12:34:56'],
    agent_version: '0.1.0',
    pool: {
      id: fixtureId(4000),
      name: 'pond',
      revision: '0',
      number: 1,
      site: options.site ?? 'office',
      ...(options.gateways && { doors: [...options.gateways] }),
    },
    api_version: '1.0',
    api_revision: 6,
    supports_firewall: true,
  };
}

/** Builds a host with no memory allocated to instances. */
export function buildHost(options: HostOptions): PoolHost {
  const info = buildHostInfo(options);
  const usage: HostUsage = {
    sampled_at: '2026-01-31T14:07:00Z',
    cpu_percent: options.cpu ?? 12,
    memory_used_mib: 2100,
    memory_promised_mib: 0,
    memory_free_mib: info.memory_offered_mib,
    disk_total_mib: 512_000,
    disk_promised_mib: 61_440,
    disk_free_mib: 348_160,
    uptime_s: 3_542_400,
  };
  return {
    id: fixtureId(options.number),
    name: options.name,
    address: options.address ?? { kind: 'ssh', host: options.name, user: 'admin', port: null, identity_file: null },
    link: options.link ?? { state: 'connected', since: '2026-01-31T08:00:00Z' },
    host: options.neverConnected ? null : info,
    usage: options.neverConnected ? null : usage,
    images: [TINY_IMAGE, DEBIAN_IMAGE],
    fetches: ['ubuntu-24-04', 'debian-12'],
    downloads: [],
    plans: [],
    relays: [],
    draining: options.draining ?? false,
    asleep: options.asleep ?? false,
    restarts: false,
    doubles: [],
    delay_ms: 3,
    clock_ahead_s: 0,
  };
}

/** Builds an additional storage pool. It is unavailable if `problem` is given. */
export function buildStorage(name: string, path: string, problem?: string): Storage {
  return {
    id: `storage-${name}`,
    name,
    path,
    state: problem === undefined ? 'ready' : 'lost',
    total_mib: 4_000_000,
    promised_mib: 1_200_000,
    free_mib: 2_600_000,
    available_mib: 2_900_000,
    ...(problem !== undefined && { problem }),
  };
}

export function buildCephStorage(pool: string, health: CephHealth = { status: 'ok', checks: [] }): Storage {
  const ceph = { fsid: '6a085292-56a1-4c60-b15c-a0ff2e2fc562', monitors: ['10.0.8.1:3300', '10.0.8.2:3300', '10.0.8.3:3300'], pool, user: 'millpond', health };
  return { ...buildStorage(pool, `rbd:${pool}`), kind: 'ceph', ceph, promised_mib: 200_000 };
}

/** Options for `buildInstance`. All other fields of the instance are derived or have defaults. */
export interface InstanceOptions {
  readonly number: number;
  readonly host: number;
  readonly name: string;
  readonly mib: number;
  readonly vcpus?: number;
  readonly cpu?: number;
  readonly state?: Instance['state'];
  readonly progress?: Instance['progress'];
  readonly copiedPercent?: number;
  readonly guestStatus?: string;
  /** SSH login user. */
  readonly user?: string;
  /** If set, the instance has a disk with these snapshots. */
  readonly snapshots?: readonly DiskSnapshot[];
  /** Replication status. */
  readonly copy?: InstanceReplication;
  /** The failover that restarted the instance on this host. */
  readonly recovered?: FailoverRecord;
  /** For an orphaned instance, the name of the instance whose old disks it has. */
  readonly left_of?: string;
  /** The migration in progress. */
  readonly moving?: InstanceMigration;
}

export function buildInstance(options: InstanceOptions): Instance {
  const state = options.state ?? 'running';
  const running = state === 'running';
  return {
    id: fixtureId(100_000 + options.number),
    generation: 1,
    spec: {
      ...BASE_SPEC,
      name: options.name,
      vcpus: options.vcpus ?? 1,
      memory_mib: options.mib,
      ...(options.snapshots && { disks: [{ size_mib: 10_240 }] }),
      ...(options.user !== undefined && { image: DEBIAN_IMAGE.name, first_boot: { user: options.user, ssh_keys: [] } }),
    },
    wanted_running: running || state === 'starting',
    state,
    progress: running ? (options.progress ?? 'ready') : null,
    failure:
      state === 'failed'
        ? {
            code: 'engine_failed',
            message: 'QEMU ended with signal 9 while the guest ran.',
            log: 'qemu-system-x86_64: terminating on signal 9 from pid 4711\nqemu-system-x86_64: cannot set up guest memory "ram": Cannot allocate memory',
            at: '2026-01-31T14:01:12Z',
          }
        : null,
    engine: {
      kind: 'qemu',
      accelerated: false,
      reason: 'QEMU with TCG: the CPU has neither vmx nor svm, so the guest is emulated.',
    },
    ports: running ? [{ guest: options.user === undefined ? 80 : 22, host: 40_080 + options.number }] : [],
    copied_percent: options.copiedPercent ?? null,
    usage: running ? { cpu_percent: options.cpu ?? 8, memory_mib: Math.round(options.mib * 0.62) } : null,
    created_at: '2026-01-31T13:40:00Z',
    started_at: running ? new Date(Date.now() - 4000).toISOString() : null,
    guest_status: running ? (options.guestStatus ?? null) : null,
    boot_ms: running && (options.progress ?? 'ready') === 'ready' ? 6240 : null,
    ...(options.snapshots && { snapshots: [...options.snapshots] }),
    ...(options.copy && { copy: options.copy }),
    ...(options.moving && { moving: options.moving }),
    ...(options.recovered && { recovered: options.recovered }),
    ...(options.left_of !== undefined && { left_of: options.left_of }),
    ...(options.user !== undefined && { address: `10.77.1.${String(options.number)}` }),
  };
}

/** Builds the copy of `original` in a rehearsal. */
export function buildRehearsalCopy(id: string, original: Instance, mark: Omit<RehearsalCopy, 'original' | 'original_name'>): Instance {
  const { address, spec, ...rest } = original;
  const placement = { group: `rehearsal-${mark.rehearsal.slice(-8)}`, affinities: [], priority: 0, mobility: 'fixed' as const, hint: null, pin: null };
  return {
    ...rest,
    id,
    ports: [],
    spec: { ...spec, name: `${spec.name}-rehearsal`, placement, ports: [], hardware: { nics: [{ isolated_network: 'sealed-pool' }] } },
    rehearsal: { ...mark, original: original.id, original_name: spec.name, ...(address !== undefined && { address }) },
  };
}

/** Builds a pool snapshot, with each instance's memory allocated on its host. */
export function buildPool(hosts: readonly HostOptions[], instances: readonly InstanceOptions[]): PoolSnapshot {
  const placed: PlacedInstance[] = instances.map((options) => ({
    machine: fixtureId(options.host),
    instance: buildInstance(options),
  }));
  return { version: 1, machines: hosts.map((options) => withAllocations(buildHost(options), placed)), instances: placed };
}

/** Returns the host with its allocated and free memory recomputed from its instances. */
export function withAllocations(host: PoolHost, placed: readonly PlacedInstance[]): PoolHost {
  if (!host.usage || !host.host) return host;
  const allocatedMib = placed
    .filter((entry) => entry.machine === host.id && ['running', 'starting', 'stopping', 'paused'].includes(entry.instance.state))
    .reduce((sum, entry) => sum + entry.instance.spec.memory_mib, 0);
  return {
    ...host,
    usage: {
      ...host.usage,
      memory_promised_mib: allocatedMib,
      memory_free_mib: Math.max(0, host.host.memory_offered_mib - allocatedMib),
    },
  };
}

const LOCAL_HOST: HostOptions = {
  number: 1,
  name: 'workbench',
  gib: 22.8,
  threads: 2,
  cpu: 9,
  address: { kind: 'local' },
};

export const UNREACHABLE: ConnectionState = {
  state: 'unreachable',
  since: '2026-01-31T14:02:00Z',
  error: {
    code: 'unreachable',
    message: 'no route to host',
    details: { address: 'dione:22' },
  },
  retry_at: new Date(Date.now() + 9_000).toISOString(),
};

const GIB = 1024;

/** One snapshot of each kind, oldest first. */
const SNAPSHOTS: readonly DiskSnapshot[] = [
  { id: fixtureId(300_001), name: 'As installed', taken_at: '2026-01-12T09:00:00Z', consistency: 'at_rest' },
  {
    id: fixtureId(300_002),
    name: 'Before the new version of the shop, with the old prices',
    taken_at: '2026-01-30T17:45:00Z',
    consistency: 'power_cut',
  },
  {
    id: fixtureId(300_003),
    name: 'Friday',
    taken_at: '2026-01-31T13:00:00Z',
    failure: { code: 'disk_full', message: 'the disk of this host is full', log: '', at: '2026-01-31T13:00:00Z' },
  },
  { id: fixtureId(300_004), name: 'Before the update', taken_at: '2026-01-31T14:05:00Z', consistency: 'power_cut' },
];

/** Scene builders, keyed by scene name. */
export const SCENES: Readonly<Record<string, () => PoolSnapshot>> = {
  empty: () => buildPool([], []),
  one: () => buildPool([LOCAL_HOST], []),
  one_running: () =>
    buildPool(
      [LOCAL_HOST],
      [
        { number: 1, host: 1, name: 'tiny-1', mib: 128 },
        { number: 2, host: 1, name: 'tiny-2', mib: 128, progress: 'booting', cpu: 96 },
        { number: 3, host: 1, name: 'roomy-1', mib: 1024, cpu: 64 },
        { number: 4, host: 1, name: 'build-1', mib: 2048, state: 'stopped' },
        { number: 5, host: 1, name: 'tiny-3', mib: 128, state: 'failed' },
      ],
    ),
  two: () => buildPool([LOCAL_HOST, { number: 2, name: 'atlas', gib: 62, threads: 16, cpu: 41 }], []),
  /** The instance on atlas does not fit on the other host. */
  tight_capacity: () =>
    buildPool([LOCAL_HOST, { number: 2, name: 'atlas', gib: 62, threads: 16, cpu: 41 }], [{ number: 1, host: 2, name: 'files', mib: 48 * GIB, vcpus: 4 }]),
  /** Like `tight_capacity`, plus an unreachable host. */
  host_unreachable: () =>
    buildPool(
      [LOCAL_HOST, { number: 2, name: 'teacher-room-right', gib: 62, threads: 16, cpu: 41 }, { number: 3, name: 'dione', gib: 15, link: UNREACHABLE }],
      [{ number: 1, host: 2, name: 'files', mib: 48 * GIB, vcpus: 4 }],
    ),
  /** Host health problems: a degraded array, disks filling up and a pending reboot. One host is suspended. */
  host_problems: () =>
    buildPool(
      [
        LOCAL_HOST,
        {
          number: 2,
          name: 'atlas',
          gib: 62,
          threads: 16,
          cpu: 41,
          problems: [
            { kind: 'array_degraded', array: 'md0', missing: 1, rebuilding: false },
            { kind: 'disk_filling', folder: '/var/lib/millpond', free_gib: 118, full_on: '2026-02-05T12:00:00Z' },
            { kind: 'restart_pending' },
          ],
        },
        { number: 3, name: 'dione', gib: 15, link: UNREACHABLE, asleep: true },
        { number: 4, name: 'eos', gib: 15, problems: [{ kind: 'disk_almost_full', folder: '/', free_gib: 2 }] },
      ],
      [{ number: 1, host: 2, name: 'files', mib: 16 * GIB, vcpus: 4 }],
    ),
  image_download: imageDownloadScene,
  snapshots: () =>
    buildPool(
      [LOCAL_HOST],
      [
        { number: 1, host: 1, name: 'web', mib: GIB, user: 'ada', snapshots: SNAPSHOTS },
        { number: 2, host: 1, name: 'web-copy', mib: GIB, state: 'stopped', snapshots: [] },
      ],
    ),
  app: () => {
    const pool = buildPool([LOCAL_HOST], [{ number: 1, host: 1, name: 'shop', mib: 2048 }]);
    return { ...pool, instances: pool.instances.map((placed) => ({ ...placed, instance: { ...placed.instance, app: ROLLED_BACK_APP } })) };
  },
  elastic: () =>
    withElasticInstances(
      buildPool(
        [LOCAL_HOST],
        [
          { number: 1, host: 1, name: 'db', mib: 2048, vcpus: 1 },
          { number: 2, host: 1, name: 'wiki', mib: 8192, vcpus: 4 },
        ],
      ),
    ),
  container: () => {
    const pool = buildPool([LOCAL_HOST], [{ number: 1, host: 1, name: 'db', mib: 512 }]);
    const container = { state: 'restarting', exit_status: 1, restarts: 3, problem: null, image_digest: `sha256:${'5e1f'.repeat(16)}` } as const;
    const asContainer = (instance: Instance) => ({ ...instance, container, spec: { ...instance.spec, image: 'postgres:17' } });
    return { ...pool, instances: pool.instances.map((placed) => ({ ...placed, instance: asContainer(placed.instance) })) };
  },
  'snapshot-schedule': () => {
    const pool = buildPool([LOCAL_HOST], [{ number: 1, host: 1, name: 'web', mib: GIB, snapshots: SNAPSHOTS.slice(0, 1) }]);
    return { ...pool, instances: pool.instances.map((placed) => ({ ...placed, instance: withFailedSchedule(placed.instance) })) };
  },
  cluster_network: () =>
    buildPool(
      [
        { ...LOCAL_HOST, clusterPeers: [] },
        {
          number: 2,
          name: 'atlas',
          gib: 62,
          clusterPeers: [
            { machine: fixtureId(900_003), name: 'borea', state: 'up' },
            { machine: fixtureId(900_004), name: 'cellar', state: 'silent' },
          ],
        },
        { number: 3, name: 'borea', gib: 30, clusterPeers: [{ machine: fixtureId(900_002), name: 'atlas', state: 'up' }] },
        { number: 5, name: 'loft', gib: 14 },
      ],
      [{ number: 1, host: 2, name: 'web', mib: GIB, user: 'ada' }],
    ),
  /** A failed host with one replicated and one unreplicated instance. Another instance is migrating. */
  replicated: () => {
    const minutesAgo = (minutes: number) => new Date(Date.now() - minutes * 60_000).toISOString();
    const peers = [{ machine: fixtureId(900_002), name: 'atlas', state: 'silent' }] as const;
    return buildPool(
      [
        { ...LOCAL_HOST, clusterPeers: [...peers] },
        { number: 2, name: 'atlas', gib: 62, threads: 16, link: UNREACHABLE, clusterPeers: [...peers] },
        { number: 3, name: 'borea', gib: 30, clusterPeers: [...peers] },
        { number: 5, name: 'loft', gib: 14 },
      ],
      [
        {
          number: 1,
          host: 2,
          name: 'web',
          mib: GIB,
          user: 'ada',
          snapshots: [],
          copy: { machine: fixtureId(900_003), every_minutes: 15, taken_at: minutesAgo(7) },
        },
        { number: 2, host: 2, name: 'files', mib: 4 * GIB, snapshots: [] },
        {
          number: 3,
          host: 3,
          name: 'shop',
          mib: GIB,
          snapshots: [{ id: fixtureId(300_010), name: 'At checkout', taken_at: '2026-01-30T17:45:00Z', consistency: 'power_cut', memory_mib: 512 }],
          copy: { machine: fixtureId(900_001), every_minutes: 15, taken_at: minutesAgo(3) },
        },
        { number: 4, host: 1, name: 'mail', mib: GIB, snapshots: [], moving: { machine: fixtureId(900_003), step: 'copying', percent: 41 } },
      ],
    );
  },
  /** HA is enabled, and one instance has failed over from a failed host. */
  ha_enabled: () => {
    const minutesAgo = (minutes: number) => new Date(Date.now() - minutes * 60_000).toISOString();
    const [atlas, borea, cygnus] = [fixtureId(900_002), fixtureId(900_003), fixtureId(900_005)];
    const peers = [{ machine: atlas, name: 'atlas', state: 'silent' }] as const;
    const failover: HaStatus = { state: 'ready', machines: [atlas, borea, cygnus], decides: borea, silent: [atlas] };
    return buildPool(
      [
        { ...LOCAL_HOST, clusterPeers: [...peers], failover },
        { number: 2, name: 'atlas', gib: 62, threads: 16, link: UNREACHABLE, clusterPeers: [...peers], failover },
        {
          number: 3,
          name: 'borea',
          gib: 30,
          clusterPeers: [...peers, { machine: cygnus, name: 'cygnus', state: 'up' }],
          failover,
          problems: [{ kind: 'machine_silent', machine: 'atlas' }],
        },
        { number: 5, name: 'cygnus', gib: 30, clusterPeers: [...peers], failover },
      ],
      [
        {
          number: 1,
          host: 3,
          name: 'web',
          mib: GIB,
          snapshots: [],
          copy: { machine: cygnus, every_minutes: 15, taken_at: minutesAgo(4), failover: true, is_guarded: true },
          recovered: { from: atlas, at: minutesAgo(12), copied_at: minutesAgo(21), lost_s: 510 },
        },
        { number: 2, host: 5, name: 'shop-before', mib: GIB, snapshots: [], state: 'stopped', left_of: 'shop' },
      ],
    );
  },
  /** A failed host is back, and its instance still runs elsewhere. */
  host_returned: () => {
    const pool = SCENES['ha_enabled']?.() ?? buildPool([], []);
    const fromCygnus = (instance: Instance) => ({ ...instance, ...(instance.recovered && { recovered: { ...instance.recovered, from: fixtureId(900_005) } }) });
    return { ...pool, instances: pool.instances.map((placed) => ({ ...placed, instance: fromCygnus(placed.instance) })) };
  },
  /** A host has just failed, and HA is about to restart one of its two instances. */
  failing_over: () => {
    const [atlas, borea, cygnus] = [fixtureId(900_002), fixtureId(900_003), fixtureId(900_005)];
    const member = {
      clusterPeers: [{ machine: atlas, name: 'atlas', state: 'up' as const }],
      failover: { state: 'ready' as const, machines: [atlas, borea, cygnus], decides: borea, silent: [atlas] },
    };
    const problems: Problem[] = [
      { kind: 'machine_silent', machine: 'atlas' },
      { kind: 'replication_late', host: 'atlas', instances: ['wiki'] },
    ];
    const copy = { machine: borea, every_minutes: 15, taken_at: new Date(Date.now() - 95_000).toISOString(), failover: true, is_guarded: true };
    return buildPool(
      [
        { number: 2, name: 'atlas', gib: 30, link: UNREACHABLE, ...member },
        { number: 3, name: 'borea', gib: 30, problems, ...member },
        { number: 5, name: 'cygnus', gib: 30, ...member },
      ],
      [
        { number: 1, host: 2, name: 'shop', mib: GIB, snapshots: [], copy },
        { number: 2, host: 2, name: 'scratch', mib: GIB, snapshots: [] },
      ],
    );
  },
  /** Two of the three voting hosts are unreachable, so the pool has no quorum. */
  no_quorum: () => {
    const [atlas, borea, cygnus] = [fixtureId(900_002), fixtureId(900_003), fixtureId(900_005)];
    const peers = [{ machine: atlas, name: 'atlas', state: 'silent' }] as const;
    const failover: HaStatus = { state: 'cut_off', machines: [atlas, borea, cygnus], trouble: 'the cluster store is not responding' };
    return buildPool(
      [
        { number: 2, name: 'atlas', gib: 62, threads: 16, link: UNREACHABLE, clusterPeers: [...peers], failover },
        { number: 3, name: 'borea', gib: 30, link: UNREACHABLE, clusterPeers: [...peers], failover },
        { number: 5, name: 'cygnus', gib: 30, clusterPeers: [...peers], failover },
      ],
      [{ number: 1, host: 5, name: 'web', mib: GIB }],
    );
  },
  /** A pool that was restored onto a new host, with a new app. Its two old hosts are still members. */
  restored: () => {
    const atlas = fixtureId(900_002);
    const peers = [
      { machine: atlas, name: 'atlas', state: 'silent' },
      { machine: fixtureId(900_003), name: 'borea', state: 'silent' },
    ] as const;

    return buildPool(
      [{ number: 5, name: 'cygnus', gib: 30, clusterPeers: [...peers] }],
      [{ number: 1, host: 5, name: 'web', mib: GIB, copy: { machine: atlas, every_minutes: 15 } }],
    );
  },
  /** Three services: one in a rolling update, one scaled to zero, and one missing a member. */
  services: () => {
    const [atlas, borea] = [fixtureId(900_002), fixtureId(900_003)];
    const peers = [{ machine: atlas, name: 'atlas', state: 'up' }] as const;
    const minutesAgo = (minutes: number) => new Date(Date.now() - minutes * 60_000).toISOString();
    const member = (number: number, name: string, host: string, isHealthy: boolean) => ({
      instance: fixtureId(100_000 + number),
      name,
      machine: host,
      answers: isHealthy,
    });
    const services: ServiceState[] = [
      {
        id: fixtureId(7001),
        name: 'shop',
        port: 8080,
        is_http: true,
        has_certificate: true,
        scale: { members_min: 2, members_max: 6, cpu_percent: 60 },
        members: [
          { ...member(1, 'shop-1', atlas, true), outdated: true, requests_per_min: 240, response_ms: 18 },
          { ...member(2, 'shop-2', borea, true), requests_per_min: 120, response_ms: 12, cost: 450 },
        ],
        rent: { prices: { cellar: 450 }, cost_max: 2000 },
        changes: [
          { at: minutesAgo(4), from: 3, to: 2, why: 'idle', cpu_percent: 21 },
          { at: minutesAgo(55), from: 2, to: 3, why: 'foreseen', cpu_percent: 30 },
        ],
        has_before: true,
      },
      { id: fixtureId(7003), name: 'wiki', port: 8090, is_http: true, scale: { members_min: 0, members_max: 1 }, members: [] },
      {
        id: fixtureId(7002),
        name: 'queue',
        port: 5672,
        is_http: false,
        scale: { members_min: 2, members_max: 2 },
        hours: [{ days: [1, 2, 3, 4, 5], from: '08:00', until: '18:00', members_min: 4 }],
        members: [member(3, 'queue-1', atlas, false)],
        went_back: {
          code: 'unreachable',
          message: 'queue-2 fails its health check (TCP on port 5672): the connection was refused or closed',
          details: { address: 'queue-2:5672', why: 'silent', member: 'queue-2', port: 5672, check: 'TCP', cause: 'connection_failed' },
        },
        problem: {
          code: 'insufficient_memory',
          message: 'cannot place another member; closest match is borea: needs 1 GiB of memory, 512 MiB free',
          details: {},
        },
      },
    ];
    return buildPool(
      [
        { number: 2, name: 'atlas', gib: 62, clusterPeers: [...peers], services },
        { number: 3, name: 'borea', site: 'cellar', gib: 30, clusterPeers: [...peers], services },
      ],
      [
        { number: 1, host: 2, name: 'shop-1', mib: GIB },
        { number: 2, host: 3, name: 'shop-2', mib: GIB },
        { number: 3, host: 2, name: 'queue-1', mib: GIB },
      ],
    );
  },
  /** A rented host is the ingress gateway for an on-premises instance. A spare host could become a second gateway. */
  open: () => {
    const [atlas, gate, web] = [fixtureId(900_002), fixtureId(900_003), fixtureId(100_001)];
    const gateways: IngressGateway[] = [
      {
        machine: gate,
        generation: 2,
        closed: false,
        number: 2,
        name: 'gate',
        key: '',
        port: 7766,
        hosts: ['gate.example.org'],
        ports: [
          { port: 443, leads_to: web, guest: 443 },
          { port: 8080, leads_to: fixtureId(100_009), guest: 80 },
        ],
      },
    ];
    const ingress: IngressStatus = {
      key: '',
      port: 7766,
      ports: [
        { port: 443, answers: true },
        { port: 8080, answers: false },
      ],
      machines: [{ machine: atlas, state: 'up' }],
    };
    return buildPool(
      [
        { number: 2, name: 'atlas', gib: 62, clusterPeers: [{ machine: fixtureId(900_005), name: 'borea', state: 'up' }], gateways },
        { number: 3, name: 'gate', gib: 1, threads: 1, ingress, draining: true },
        { number: 4, name: 'spare', gib: 1, threads: 1 },
      ],
      [{ number: 1, host: 2, name: 'web', mib: GIB, user: 'ada' }],
    );
  },
  /** A drain plan is partly executed. */
  draining: () => {
    const pool = buildPool(
      [LOCAL_HOST, { number: 2, name: 'atlas', gib: 62, threads: 16, clusterPeers: [] }, { number: 3, name: 'borea', gib: 30, clusterPeers: [] }],
      [{ number: 1, host: 2, name: 'web', mib: GIB, snapshots: [] }],
    );
    const migration = (name: string, state: PlannedMigration['state']): PlannedMigration => ({
      instance: fixtureId(name.length),
      name,
      from: fixtureId(900_002),
      to: fixtureId(900_003),
      state,
    });
    const plan: PlanExecution = {
      id: fixtureId(5000),
      purpose: 'drain',
      begun_at: '2026-01-31T14:00:00Z',
      progress: 'running',
      steps: [{ moves: [migration('db', 'done'), migration('web', 'moving')] }, { moves: [migration('mail', 'waiting')] }],
      sleep: [],
    };
    return { ...pool, machines: pool.machines.map((host) => (host.name === 'borea' ? { ...host, plans: [plan] } : host)) };
  },
  rack: rackScene,
  stack_capacity: stackCapacityScene,
  stacks: runningStacksScene,
  storages: storageScene,
  disks: () => disksScene(),
  pool_images: () => poolImagesScene(),
  network_storage: networkStorageScene,
  synchronous: synchronousScene,
  backed_up: backupScene,
  rehearsal: rehearsalScene,
  classroom: classroomScene,
  seven: sevenHostsScene,
  hardware: () =>
    withVariedHardware(
      buildPool(
        [2, 3, 4].map((number) => ({ number, name: `kvm-0${String(number - 1)}`, gib: 62, threads: 16 })),
        [
          { number: 1, host: 2, name: 'desktop', mib: 8192, vcpus: 4 },
          { number: 2, host: 2, name: 'router', mib: 1024 },
          { number: 3, host: 3, name: 'web', mib: 1024, user: 'ada', snapshots: [] },
          { number: 4, host: 4, name: 'legacy', mib: 1024, snapshots: [] },
        ],
      ),
    ),
  office: officeScene,
  lost_instances: lostInstancesScene,
  firewall: () => firewallScene(officeScene()),
  importing: importingScene,
  infrastructure: () => withInfrastructure(officeScene()),
  thousand: () => buildLargePool(50, 20),
  fifty: () => buildLargePool(50, 4),
  large: () => buildLargePool(200, 20),
};

/** The office, with the firmware that imported VMs need. */
function importingScene(): PoolSnapshot {
  const office = officeScene();
  const machines = office.machines.map((machine) => {
    if (!machine.host) return machine;
    const host: HostInfo = {
      ...machine.host,
      hardware: { firmware: ['bios', 'uefi', 'secure_boot'], tpm: true, cpu_models: [], devices: [], shared_folders: [] },
    };
    return { ...machine, host };
  });
  return { ...office, machines };
}

/** The office, after a failed host with two instances was removed. */
function lostInstancesScene(): PoolSnapshot {
  const office = officeScene();
  const health = { problems: [{ kind: 'instances_lost' as const, instances: ['photos', 'ledger'] }], notifications: { generation: 0 } };
  const machines = office.machines.map((machine, index) => (index === 0 && machine.host ? { ...machine, host: { ...machine.host, health } } : machine));
  return { ...office, machines };
}

/** The office, with a synchronous replica in each state. */
function synchronousScene(): PoolSnapshot {
  const office = officeScene();
  const states: Readonly<Record<string, Partial<InstanceReplication>>> = {
    'db-01': { sync: 'in_sync' },
    erp: { sync: 'resynchronizing', percent: 62 },
    files: { sync: 'stale', problem: { code: 'disk_full', message: 'no space left on kvm-03', details: {} } },
  };
  const instances = office.instances.map(({ machine, instance }) => {
    const state = states[instance.spec.name];
    return { machine, instance: instance.copy && state ? { ...instance, copy: { ...instance.copy, every_minutes: 0, ...state } } : instance };
  });
  return { ...office, instances };
}

/** A small business: four linked hosts with HA, where the important instances are replicated. */
function officeScene(): PoolSnapshot {
  const agentId = (host: number) => fixtureId(900_000 + host);
  const hosts = (
    [
      [64, 41],
      [64, 58],
      [48, 17],
      [32, 6],
    ] as const
  ).map(([gib, cpu], index) => ({ number: index + 1, name: `kvm-0${String(index + 1)}`, gib, cpu, threads: 16 }));
  const failover: HaStatus = { state: 'ready', machines: [1, 2, 3].map(agentId), decides: agentId(1), silent: [] };
  const peersOf = (number: number) =>
    hosts.filter((peer) => peer.number !== number).map((peer) => ({ machine: agentId(peer.number), name: peer.name, state: 'up' as const }));
  const instances: readonly (readonly [name: string, host: number, vcpus: number, gib: number, cpuShare: number, replicaHost?: number])[] = [
    ['db-01', 1, 8, 16, 46, 2],
    ['erp', 1, 4, 12, 22, 2],
    ['dc-01', 1, 2, 4, 4, 3],
    ['shop-1', 1, 2, 4, 31],
    ['wiki', 1, 1, 4, 2],
    ['build', 2, 8, 12, 91],
    ['files', 2, 2, 8, 7, 3],
    ['shop-2', 2, 2, 4, 28],
    ['monitor', 2, 2, 4, 12],
    ['nvr', 3, 4, 8, 38],
    ['git', 3, 2, 4, 5, 1],
    ['dc-02', 3, 2, 4, 3, 4],
    ['staging', 3, 4, 8, 0],
    ['mail', 4, 2, 8, 14, 3],
  ];
  const replicatedAt = new Date(Date.now() - 240_000).toISOString();
  const pool = buildPool(
    hosts.map((host) => ({ ...host, failover, clusterPeers: peersOf(host.number) })),
    instances.map(([name, host, vcpus, gib, cpuShare, replicaHost], index) => ({
      number: index + 11,
      host,
      name,
      vcpus,
      mib: gib * GIB,
      cpu: cpuShare * vcpus,
      state: cpuShare === 0 ? 'stopped' : 'running',
      user: 'admin',
      snapshots: [],
      ...(replicaHost !== undefined && {
        copy: { machine: agentId(replicaHost), every_minutes: 15, taken_at: replicatedAt, failover: true, is_guarded: true },
      }),
    })),
  );
  return {
    ...pool,
    machines: pool.machines.map((host, index) => ({
      ...host,
      host: host.host && { ...host.host, addresses: [`192.168.1.${String(11 + index)}`] },
      usage: host.usage && { ...host.usage, disk_available_mib: (180 + 70 * index) * GIB },
    })),
    instances: pool.instances.map(({ machine, instance }) => ({
      machine,
      instance: { ...instance, spec: { ...instance.spec, ports: [{ guest: 22, host: null }] } },
    })),
  };
}

/** An instance waits for an image download, and a second host cannot reach the image server. */
function imageDownloadScene(): PoolSnapshot {
  const pool = buildPool(
    [LOCAL_HOST, { number: 2, name: 'atlas', gib: 62, threads: 16, cpu: 41 }],
    [{ number: 1, host: 1, name: 'ubuntu-1', mib: GIB, state: 'creating' }],
  );
  const download: ImageDownload = {
    image: UBUNTU.id,
    title: 'Ubuntu 24.04',
    step: 'receiving',
    percent: 42,
    received_mib: 252,
    total_mib: 600,
    kib_per_second: 12_288,
    seconds_left: 29,
    problem: null,
  };
  const error: ApiError = {
    code: 'download_failed',
    message: 'cannot reach cloud-images.ubuntu.com: no such host',
    details: { address: 'cloud-images.ubuntu.com' },
  };
  const [local, atlas] = pool.machines;
  if (!local || !atlas) return pool;
  return {
    ...pool,
    machines: [
      { ...local, downloads: [download] },
      { ...atlas, downloads: [{ ...download, step: 'waiting', percent: null, problem: error }] },
    ],
    instances: pool.instances.map(({ machine: host, instance }) => ({
      machine: host,
      instance: { ...instance, engine: null, spec: { ...instance.spec, image: UBUNTU.id } },
    })),
  };
}

/** Five hosts in a cluster network, two of them nearly full. */
function rackScene(): PoolSnapshot {
  const peers = [{ machine: fixtureId(900_002), name: 'atlas', state: 'up' } as const];
  return buildPool(
    [
      { ...LOCAL_HOST, clusterPeers: peers },
      { number: 2, name: 'atlas', gib: 62, threads: 16, cpu: 71, clusterPeers: peers },
      { number: 3, name: 'boreas', gib: 31, cpu: 44, clusterPeers: peers },
      { number: 4, name: 'castor', gib: 15, cpu: 8, clusterPeers: peers },
      { number: 5, name: 'dione', gib: 15, cpu: 2, clusterPeers: peers },
    ],
    [
      { number: 1, host: 2, name: 'shop', mib: 8 * GIB, cpu: 210, vcpus: 4, snapshots: [] },
      { number: 2, host: 2, name: 'db', mib: 24 * GIB, cpu: 320, vcpus: 8, snapshots: [] },
      { number: 3, host: 2, name: 'build', mib: 12 * GIB, cpu: 380, vcpus: 4, snapshots: [] },
      { number: 4, host: 2, name: 'wiki', mib: 4 * GIB, snapshots: [] },
      { number: 5, host: 3, name: 'mail', mib: 16 * GIB, cpu: 140, vcpus: 2, snapshots: [] },
      { number: 6, host: 3, name: 'ci', mib: 12 * GIB, cpu: 180, vcpus: 4, snapshots: [] },
      { number: 7, host: 4, name: 'cam', mib: 2 * GIB, cpu: 40, snapshots: [] },
    ],
  );
}

/**
 * Three clustered hosts with capacity for a stack, a standalone host too small for one, and the local host, whose
 * instances have no IP addresses.
 */
function stackCapacityScene(): PoolSnapshot {
  const peers = [{ machine: fixtureId(900_002), name: 'atlas', state: 'up' } as const];
  const pool = buildPool(
    [
      { ...LOCAL_HOST, gib: 7 },
      { number: 2, name: 'atlas', gib: 15, clusterPeers: peers },
      { number: 3, name: 'borea', gib: 15, clusterPeers: peers },
      { number: 4, name: 'castor', gib: 11, clusterPeers: peers },
      { number: 5, name: 'loft', gib: 3, clusterPeers: [] },
    ],
    [
      { number: 1, host: 2, name: 'files', mib: 4 * GIB },
      { number: 2, host: 3, name: 'wiki', mib: 2 * GIB },
    ],
  );
  const hosts = pool.machines.map((host, index) => ({ ...host, host: host.host && { ...host.host, addresses: [`192.168.1.${String(10 + index)}`] } }));
  return { ...pool, machines: hosts };
}

/** Like `stackCapacityScene`, with a healthy PostgreSQL stack and a Spark stack whose last workers are still starting. */
function runningStacksScene(): PoolSnapshot {
  const { machines: hosts, instances, version } = stackCapacityScene();
  const hostsByRole = { etcd: [2, 3, 4], db: [3, 2], master: [4], worker: [2, 3, 4] } as Readonly<Record<string, readonly number[]>>;
  const placed = [...instances];
  const roles = [POSTGRESQL, SPARK].flatMap((template) =>
    template.roles.map((role): ServiceState => {
      const hostNumbers = hostsByRole[role.name] ?? [];
      const service = buildRoleService(template.name, role, hostNumbers.length);
      const members = hostNumbers.map((host, index) => {
        const name = `${service.name}-${String(index + 1)}`;
        const isHealthy = role.name !== 'worker' || index === 0;
        const instance = asServiceMember(
          service,
          buildInstance({ number: placed.length + 1, host, name, mib: role.memory_mib, progress: isHealthy || index === 1 ? 'ready' : 'booting' }),
        );
        placed.push({ machine: fixtureId(host), instance: isHealthy || index > 1 ? instance : { ...instance, first_boot: { has_ended: false, errors: [] } } });
        return {
          instance: instance.id,
          name,
          machine: fixtureId(900_000 + host),
          answers: isHealthy,
          ...(role.primary_path !== undefined && { is_primary: index === 0 }),
        };
      });
      return { ...service, members, ...(service.role && { role: { ...service.role, waits_for: [] } }) };
    }),
  );
  const hostsWithServices = hosts.flatMap((host) => (host.host?.links ? withServices([host], () => roles) : host));
  return { version, machines: hostsWithServices.map((host) => withAllocations(host, placed)), instances: placed };
}

/** Four hosts that share a degraded Ceph pool and an NFS export. */
function networkStorageScene(): PoolSnapshot {
  const pool = SCENES['office']?.() ?? buildPool([], []);
  const checks = [
    { code: 'OSD_DOWN', summary: '1 osds down' },
    { code: 'PG_DEGRADED', summary: 'Degraded data redundancy: 5120/46080 objects degraded (11.111%), 43 pgs degraded' },
  ];
  const storages: Storage[] = [
    buildCephStorage('vms', { status: 'warning', checks }),
    { ...buildStorage('nas', '/mnt/millpond/nas'), kind: 'nfs', source: 'nas.lan:/srv/vms', promised_mib: 0 },
  ];
  const problem = { kind: 'ceph_unhealthy' as const, storage: 'vms', is_error: false, checks: checks.map(({ summary }) => summary) };
  const health = { problems: [problem], notifications: { generation: 0 } };
  return {
    ...pool,
    machines: pool.machines.map((host) => ({ ...host, host: host.host && { ...host.host, health }, usage: host.usage && { ...host.usage, storages } })),
  };
}

/**
 * A host with a large disk and an unresponsive NAS. One instance has a disk on the NAS; another had errors at first
 * boot.
 */
function storageScene(): PoolSnapshot {
  const pool = buildPool(
    [LOCAL_HOST],
    [
      { number: 1, host: 1, name: 'files', mib: GIB, user: 'ada', snapshots: [] },
      { number: 2, host: 1, name: 'shop', mib: GIB, user: 'ada', snapshots: [] },
    ],
  );
  const storagePools = [buildStorage('bulk', '/mnt/bulk'), buildStorage('nas', '/mnt/nas', 'it has not answered for 41 s')];
  const errors = ["('scripts_user', RuntimeError('Runparts: 1 failures (runcmd) in 1 attempted commands'))"];
  return {
    ...pool,
    machines: pool.machines.map((host) => ({ ...host, usage: host.usage && { ...host.usage, storages: storagePools } })),
    instances: pool.instances.map(({ machine: host, instance }) => {
      const { spec } = instance;
      return spec.name === 'files'
        ? {
            machine: host,
            instance: {
              ...instance,
              first_boot: { has_ended: false, errors: [] },
              spec: { ...spec, disks: [...spec.disks, { size_mib: 2_097_152, storage: 'nas' }] },
            },
          }
        : { machine: host, instance: { ...instance, first_boot: { has_ended: true, errors } } };
    }),
  };
}

/** A rehearsal of `mail` is about to expire. */
function rehearsalScene(): PoolSnapshot {
  const inMinutes = (minutes: number) => new Date(Date.now() + minutes * 60_000).toISOString();
  const mark = { rehearsal: fixtureId(5000), data_at: inMinutes(-1400), expires_at: inMinutes(40), is_expiring: true };
  const warning = { kind: 'rehearsal_expiring', id: mark.rehearsal, name: 'rehearsal-00001388', expires_at: mark.expires_at } as const;

  const common = { mib: 4 * GIB, user: 'ada', snapshots: [] };
  const mail = { ...common, number: 3, host: 3, name: 'mail' };
  const pool = buildPool(
    [
      { number: 2, name: 'atlas', gib: 30, clusterPeers: [{ machine: fixtureId(900_003), name: 'borea', state: 'up' }] },
      { number: 3, name: 'borea', gib: 30, clusterPeers: [{ machine: fixtureId(900_002), name: 'atlas', state: 'up' }], problems: [warning] },
    ],
    [{ ...common, number: 1, host: 2, name: 'web' }, { ...common, number: 2, host: 2, name: 'db' }, mail],
  );

  const instances = [...pool.instances, { machine: fixtureId(3), instance: buildRehearsalCopy(fixtureId(100_004), buildInstance(mail), mark) }];
  return { ...pool, machines: pool.machines.map((host) => withAllocations(host, instances)), instances };
}

/** The first host has backups, of which one fails. The second has none, and the third is unreachable. */
function backupScene(): PoolSnapshot {
  const namesByHost = [['files', 'shop', 'nvr', 'build', 'mail'], ['wiki'], ['git']];
  const withDisks = namesByHost.flatMap((names, index) => names.map((name) => ({ host: index + 2, name, mib: GIB, snapshots: [] })));
  return buildPool(
    [
      { number: 2, name: 'atlas', gib: 62 },
      { number: 3, name: 'borea', gib: 30 },
      { number: 4, name: 'castor', gib: 30, link: UNREACHABLE },
    ],
    [...withDisks, { host: 2, name: 'tiny-1', mib: 128 }].map((options, index) => ({ ...options, number: index + 1 })),
  );
}

/** Three hosts and twenty student instances, with long names that differ only in their suffix. */
function classroomScene(): PoolSnapshot {
  const students = Array.from({ length: 20 }, (_, index) => ({
    number: index + 1,
    host: (index % 3) + 1,
    name: `student-linux-${String(index + 1)}`,
    mib: index % 5 === 4 ? 2 * GIB : GIB,
    cpu: (index * 37) % 100,
    ...(index === 7 && { state: 'stopped' as const }),
    ...(index === 12 && { progress: 'booting' as const }),
  }));
  return buildPool(
    [
      LOCAL_HOST,
      { number: 2, name: 'teacher-room-left', gib: 15.2, threads: 8, cpu: 34 },
      { number: 3, name: 'teacher-room-right', gib: 15.2, threads: 8, cpu: 17 },
    ],
    students,
  );
}

function sevenHostsScene(): PoolSnapshot {
  const hostKeyChanged: ConnectionState = {
    state: 'refused',
    error: {
      code: 'host_key_changed',
      message: 'the key of eos has changed',
      details: {
        address: 'eos:22',
        key_type: 'ssh-ed25519',
        fingerprint: 'SHA256:9q2JtQh0oZr7n3sS1m0aXyWq0n7q0k1v8uYh2c4d6e8',
        known_hosts_line: 14,
      },
    },
  };
  return buildPool(
    [
      { ...LOCAL_HOST, cpu: 22 },
      { number: 2, name: 'atlas', gib: 62, threads: 16, cpu: 41 },
      { number: 3, name: 'boreas', gib: 31, cpu: 12 },
      { number: 4, name: 'castor', gib: 15, threads: 4, cpu: 88 },
      { number: 5, name: 'dione', gib: 15, threads: 4, cpu: 5, link: UNREACHABLE },
      { number: 6, name: 'eos', gib: 7.5, threads: 4, cpu: 0, link: hostKeyChanged },
      { number: 7, name: 'fornax', gib: 3.6, threads: 2, cpu: 18 },
    ],
    [
      { number: 1, host: 1, name: 'tiny-1', mib: 128 },
      { number: 2, host: 2, name: 'files', mib: 16 * GIB, vcpus: 4 },
      { number: 3, host: 2, name: 'build-1', mib: 8 * GIB, vcpus: 4, cpu: 260 },
      { number: 4, host: 2, name: 'dns', mib: 2 * GIB, user: 'ada' },
      { number: 5, host: 2, name: 'mail', mib: 6 * GIB, vcpus: 2 },
      { number: 6, host: 2, name: 'wiki', mib: 4 * GIB, cpu: 62 },
      { number: 7, host: 3, name: 'db-1', mib: 6 * GIB, vcpus: 2, guestStatus: 'cloud-init: done' },
      { number: 8, host: 3, name: 'ci', mib: 4 * GIB, progress: 'booting', cpu: 99 },
      { number: 9, host: 4, name: 'render', mib: 12 * GIB, vcpus: 4, cpu: 390 },
      { number: 10, host: 4, name: 'cam', mib: GIB },
      { number: 11, host: 5, name: 'web-1', mib: 6 * GIB },
      { number: 12, host: 5, name: 'git', mib: 4 * GIB },
      { number: 13, host: 3, name: 'old-1', mib: 3 * GIB, state: 'stopped' },
      { number: 14, host: 7, name: 'probe', mib: 512, state: 'failed' },
    ],
  );
}

/** Builds a deterministic large pool for benchmarks. */
export function buildLargePool(hostCount: number, instancesPerHost: number): PoolSnapshot {
  const sizes = [16, 32, 64, 128, 256];
  const hosts = Array.from({ length: hostCount }, (_, index) => ({
    number: index + 1,
    name: `node-${String(index + 1).padStart(3, '0')}`,
    gib: sizes[index % sizes.length] ?? 16,
    threads: 32,
    cpu: (index * 37) % 100,
  }));
  const instances = hosts.flatMap(({ number, gib }) =>
    Array.from({ length: instancesPerHost }, (_, index) => ({
      number: number * instancesPerHost + index,
      host: number,
      name: `vm-${String(number)}-${String(index + 1)}`,
      mib: Math.round((gib * GIB * 0.7) / instancesPerHost) * (index % 3 === 0 ? 2 : 1) * 0.75,
      cpu: (number * 13 + index * 29) % 100,
      state: index % 11 === 10 ? ('stopped' as const) : ('running' as const),
    })),
  );
  return buildPool(hosts, instances);
}
