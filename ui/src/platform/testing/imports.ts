// A scripted import source, and a host's responses to the import commands.

import type {
  ApiError,
  Command,
  ImportNote,
  ImportPlacementRequest,
  ImportSource,
  InstanceSpec,
  PlacementPreview,
  PlannedImport,
  PoolSnapshot,
  SourceVm,
  StartImport,
} from '../../api/generated/contract';

export const SOURCE_FINGERPRINT = 'SHA256:3Jx0q8mPq1vYkT7cN2bLw9RZsE4uHdA6fGiK5oXtVyM';
export const SOURCE_PASSWORD = 'correct horse';
export const UPLOAD_ID = '0198c0de-0000-8000-8000-0000000000cd';

const UPLOAD_MIB = 9216;
const UPLOAD_STEPS = 4;

interface VmOptions {
  readonly vcpus: number;
  readonly gib: number;
  readonly disksGib: readonly number[];
  /** The VLAN of each NIC; 0 for an untagged one. */
  readonly vlans?: readonly number[];
  readonly hardware?: InstanceSpec['hardware'];
  readonly notes?: ImportNote[];
}

export function buildSourceVm(
  id: number,
  name: string,
  { vcpus, gib, disksGib, vlans = [0], hardware, notes = [] }: VmOptions,
): SourceVm & { spec: InstanceSpec } {
  const spec: InstanceSpec = {
    name: name.toLowerCase(),
    image: '',
    vcpus,
    memory_mib: gib * 1024,
    disks: disksGib.map((size) => ({ size_mib: size * 1024 })),
    networks: vlans.map((vlan) => ({ lan: vlan === 0 ? {} : { vlan } })),
    engine: 'qemu',
    ports: [],
    hardware: {
      firmware: 'uefi',
      os: 'linux',
      smbios_uuid: `5f0c1d52-7a3e-4b19-9c64-000000000${String(id)}`,
      disks: disksGib.map(() => ({ bus: 'scsi' })),
      nics: vlans.map((_, index) => ({ model: 'virtio', mac: `bc:24:11:a3:${id.toString(16)}:0${String(index)}` })),
      ...hardware,
    },
  };
  return { id: String(id), name, format: 'proxmox', spec, data_mib: disksGib.reduce((sum, size) => sum + size * 384, 0), notes };
}

/** The VMs of a small company's Proxmox VE node. One has the name of an instance in the `office` scene. */
const PROXMOX_VMS: readonly SourceVm[] = [
  buildSourceVm(100, 'nextcloud', {
    vcpus: 4,
    gib: 8,
    disksGib: [32, 120],
    vlans: [20],
    notes: [
      { effect: 'kept', topic: 'uefi_variables', subject: 'efidisk0', message: 'The boot entries are copied.' },
      { effect: 'dropped', topic: 'snapshots', subject: '', message: 'Only the current state is imported. The 2 snapshots stay on the source.' },
    ],
  }),
  buildSourceVm(101, 'WIN-ACCOUNTS', {
    vcpus: 4,
    gib: 16,
    disksGib: [80],
    hardware: { os: 'windows', firmware: 'secure_boot', tpm: true },
    notes: [
      { effect: 'changed', topic: 'cpu', subject: 'cpu', message: 'The model “host” is replaced by the pool’s common model.' },
      { effect: 'dropped', topic: 'device', subject: 'usb0', message: 'The device 0529:0001 belongs to the source. Add it again on the Hardware tab.' },
    ],
  }),
  buildSourceVm(102, 'home-assistant', {
    vcpus: 2,
    gib: 4,
    disksGib: [32],
    notes: [{ effect: 'blocked', topic: 'power_state', subject: '', message: 'The VM is running. Shut it down on the source, then refresh the list.' }],
  }),
  buildSourceVm(103, 'opnsense', { vcpus: 2, gib: 2, disksGib: [16], vlans: [0, 30], hardware: { os: 'other', firmware: 'bios' } }),
  buildSourceVm(104, 'wiki', { vcpus: 1, gib: 2, disksGib: [20] }),
  buildSourceVm(105, 'warehouse-db', { vcpus: 16, gib: 96, disksGib: [64] }),
];

