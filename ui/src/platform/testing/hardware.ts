// Virtual hardware for the scripted platform: the agent's handling of changes, and a scene with varied hardware.

import type { Hardware, HardwareConfig, HardwareSupport, HostDevice, Image, Instance, PoolHost, PoolSnapshot } from '../../api/generated/contract';
import { currentHardware } from '../../domain/hardware';

/** A host with all firmware and a TPM, and nothing to pass through. */
export const FULL_SUPPORT: HardwareSupport = {
  firmware: ['bios', 'uefi', 'secure_boot'],
  tpm: true,
  cpu_models: ['x86-64-v2', 'x86-64-v3', 'EPYC-Rome'],
  devices: [],
  shared_folders: [],
};

export function withoutPendingHardware(instance: Instance): Instance {
  const copy = { ...instance };
  delete copy.pending_hardware;
  return copy;
}

/** Returns the instance as it is once its guest has exited. */
export function applyPendingHardware(instance: Instance): Instance {
  return { ...withoutPendingHardware(instance), spec: { ...instance.spec, ...instance.pending_hardware } };
}

/** Serializes hardware without regard to the order of members or to those that hold a default. */
function canonical(config: HardwareConfig): string {
  const sorted = (_: string, value: unknown) =>
    typeof value !== 'object' || value === null || Array.isArray(value)
      ? value
      : Object.fromEntries(Object.entries(value).sort(([a], [b]) => a.localeCompare(b)));
  const nics = config.networks.map((_, index) => ({ disconnected: false, ...config.hardware.nics?.[index] }));
  return JSON.stringify({ ...config, hardware: { ...config.hardware, nics } }, sorted);
}

/** Applies CD media and NIC links to a running guest at once, and keeps the rest as pending. */
export function applyHardware(instance: Instance, requested: HardwareConfig): Instance {
  if (!instance.wanted_running) return applyPendingHardware({ ...instance, pending_hardware: requested });
  const current = currentHardware(instance);
  const { cd_drives: drives } = requested.hardware;
  const nics = current.networks.map((_, index) => ({
    ...current.hardware.nics?.[index],
    disconnected: requested.hardware.nics?.[index]?.disconnected ?? false,
  }));
  const hardware: Hardware = {
    ...current.hardware,
    ...(drives && drives.length === current.hardware.cd_drives?.length && { cd_drives: drives }),
    ...(current.hardware.nics && requested.networks.length >= nics.length && { nics }),
  };
  const isComplete = canonical({ ...current, hardware: { ...hardware, nics } }) === canonical(requested);
  return isComplete
    ? applyPendingHardware({ ...instance, pending_hardware: requested })
    : { ...instance, spec: { ...instance.spec, hardware }, pending_hardware: requested };
}

const MACS = ['bc:24:11:a3:da:b1', 'bc:24:11:5e:07:42', 'bc:24:11:c8:19:f0'] as const;

const SPECS: Readonly<Record<string, Partial<Instance['spec']>>> = {
  desktop: {
    image: 'win11-24h2',
    ports: [],
    disks: [{ size_mib: 65_536 }, { size_mib: 262_144 }],
    hardware: {
      firmware: 'secure_boot',
      tpm: true,
      os: 'windows',
      cpu_topology: { sockets: 1, threads_per_core: 2 },
      disks: [{}, { bus: 'scsi' }],
      cd_drives: [{ image: 'win11-24h2' }, {}],
      devices: [{ bus: 'pci', model: '10de:2204' }],
      shared_folders: [{ name: 'media', read_only: true }],
      windows_setup: { user: 'ada', locale: 'en-US' },
    },
  },
  // An imported VM during its test boot.
  router: {
    image: '',
    ports: [],
    disks: [{ size_mib: 8192 }],
    networks: [{ lan: {} }, { lan: { vlan: 5 } }, {}],
    hardware: {
      machine_type: 'i440fx',
      nics: [
        { mac: MACS[0], disconnected: true },
        { mac: MACS[1], model: 'e1000', trunk: [10, 20, 21, 22], disconnected: true },
        { isolated_network: 'lab', disconnected: true },
      ],
    },
  },
};

