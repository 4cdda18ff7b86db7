// Physical disks and the choice of storage for the scripted platform.

import type {
  ApiError,
  Command,
  DataLocations,
  DiskSpec,
  EvacuationPlan,
  PhysicalDisk,
  PoolHost,
  PoolSnapshot,
  Problem,
  Storage,
} from '../../api/generated/contract';
import type { CommandArgs } from '../platform';
import { buildPool, buildStorage, fixtureId } from './scenes';

const GIB = 1024;
const TIB = 1024 * GIB;

function buildDisk(device: string, model: string, serial: string, sizeMib: number, fields: Partial<PhysicalDisk>): PhysicalDisk {
  return {
    id: serial,
    device,
    model,
    serial,
    size_mib: sizeMib,
    transport: device.startsWith('nvme') ? 'nvme' : 'sata',
    usage: 'storage',
    signatures: ['ext4', 'gpt'],
    mount_points: [],
    storages: [],
    health: { state: 'healthy', findings: [], temperature_c: 36, power_on_hours: 9120 },
    ...fields,
  };
}

function buildMirrorHalf(device: string, serial: string, state: 'in_sync' | 'failed'): PhysicalDisk {
  const mirror = { storage: 'bulk', state, is_degraded: true };
  return buildDisk(device, 'WDC WD40EFPX', serial, 3.6 * TIB, { storages: ['bulk'], signatures: ['gpt', 'linux_raid_member'], mirror });
}

const FAILING_DISK = buildDisk('nvme1n1', 'Samsung SSD 980 PRO', 'S6B0NL0T512345', 1.8 * TIB, {
  storages: ['ssd'],
  mount_points: ['/mnt/millpond/ssd'],
  health: { state: 'failing', findings: [{ kind: 'spare_exhausted' }, { kind: 'media_errors', count: 1312 }], temperature_c: 58, power_on_hours: 21_400 },
});

/** One disk of each use. */
const DISKS: readonly PhysicalDisk[] = [
  buildDisk('nvme0n1', 'KIOXIA BG5', 'Y2KPH0B1QL42', 238 * GIB, { usage: 'system', storages: ['default'], mount_points: ['/', '/boot/efi'] }),
  FAILING_DISK,
  buildMirrorHalf('sda', 'WD-WX12D81AAAA1', 'in_sync'),
  buildMirrorHalf('sdb', 'WD-WX12D81BBBB2', 'failed'),
  buildDisk('sdc', 'ST4000VN006', 'ZW60C3C3', 3.6 * TIB, { usage: 'empty', signatures: [], health: { state: 'healthy', findings: [], is_asleep: true } }),
  buildDisk('sdd', 'Crucial MX500', '2239E66D4D4D', 931 * GIB, { usage: 'has_data', signatures: ['gpt', 'ntfs'] }),
  buildDisk('sde', 'Intel D3-S4510', 'PHYF9E5E5E5E', 894 * GIB, { usage: 'former_storage' }),
  buildDisk('sdf', 'Elements 25A3', '575836F6F6F6', 1.8 * TIB, {
    usage: 'other',
    transport: 'usb',
    mount_points: ['/media/usb'],
    health: { state: 'unknown', findings: [], problem: 'this kind of disk does not report its health' },
  }),
];

function buildLocalStorage(host: string, name: string, fields: Partial<Storage> = {}): Storage {
  return { ...buildStorage(name, `/mnt/millpond/${name}`), id: `storage-${host}-${name}`, is_local: true, ...fields };
}

const FAILING_DISK_PROBLEM: Problem = {
  kind: 'disk_failing',
  disk: FAILING_DISK.id,
  label: 'nvme1n1 (Samsung SSD 980 PRO)',
  findings: FAILING_DISK.health.findings,
  storages: ['ssd'],
  instances: ['db', 'files', 'shop'],
  unprotected: ['files'],
};

function buildStoragesOf(host: string): Storage[] {
  const ssd = buildLocalStorage(host, 'ssd', { is_default: true });
  if (host === 'atlas') return [buildLocalStorage(host, 'bulk'), ssd];
  return host === 'borea' ? [buildLocalStorage(host, 'old', { is_evacuated: true }), ssd] : [];
}

const DISKS_BY_INSTANCE: Readonly<Record<string, readonly DiskSpec[]>> = {
  db: [{ size_mib: 20 * GIB }, { size_mib: 600 * GIB, storage: 'ssd' }],
  files: [{ size_mib: 900 * GIB, storage: 'ssd' }],
  shop: [{ size_mib: 40 * GIB, storage: 'ssd' }],
};

/** Three hosts. atlas has a failing disk, and cygnus has only its local disk. */
export function disksScene(): PoolSnapshot {
  const names = ['atlas', 'borea', 'cygnus'];
  const peers = names.map((name, index) => ({ machine: fixtureId(900_002 + index), name, state: 'up' as const }));
  const pool = buildPool(
    names.map((name, index) => ({
      number: index + 2,
      name,
      gib: 62,
      clusterPeers: peers.filter((peer) => peer.name !== name),
      problems: name === 'atlas' ? [FAILING_DISK_PROBLEM] : [],
    })),
    [
      { number: 1, host: 2, name: 'db', mib: 8 * GIB, copy: { machine: fixtureId(900_003), every_minutes: 15, taken_at: new Date().toISOString() } },
      { number: 2, host: 2, name: 'files', mib: 2 * GIB },
      { number: 3, host: 2, name: 'shop', mib: 4 * GIB },
    ],
  );

  return {
    ...pool,
    machines: pool.machines.map(({ host, usage, ...rest }) => ({
      ...rest,
      host: host && { ...host, privileged: true, overcommit: { page_sharing: false, thin: {} } },
      usage: usage && { ...usage, disk_available_mib: usage.disk_free_mib, storages: buildStoragesOf(rest.name) },
    })),
    instances: pool.instances.map(({ machine, instance }) => ({
      machine,
      instance: { ...instance, spec: { ...instance.spec, disks: [...(DISKS_BY_INSTANCE[instance.spec.name] ?? [])] } },
    })),
  };
}

