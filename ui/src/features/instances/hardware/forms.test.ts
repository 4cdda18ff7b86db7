// Tests of the hardware edits, form models and checks.

import { describe, expect, it } from 'vitest';

import type { Hardware, Instance } from '../../../api/generated/contract';
import type { HardwareTarget } from '../../../domain/hardware';
import { parseUuid } from '../../../domain/uuid';
import { SCENES } from '../../../platform/testing/scenes';
import { applyBootOrder, bootDeviceId, listBootEntries, moveBootEntry } from './bootOrderForm';
import { findConflict, listRisks } from './checks';
import { applyDevice, listDeviceOptions, resolveDevices } from './deviceForm';
import { hardwareContext, withCd, withDisk, withHardware, withLink, withoutPart, type HardwareContext } from './edits';
import { applyNic, formatVlans, nicInput, parseMac, parseVlans, validateNicField, type NicInput } from './nicForm';
import { applyProcessor, processorInput } from './processorForm';

const pool = SCENES['hardware']?.();

/** The context of an instance of the scene, with parts of its spec replaced and nothing pending. */
function contextOf(name: string, spec: Partial<Instance['spec']> = {}, update: Partial<Instance> = {}): HardwareContext {
  const placed = pool?.instances.find(({ instance }) => instance.spec.name === name);
  const host = pool?.machines.find(({ id }) => id === placed?.machine);
  if (!placed || !host) throw new Error(`the scene has no instance named ${name}`);
  const instance = { ...placed.instance, spec: { ...placed.instance.spec, ...spec }, ...update };
  delete instance.pending_hardware;
  return hardwareContext({ host, instance });
}

const [web, desktop, router] = [contextOf('web'), contextOf('desktop'), contextOf('router')];

describe('edits', () => {
  it('leave no hardware section behind when they are undone', () => {
    expect(withLink(web.config, false).hardware).toEqual({ nics: [{ disconnected: true }] });
    expect(withLink(withLink(web.config, false), true)).toStrictEqual(web.config);
    expect(withDisk(web.config, 2, { bus: 'sata' }).hardware).toEqual({ disks: [{}, {}, { bus: 'sata' }] });
    expect(withDisk(withDisk(web.config, 2, { bus: 'sata' }), 2, { bus: undefined })).toStrictEqual(web.config);
  });

  it('eject or remove the drive that an installer image implies', () => {
    const installing = contextOf('desktop', { hardware: {} });
    expect(withCd(installing, 0, undefined).hardware).toEqual({ cd_drives: [{}] });
    expect(withCd(installing, 1, 'virtio-win').hardware).toEqual({ cd_drives: [{ image: 'win11-24h2' }, { image: 'virtio-win' }] });
    expect(withoutPart(installing, { part: 'cd', index: 0 })?.hardware).toEqual({ cd_drives: [] });
  });

  it('keep the MAC addresses and boot entries of the NICs after a removed one', () => {
    const nic = (index: number) => ({ kind: 'nic' as const, index });
    const context = contextOf('router', { hardware: { ...router.config.hardware, boot_order: [nic(2), nic(1), { kind: 'disk', index: 0 }] } });
    const changed = withoutPart(context, { part: 'nic', index: 1 });
    expect(changed?.networks).toEqual([{ lan: {} }, {}]);
    expect(changed?.hardware.nics?.map(({ mac }) => mac)).toEqual([router.instance.macs?.[0], router.instance.macs?.[2]]);
    expect(changed?.hardware.boot_order).toEqual([nic(1), { kind: 'disk', index: 0 }]);
  });
});

describe('processor form', () => {
  it('stores a topology only if it was chosen and divides the vCPUs', () => {
    const apply = (input: object) => applyProcessor(web, { ...processorInput(web.config), ...input });
    expect(apply({ vcpus: '4' })).toStrictEqual({ ...web.config, vcpus: 4 });
    expect(apply({ vcpus: '8', sockets: '2', threads: '2', model: 'host' })?.hardware).toEqual({
      cpu_topology: { sockets: 2, threads_per_core: 2 },
      cpu_model: 'host',
    });
    for (const invalid of [{ vcpus: '3', sockets: '2' }, { sockets: '0' }, { sockets: '' }, { vcpus: '17' }]) expect(apply(invalid)).toBeUndefined();
  });
});

