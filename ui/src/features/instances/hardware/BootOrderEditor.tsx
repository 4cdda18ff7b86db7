import { useState } from 'react';

import { useI18n } from '../../../i18n/useI18n';
import { IconButton } from '../../../primitives/Button';
import { Checkbox } from '../../../primitives/Field';
import { Notice } from '../../../primitives/Panel';
import { useSession } from '../../../session';
import { applyBootOrder, bootDeviceId, listBootEntries, moveBootEntry } from './bootOrderForm';
import styles from './Hardware.module.css';
import { HardwareForm, type PartFormProps } from './HardwareForm';
import { bootDeviceName } from './rows';

export function BootOrderEditor(props: PartFormProps) {
  const i18n = useI18n();
  const { announce } = useSession().view.getState();
  const [entries, setEntries] = useState(() => listBootEntries(props.context));
  const changed = applyBootOrder(props.context, entries);
  const move = (position: number, step: -1 | 1) => {
    const moved = moveBootEntry(entries, position, step);
    setEntries(moved);
    announce(moved.map(({ device }) => bootDeviceName(device, i18n)).join(', '));
  };
  return (
    <HardwareForm {...props} changed={changed}>
      <fieldset className={styles.list}>
        <legend>{i18n.t('hardware.boot_order.legend')}</legend>
        {entries.map(({ device, isEnabled }, position) => {
          const name = bootDeviceName(device, i18n);
          return (
            <div key={bootDeviceId(device)} className={styles.bootEntry}>
              <Checkbox label={name} checked={isEnabled} onCheck={(checked) => setEntries(entries.with(position, { device, isEnabled: checked }))} />
              <IconButton icon="up" label={i18n.t('hardware.boot_order.up', { name })} onClick={() => move(position, -1)} />
              <IconButton icon="down" label={i18n.t('hardware.boot_order.down', { name })} onClick={() => move(position, 1)} />
            </div>
          );
        })}
      </fieldset>
      {!changed && <Notice tone="no">{i18n.t('hardware.boot_order.none')}</Notice>}
    </HardwareForm>
  );
}
