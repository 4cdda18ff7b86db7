import { SPEC_BOUNDS, type Instance } from '../../../api/generated/contract';
import type { HardwareTarget } from '../../../domain/hardware';
import type { Message } from '../../../domain/message';
import { disksReservedReason } from '../../../domain/restoring';
import { useI18n, type I18n } from '../../../i18n/useI18n';
import type { IconName } from '../../../primitives/Icon';
import { Card } from '../../../primitives/Page';
import { Disclosure } from '../../../primitives/Panel';
import type { InstanceEditSubject } from '../../../session/view';
import { EditButton } from '../EditButton';
import type { InstanceProps } from '../useInstance';
import { AddDeviceMenu } from './AddDeviceMenu';
import { DiskMoveNotice } from './DiskMoveNotice';
import { hardwareContext, type HardwareContext } from './edits';
import { OutdatedCpuNotice, PendingNotice } from './HardwareNotices';
import { HardwareTable, RowValue, SettingRow } from './HardwareTable';
import { RowActions } from './RowActions';
import { DEVICE_PARTS, listRows, OPTION_PARTS } from './rows';

const ICONS: Readonly<Record<HardwareTarget['part'], IconName>> = {
  processor: 'chip',
  memory: 'memory',
  hotplug: 'bolt',
  firmware: 'settings',
  machine: 'host',
  tpm: 'shield',
  scsi: 'card',
  disk: 'disk',
  cd: 'disc',
  nic: 'network',
  usb: 'plug',
  pci: 'card',
  folder: 'folder',
  os: 'screen',
  clock: 'clock',
  boot_order: 'list',
  smbios: 'info',
  windows_setup: 'tasks',
};

/** An instance's virtual devices and its options. */
export function HardwareTab(props: InstanceProps) {
  const i18n = useI18n();
  const { host, instance } = props;
  const context = hardwareContext(props);
  const addButtons = (
    <>
      <EditButton
        host={host}
        icon="plus"
        label={i18n.t('disk.add')}
        dialog={{ kind: 'instance_disk', id: instance.id }}
        disabledReason={instance.spec.disks.length < SPEC_BOUNDS.disks.max ? disksReservedReason(instance) : { key: 'disk.full' }}
      />
      <AddDeviceMenu context={context} />
    </>
  );
  return (
    <>
      <PendingNotice {...props} />
      <OutdatedCpuNotice {...props} />
      <DiskMoveNotice {...props} />
      <Card title={i18n.t('hardware.devices')} actions={addButtons}>
        <HardwareTable label={i18n.t('hardware.devices')}>
          <PartRows context={context} parts={DEVICE_PARTS} />
        </HardwareTable>
      </Card>
      <Card title={i18n.t('hardware.options')}>
        <HardwareTable label={i18n.t('hardware.options')}>
          <PartRows context={context} parts={OPTION_PARTS} />
          <InstanceOptionRows {...props} />
        </HardwareTable>
      </Card>
    </>
  );
}

function PartRows({ context, parts }: { context: HardwareContext; parts: readonly HardwareTarget['part'][] }) {
  return listRows(context, parts, useI18n()).map((row) => (
    <SettingRow key={row.name} icon={ICONS[row.target.part]} name={row.name} actions={<RowActions context={context} row={row} />}>
      <RowValue row={row} />
    </SettingRow>
  ));
}

function describeAutostart({ spec, state, wanted_running: shouldRun }: Instance, i18n: I18n): string {
  const priority = spec.autostart?.priority ?? 0;
  if (shouldRun) return i18n.t(priority > 0 ? 'autostart.ordered' : 'autostart.usual', { priority });
  // `wanted_running` is also false while an instance shuts down to apply an edit, until it has stopped.
  return i18n.t(state === 'stopping' ? 'autostart.stopping' : 'autostart.off');
}

/** The options that are settings of the instance and not of its hardware. */
function InstanceOptionRows({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const { id, spec, engine: hypervisor } = instance;
  const rowProps = (name: string, subject: InstanceEditSubject, disabledReason?: Message) => ({
    name,
    actions: <EditButton host={host} subject={name} dialog={{ kind: 'edit_instance', id, subject }} disabledReason={disabledReason} />,
  });
  const canChooseHypervisor = host.host?.engines.includes('microvm') === true || spec.engine !== 'auto';
  return (
    <>
      <SettingRow icon="instance" {...rowProps(i18n.t('instance.engine'), 'hypervisor', canChooseHypervisor ? undefined : { key: 'hardware.only_qemu' })}>
        {hypervisor
          ? `${i18n.t(`instance.engine.${hypervisor.kind}`)} · ${i18n.t(hypervisor.accelerated ? 'instance.engine.accelerated' : 'instance.engine.emulated')}`
          : i18n.t('instance.engine.none')}
        <Disclosure title={i18n.t('details.technical')}>{hypervisor?.reason}</Disclosure>
      </SettingRow>
      <SettingRow icon="power" {...rowProps(i18n.t('autostart.title'), 'start_order')}>
        {describeAutostart(instance, i18n)}
      </SettingRow>
      {spec.first_boot && (
        <SettingRow icon="key" {...rowProps(i18n.t('start.keys'), 'ssh_keys')}>
          {i18n.t('hardware.keys', { count: spec.first_boot.ssh_keys.length, user: spec.first_boot.user })}
        </SettingRow>
      )}
    </>
  );
}
