import { HARDWARE_BOUNDS, SPEC_BOUNDS } from '../../../api/generated/contract';
import { hardwareDisabledReason, listCdDrives, type AddablePart } from '../../../domain/hardware';
import type { Message } from '../../../domain/message';
import { sealedReason } from '../../../domain/rehearsal';
import { useI18n } from '../../../i18n/useI18n';
import { MenuButton, type MenuAction } from '../../../primitives/MenuButton';
import { useSession } from '../../../session';
import type { HardwareContext } from './edits';

export function AddDeviceMenu({ context: { host, instance, image, config } }: { context: HardwareContext }) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const { tpm, devices = [], shared_folders: folders = [] } = config.hardware;
  const item = (part: AddablePart, count: number, max: number): MenuAction => {
    const full: Message = part === 'tpm' ? { key: 'hardware.add.tpm.exists' } : { key: 'hardware.add.full', values: { max } };
    const sealed = part === 'usb' || part === 'pci' ? sealedReason(instance) : undefined;
    const reason = sealed ?? hardwareDisabledReason(host) ?? (count < max ? undefined : full);
    return {
      label: i18n.t(`hardware.add.${part}`),
      disabledReason: reason && i18n.format(reason),
      run: () => openDialog({ kind: 'add_hardware', id: instance.id, target: { part, index: count } }),
    };
  };
  const actions = [
    item('cd', listCdDrives(config.hardware, image).length, HARDWARE_BOUNDS.cd_drives.max),
    item('nic', config.networks.length, SPEC_BOUNDS.networks.max),
    item('usb', devices.length, HARDWARE_BOUNDS.devices.max),
    item('pci', devices.length, HARDWARE_BOUNDS.devices.max),
    item('folder', folders.length, HARDWARE_BOUNDS.shared_folders.max),
    item('tpm', tpm === true ? 1 : 0, 1),
  ];
  return <MenuButton small icon="plus" label={i18n.t('hardware.add')} actions={actions} />;
}