function planEvacuation(storage: string): EvacuationPlan {
  const reason = 'no other storage of this host has room, and the instance is tied to the host';
  return {
    storages: [storage],
    steps: [
      { instance: fixtureId(100_001), name: 'db', size_mib: 600 * GIB, action: { kind: 'migrate', host: fixtureId(900_003) } },
      { instance: fixtureId(100_002), name: 'files', size_mib: 900 * GIB, action: { kind: 'stranded', reason } },
      { instance: fixtureId(100_003), name: 'shop', size_mib: 40 * GIB, action: { kind: 'move_disks', storages: ['default'] } },
      { instance: fixtureId(100_004), name: 'wiki', size_mib: 10 * GIB, action: { kind: 'move_replica', storages: ['bulk'] } },
    ],
    images_mib: 5400,
    deleted: ['old-shop'],
  };
}

const DISK_COMMANDS = [
  'list_physical_disks',
  'create_disk_storage',
  'attach_disk_storage',
  'replace_mirror_disk',
  'get_data_locations',
  'preview_evacuation',
  'evacuate_storage',
  'reopen_storage',
  'set_default_storage',
] as const;

type DiskCommand = Extract<Command, { name: (typeof DISK_COMMANDS)[number] }>;

export function isDiskCommand(command: Command): command is DiskCommand {
  return DISK_COMMANDS.some((name) => name === command.name);
}

interface DisksStage {
  readonly pool: () => PoolSnapshot;
  readonly update: (update: { hosts: PoolHost[] }) => void;
  readonly toError: (error: ApiError) => Error;
}

/** The hosts' physical disks. Every host starts with the same ones. */
export class ScriptedDisks {
  private readonly disksByHost = new Map<string, readonly PhysicalDisk[]>();

  constructor(private readonly stage: DisksStage) {}

  handle({ name, args }: DiskCommand): unknown {
    switch (name) {
      case 'list_physical_disks':
        return this.list(args.host);
      case 'create_disk_storage':
        return this.addStorage(
          args.host,
          args.request.name,
          args.request.disks.map(({ id }) => id),
          args.request.make_default,
        );
      case 'attach_disk_storage':
        return this.addStorage(args.host, 'archive', [args.request.disk]);
      case 'replace_mirror_disk':
        return this.replaceHalf(args);
      case 'get_data_locations':
        return this.locateData(args.host);
      case 'preview_evacuation':
        return planEvacuation(args.name);
      case 'evacuate_storage':
        this.setEvacuated(args, true);
        return planEvacuation(args.name);
      case 'reopen_storage':
        this.setEvacuated(args, false);
        return null;
      case 'set_default_storage':
        return this.changeStorages(args.host, (storages) => storages.map((storage) => ({ ...storage, is_default: storage.name === args.request.storage })));
    }
  }

  /** Everything is on the host's default storage. */
  private locateData(hostId: string): DataLocations {
    const { machines, instances } = this.stage.pool();
    const host = machines.find(({ id }) => id === hostId);
    const storage = host?.usage?.storages?.find(({ is_default: isDefault }) => isDefault)?.name ?? 'default';

    const replicated = instances.map(({ instance }) => instance).filter(({ copy }) => copy !== undefined && copy.machine === host?.host?.id);
    return {
      replicas: Object.fromEntries(replicated.map(({ id, spec }) => [id, spec.disks.map(() => storage)])),
      images: Object.fromEntries(host?.images.map(({ name }) => [name, storage]) ?? []),
    };
  }

  private list(host: string): readonly PhysicalDisk[] {
    return this.disksByHost.get(host) ?? DISKS;
  }

  private addStorage(host: string, name: string, ids: readonly string[], isDefault = false): Storage {
    const mirror = ids.length > 1 && { mirror: { storage: name, state: 'in_sync' as const, is_degraded: false, sync_percent: 0 } };
    this.disksByHost.set(
      host,
      this.list(host).map((disk) => (ids.includes(disk.id) ? { ...disk, usage: 'storage', storages: [name], ...mirror } : disk)),
    );

    const storage = buildLocalStorage(host, name, { is_default: isDefault });
    this.changeStorages(host, (storages) => [...storages.map((other) => (isDefault ? { ...other, is_default: false } : other)), storage]);
    return storage;
  }

  private replaceHalf({ host, name, request }: CommandArgs<'replace_mirror_disk'>): Storage {
    const mirror = { storage: name, state: 'rebuilding', is_degraded: true, sync_percent: 37 } as const;
    const remaining = this.list(host).filter((disk) => disk.mirror?.state !== 'failed');
    this.disksByHost.set(
      host,
      remaining.map((disk) => (disk.id === request.disk.id ? { ...disk, usage: 'storage', storages: [name], mirror } : disk)),
    );
    return buildLocalStorage(host, name);
  }

  private setEvacuated({ host, name }: CommandArgs<'reopen_storage'>, isEvacuated: boolean): void {
    this.changeStorages(host, (storages) => storages.map((storage) => (storage.name === name ? { ...storage, is_evacuated: isEvacuated } : storage)));
  }

  private changeStorages(hostId: string, change: (storages: readonly Storage[]) => Storage[]): readonly Storage[] {
    const host = this.stage.pool().machines.find(({ id }) => id === hostId);
    const storages = change(host?.usage?.storages ?? []);
    if (host?.usage) this.stage.update({ hosts: [{ ...host, usage: { ...host.usage, storages } }] });
    return storages;
  }
}