describe('NIC form', () => {
  it('reads MAC addresses in any common notation and refuses multicast', () => {
    for (const text of [' BC-24-11-A3-DA-B1', 'bc24.11a3.dab1', 'BC2411A3DAB1', 'bc：24：11：a3：da：b1']) expect(parseMac(text)).toBe('bc:24:11:a3:da:b1');
    for (const text of ['01:00:5e:00:00:01', '00:00:00:00:00:00', 'bc:24:11:a3:da', 'eth0']) expect(parseMac(text)).toBeUndefined();
  });

  it('reads and writes VLAN ranges', () => {
    expect(parseVlans('10，20 - 22; 10')).toEqual([10, 20, 21, 22]);
    expect(formatVlans([10, 11, 20, 21, 22])).toBe('10, 11, 20-22');
    for (const text of ['0', '4095', '22-20', '1-65', 'ten', '1-']) expect(parseVlans(text)).toBeUndefined();
  });

  it('keeps what it does not show, and drops the settings of the previous network', () => {
    const address = { bus: 0, slot: 18 };
    const context = contextOf('router', { networks: [{ lan: { vlan: 5 } }], hardware: { nics: [{ trunk: [10], disconnected: true, pci_address: address }] } });
    expect(applyNic(context, 0, nicInput(context.config, 0))).toStrictEqual(context.config);
    const changed = applyNic(context, 0, { ...nicInput(context.config, 0), attachment: 'isolated', isolatedNetwork: 'lab' });
    expect([changed?.networks, changed?.hardware.nics]).toEqual([[{}], [{ disconnected: true, pci_address: address, isolated_network: 'lab' }]]);
  });

  it.each<[keyof NicInput, Partial<NicInput>, string]>([
    ['attachment', { attachment: 'pool' }, 'hardware.attachment.pool.first'],
    ['trunk', { vlan: '7', trunk: '5-9' }, 'hardware.trunk.own'],
    ['isolatedNetwork', { attachment: 'isolated' }, 'hardware.isolated.bad'],
    ['mac', { mac: 'BC:24:11:C8:19:F0' }, 'hardware.mac.duplicate'],
  ])('refuses an invalid %s', (field, changes, key) => {
    const input = { ...nicInput(router.config, 3), ...changes };
    expect(validateNicField(router, 3, input, field)?.key).toBe(key);
    expect(applyNic(router, 3, input)).toBeUndefined();
  });
});

describe('boot order form', () => {
  it('stores an order only if it differs from the default and is not empty', () => {
    const entries = listBootEntries(desktop);
    expect(entries.map(({ device, isEnabled }) => [bootDeviceId(device), isEnabled]).slice(-2)).toEqual([
      ['cd/1', true],
      ['nic/0', false],
    ]);
    expect(applyBootOrder(desktop, moveBootEntry(entries, 0, -1))).toStrictEqual(desktop.config);
    expect(applyBootOrder(desktop, moveBootEntry(entries, 2, -1))?.hardware.boot_order?.map(bootDeviceId)).toEqual(['disk/0', 'cd/0', 'disk/1', 'cd/1']);
    expect(
      applyBootOrder(
        desktop,
        entries.map((entry) => ({ ...entry, isEnabled: false })),
      ),
    ).toBeUndefined();
  });
});