function withCustomHardware(instance: Instance): Instance {
  const spec = { ...instance.spec, ...SPECS[instance.spec.name] };
  const started = {
    ...instance,
    spec,
    macs: MACS.slice(0, spec.networks.length),
    machine_type: `pc-${spec.hardware?.machine_type ?? 'q35'}-7.2`,
    cpu_model: 'x86-64-v3',
  };
  if (spec.name !== 'desktop') return started;
  const current = currentHardware(started);
  const devices = [...(current.hardware.devices ?? []), { bus: 'usb' as const, model: '1050:0407', address: '1-2' }];
  return { ...started, pending_hardware: { ...current, memory_mib: 16_384, hardware: { ...current.hardware, devices, cd_drives: [{ image: 'win11-24h2' }] } } };
}

function listDevices(gpuUser: string | null): HostDevice[] {
  const free = { is_gpu: false, iommu_group: null, functions: [], obstacle: null, used_by: null };
  const gpu = { ...free, bus: 'pci' as const, model: '10de:2204', name: 'NVIDIA GA102 [GeForce RTX 3090]', is_gpu: true };
  return [
    { ...free, bus: 'pci', address: '0000:00:17.0', model: '8086:a352', name: 'Intel Cannon Lake SATA AHCI Controller', iommu_group: 4, obstacle: 'host_disk' },
    { ...gpu, address: '0000:01:00.0', iommu_group: 14, functions: ['0000:01:00.1'], used_by: gpuUser },
    { ...gpu, address: '0000:02:00.0', iommu_group: 15, functions: ['0000:02:00.1'] },
    {
      ...free,
      bus: 'pci',
      address: '0000:03:00.0',
      model: '8086:1533',
      name: 'Intel I210 Gigabit Network Connection',
      iommu_group: 16,
      obstacle: 'host_network',
    },
    { ...free, bus: 'usb', address: '1-2', model: '1050:0407', name: 'Yubico YubiKey OTP+FIDO+CCID' },
    { ...free, bus: 'usb', address: '1-4.1', model: '10c4:ea60', name: 'Silicon Labs CP210x UART Bridge' },
  ];
}

/**
 * Gives the instances `desktop` and `router` custom hardware, and the first host CDs, devices, a shared folder and a LAN network.
 * The second host lacks Secure Boot and a TPM.
 */
export function withVariedHardware(pool: PoolSnapshot): PoolSnapshot {
  const desktop = pool.instances.find(({ instance }) => instance.spec.name === 'desktop')?.instance.id ?? null;
  const support: readonly HardwareSupport[] = [
    {
      ...FULL_SUPPORT,
      devices: listDevices(desktop),
      shared_folders: [{ name: 'media', path: '/srv/media' }],
      lan_interfaces: ['bond0', 'eno1', 'eno2'],
      lan_networks: [{ name: 'dmz', interface: 'eno2', vlan: 20 }],
    },
    { ...FULL_SUPPORT, firmware: ['bios'], tpm: false, lan_interfaces: ['eno1'] },
  ];
  const machines = pool.machines.map((host, index): PoolHost => {
    const [image] = host.images;
    if (!host.host || !image) return host;
    const cd = { ...image, has_kernel: false, summary: '' };
    const cds: Image[] = [
      { ...cd, name: 'win11-24h2', title: 'Windows 11 24H2', size_mib: 5550, is_installer: true },
      { ...cd, name: 'virtio-win', title: 'VirtIO drivers for Windows', size_mib: 693, is_data_cd: true },
    ];
    const info = { ...host.host, network: 'pool' as const, ...(support[index] && { hardware: support[index] }) };
    return { ...host, host: info, images: [...host.images, ...cds] };
  });
  return {
    ...pool,
    machines,
    instances: pool.instances.map((placed) => (placed.machine === machines[0]?.id ? { ...placed, instance: withCustomHardware(placed.instance) } : placed)),
  };
}