const HYPER_V_VM: SourceVm = { ...buildSourceVm(200, 'fileserver', { vcpus: 2, gib: 4, disksGib: [60] }), format: 'vhdx' };

type ImportCommand = Extract<Command, { name: `import_${string}` }>;

export function isImportCommand(command: Command): command is ImportCommand {
  return command.name.startsWith('import_');
}

/** What the import commands need from the scripted platform. */
interface Backend {
  readonly pool: () => PoolSnapshot;
  readonly place: (spec: InstanceSpec, pool: PoolSnapshot) => PlacementPreview;
  readonly startTask: (host: string, instance: string, name: string) => unknown;
  readonly toError: (error: ApiError) => Error;
}

export class ScriptedImports {
  /** The requests that were accepted, without their passwords. */
  readonly requests = new Map<string, StartImport>();
  /** Each upload step waits for this, so that a test can hold an upload. */
  uploadGate: () => Promise<void> = () => Promise.resolve();
  private uploadSteps = 0;

  constructor(private readonly backend: Backend) {}

  handle(command: ImportCommand): unknown {
    switch (command.name) {
      case 'import_scan':
        this.logIn(command.args.source);
        return command.args.source.server ? PROXMOX_VMS : [HYPER_V_VM];
      case 'import_key_get':
        return { public_key: `ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIH${command.args.host.replaceAll('-', '')} millpond-import` };
      case 'import_files_list':
        return {
          folder: '/home/admin/vms',
          files: [
            { name: 'fileserver.vhdx', size_mib: UPLOAD_MIB, is_needed: true },
            { name: 'old-data.vmdk', size_mib: 2048, is_needed: false },
          ],
        };
      case 'import_upload':
        return this.uploadStep();
      case 'import_upload_discard':
        this.uploadSteps = 0;
        return null;
      case 'import_place':
        return this.place(command.args.request);
      case 'import_start':
        return this.start(command.args.host, command.args.id, command.args.request);
      case 'import_request_get':
        return this.requests.get(command.args.id) ?? null;
    }
  }

  private logIn({ server }: ImportSource): void {
    if (!server) return;
    if (server.fingerprint !== SOURCE_FINGERPRINT) {
      const details = { address: server.address, key_type: 'ssh-ed25519', fingerprint: SOURCE_FINGERPRINT };
      throw this.backend.toError({
        code: server.fingerprint === undefined ? 'host_key_unknown' : 'host_key_changed',
        message: 'the host key is not trusted',
        details,
      });
    }
    if (server.password !== undefined && server.password !== SOURCE_PASSWORD) {
      throw this.backend.toError({ code: 'authentication_failed', message: 'the password was refused', details: { user: server.user } });
    }
  }

  private async uploadStep() {
    await this.uploadGate();
    this.uploadSteps = Math.min(UPLOAD_STEPS, this.uploadSteps + 1);
    return { id: UPLOAD_ID, sent_mib: (UPLOAD_MIB * this.uploadSteps) / UPLOAD_STEPS, total_mib: UPLOAD_MIB, is_complete: this.uploadSteps === UPLOAD_STEPS };
  }

  private start(host: string, id: string, request: StartImport): unknown {
    this.logIn(request.source);
    const saved = structuredClone(request);
    delete saved.source.server?.password;
    this.requests.set(id, saved);
    return this.backend.startTask(host, id, request.spec?.name ?? request.vm);
  }

  /** Counts only memory. */
  private place({ running, vms, hosts, is_cumulative: isCumulative }: ImportPlacementRequest): PlacementPreview[] {
    const pool = this.backend.pool();
    let machines = pool.machines.filter(({ id }) => hosts.includes(id));
    const allocate = ({ host, spec }: PlannedImport) => {
      machines = machines.map((machine) =>
        machine.id === host && machine.usage
          ? { ...machine, usage: { ...machine.usage, memory_free_mib: machine.usage.memory_free_mib - spec.memory_mib } }
          : machine,
      );
    };
    running.forEach(allocate);
    return vms.map((vm) => {
      const preview = this.backend.place(vm.spec, { ...pool, machines });
      if (isCumulative) allocate({ ...vm, host: vm.host ?? preview.best });
      return preview;
    });
  }
}