describe('device form', () => {
  it('offers the free devices first and says why the others are not', () => {
    const reasons = (context: HardwareContext, index: number) =>
      listDeviceOptions(context, 'pci', index, () => 'desktop').map(({ disabledReason }) => disabledReason?.key);
    expect(reasons(router, 0)).toEqual([undefined, 'devices.obstacle.host_disk', 'hardware.device.used', 'devices.obstacle.host_network']);
    expect(reasons(desktop, 1)).toContain('hardware.device.attached');
    expect(reasons(desktop, 0).slice(0, 2)).toEqual([undefined, undefined]);
  });

  it('does not resolve a request for a model to the device that another request names', () => {
    const any = { bus: 'pci' as const, model: '10de:2204' };
    const context = contextOf('desktop', { hardware: { devices: [any, { ...any, address: '0000:01:00.0' }, any] } });
    expect(resolveDevices(context).map((device) => device?.address)).toEqual(['0000:02:00.0', '0000:01:00.0', undefined]);
  });

  it('identifies a device by model, by both, or by port', () => {
    const key = listDeviceOptions(router, 'usb', 0, String)[0]?.device;
    const requests = (['model', 'device', 'port'] as const).map((match) => key && applyDevice(router.config, 0, key, match).hardware.devices?.[0]);
    expect(requests).toEqual([
      { bus: 'usb', model: '1050:0407' },
      { bus: 'usb', model: '1050:0407', address: '1-2' },
      { bus: 'usb', address: '1-2' },
    ]);
  });
});

describe('checks', () => {
  const conflict = (context: HardwareContext, changes: Hardware) => findConflict(context, withHardware(context.config, changes))?.key;
  const risks = (context: HardwareContext, changes: Hardware) =>
    listRisks(context, withHardware(context.config, changes)).map(({ key }) => key.replace('hardware.risk.', ''));
  const removalRisks = (context: HardwareContext, target: HardwareTarget) =>
    listRisks(context, withoutPart(context, target) ?? context.config).map(({ key }) => key);

  it('refuse what the host would refuse', () => {
    expect(conflict(router, { firmware: 'secure_boot' })).toBe('hardware.conflict.secure_boot');
    expect(conflict(desktop, { disks: [{ bus: 'ide' }] })).toBe('hardware.conflict.ide');
    expect(conflict(router, { disks: [{ bus: 'ide' }], cd_drives: [{}, {}, {}, {}] })).toBe('hardware.conflict.ide_full');
    expect(conflict(web, { nics: [{ isolated_network: 'lab' }] })).toBe('hardware.conflict.ports');
    expect(conflict(web, { tpm: true })).toBe('hardware.missing.tpm');
    expect(conflict(contextOf('web', { engine: 'microvm' }), { os: 'linux' })).toBe('hardware.conflict.microvm');
    expect(conflict(contextOf('web', { networks: [{ limit: { mbit_per_second: 5 } }] }), { os: 'linux' })).toBe('hardware.conflict.network_limit');
  });

  it('let an unrelated change pass on a host that has lost its TPM emulator', () => {
    expect(conflict(contextOf('web', { hardware: { tpm: true } }), { clock: 'utc' })).toBeUndefined();
  });

  it('warn of changes that can stop a boot or lock a disk, also through a default', () => {
    expect(risks(router, { firmware: 'uefi' })).toEqual(['firmware']);
    expect(risks(desktop, { firmware: 'uefi' })).toEqual(['bitlocker']);
    expect(risks(router, { os: 'windows' })).toEqual(['storage', 'nic_model']);
    expect(risks(desktop, { disks: [{ bus: 'scsi' }], scsi_controller: 'lsi' })).toEqual(['storage', 'scsi_boot', 'bitlocker']);
    expect(risks(router, { boot_order: [{ kind: 'nic', index: 0 }] })).toEqual(['no_boot_disk']);
    expect(removalRisks(desktop, { part: 'tpm' })).toEqual(['hardware.risk.tpm']);
  });

  it('do not warn if a default is only written down', () => {
    expect(risks(router, { firmware: 'bios', machine_type: 'pc-i440fx-7.2', disks: [{ bus: 'virtio' }], smbios_uuid: router.instance.id })).toEqual([]);
    expect(removalRisks(router, { part: 'nic', index: 0 })).toEqual([]);
  });
});

it('reads an SMBIOS UUID as Windows and VMware write it', () => {
  const expected = '564d1234-abcd-ef01-2345-6789abcdef01';
  expect(['{564D1234-ABCD-EF01-2345-6789ABCDEF01}', '56 4d 12 34 ab cd ef 01-23 45 67 89 ab cd ef 01', expected.slice(1)].map(parseUuid)).toEqual([
    expected,
    expected,
    undefined,
  ]);
});
