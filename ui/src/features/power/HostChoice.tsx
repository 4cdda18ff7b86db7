import type { HostPowerStatus } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import styles from './HostChoice.module.css';
import { useHostNames } from './useHostNames';

interface HostChoiceProps {
  hosts: readonly HostPowerStatus[];
  /** The IDs of the chosen hosts. */
  value: readonly string[];
  onChange: (ids: string[]) => void;
}

/** One checkbox for each host, in columns that fit a room of them. */
export function HostChoice({ hosts, value, onChange }: HostChoiceProps) {
  const i18n = useI18n();
  const { formatName } = useHostNames();
  const ids = hosts.map(({ host }) => host);

  return (
    <fieldset className={styles.hosts}>
      <legend>{i18n.t('nav.hosts')}</legend>
      <Checkbox label={i18n.t('pool_power.all_hosts')} checked={ids.every((id) => value.includes(id))} onCheck={(isChosen) => onChange(isChosen ? ids : [])} />
      <div className={styles.columns}>
        {hosts.map(({ host, name }) => (
          <Checkbox
            key={host}
            label={formatName({ host, name })}
            checked={value.includes(host)}
            onCheck={(isChosen) => onChange(ids.filter((id) => (id === host ? isChosen : value.includes(id))))}
          />
        ))}
      </div>
    </fieldset>
  );
}
