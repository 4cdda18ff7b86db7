// The forms that give a guest something of its host: a USB or PCI device, or a folder.

import { useId, useState } from 'react';

import { findInstance } from '../../../domain/pool';
import { useI18n } from '../../../i18n/useI18n';
import { CopyableCode } from '../../../primitives/CopyableCode';
import { Checkbox, Select } from '../../../primitives/Field';
import { useSession } from '../../../session';
import { applyDevice, DEVICE_MATCHES, listDeviceOptions, matchOf, resolveDevices } from './deviceForm';
import { withEntry, withHardware } from './edits';
import styles from './Hardware.module.css';
import { HardwareForm, type PartFormProps } from './HardwareForm';

export function DeviceForm({ bus, ...props }: PartFormProps & { bus: 'usb' | 'pci' }) {
  const session = useSession();
  const i18n = useI18n();
  const group = useId();
  const { context, index } = props;
  const [address, setAddress] = useState(() => resolveDevices(context)[index]?.address);
  const [match, setMatch] = useState(matchOf(context.config.hardware.devices?.[index]));
  const options = listDeviceOptions(context, bus, index, (id) => findInstance(session.pool.getState().pool, id)?.instance.spec.name ?? id);
  const selected = options.find(({ device, disabledReason }) => device.address === address && !disabledReason)?.device;
  return (
    <HardwareForm {...props} changed={selected && applyDevice(context.config, index, selected, match)}>
      <fieldset className={styles.list}>
        <legend>{i18n.t('hardware.device.legend')}</legend>
        <div>
          {options.map(({ device, disabledReason }) => (
            <label key={device.address} className={styles.device}>
              <input
                type="radio"
                name={group}
                checked={device === selected}
                disabled={disabledReason !== undefined}
                onChange={() => setAddress(device.address)}
              />
              <span>
                {device.name}
                <small>{[device.address, ...device.functions, device.model].join(' · ')}</small>
                {disabledReason && <small>{i18n.format(disabledReason)}</small>}
              </span>
            </label>
          ))}
          {options.length === 0 && <p>{i18n.t(`hardware.device.none.${bus}`)}</p>}
        </div>
      </fieldset>
      <Select
        label={i18n.t('hardware.match')}
        value={match}
        onValue={(value) => setMatch(DEVICE_MATCHES[bus].find((candidate) => candidate === value) ?? match)}
        options={DEVICE_MATCHES[bus].map((value) => ({ value, label: i18n.t(`hardware.match.${value}`) }))}
        hint={i18n.t(match === 'model' ? 'hardware.match.movable' : 'hardware.match.pinned')}
      />
    </HardwareForm>
  );
}

export function FolderForm(props: PartFormProps) {
  const i18n = useI18n();
  const { context, index } = props;
  const { host, config } = context;
  const mounts = config.hardware.shared_folders ?? [];
  const folders = (host.host?.hardware?.shared_folders ?? []).filter((folder) => !mounts.some((mount, other) => other !== index && mount.name === folder.name));
  const [selected, setSelected] = useState(mounts[index]?.name);
  const [isReadOnly, setReadOnly] = useState(mounts[index]?.read_only === true);
  const name = (folders.find((folder) => folder.name === selected) ?? folders[0])?.name;
  if (name === undefined) {
    return (
      <HardwareForm {...props} changed={undefined}>
        <p>{i18n.join(i18n.t('hardware.folder.none'), i18n.t('devices.folders.how'))}</p>
      </HardwareForm>
    );
  }
  const changed = withHardware(config, { shared_folders: withEntry(mounts, index, { name, ...(isReadOnly && { read_only: true }) }) });
  return (
    <HardwareForm {...props} changed={changed}>
      <Select
        label={i18n.t('hardware.folder')}
        value={name}
        onValue={setSelected}
        options={folders.map((folder) => ({ value: folder.name, label: `${folder.name} (${folder.path})` }))}
      />
      <Checkbox label={i18n.t('hardware.folder.read_only')} checked={isReadOnly} onCheck={setReadOnly} />
      <p>{i18n.t('hardware.folder.mount')}</p>
      <CopyableCode
        label={i18n.t('hardware.folder.mount')}
        text={`mount -t virtiofs ${name} /mnt`}
        copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]}
      />
    </HardwareForm>
  );
}
