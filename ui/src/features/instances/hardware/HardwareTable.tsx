import type { ReactNode } from 'react';

import { useI18n } from '../../../i18n/useI18n';
import { Badge } from '../../../primitives/Badge';
import { Icon, type IconName } from '../../../primitives/Icon';
import styles from './Hardware.module.css';
import type { HardwareRow } from './rows';

/** A table of settings, one `SettingRow` each. */
export function HardwareTable({ label, children }: { label: string; children: ReactNode }) {
  return (
    <table className={styles.table} aria-label={label}>
      <tbody>{children}</tbody>
    </table>
  );
}

export function SettingRow({ icon, name, actions, children }: { icon: IconName; name: string; actions: ReactNode; children: ReactNode }) {
  return (
    <tr>
      <th scope="row">
        <span>
          <Icon name={icon} />
          {name}
        </span>
      </th>
      <td className={styles.value}>{children}</td>
      <td className={styles.actions}>
        <div>{actions}</div>
      </td>
    </tr>
  );
}

/** A row's value. While a change is pending, the current value is struck out above the next one. */
export function RowValue({ row: { current, next, note } }: { row: HardwareRow }) {
  const i18n = useI18n();
  const change = current === undefined ? 'added' : next === undefined ? 'removed' : 'changed';
  return (
    <>
      {current === next ? (
        current
      ) : (
        <>
          {current !== undefined && <del>{current}</del>}
          <ins>
            <Badge tone="warn">{i18n.t(`hardware.pending.${change}`)}</Badge> {next}
          </ins>
        </>
      )}
      {note && <small>{note}</small>}
    </>
  );
}
