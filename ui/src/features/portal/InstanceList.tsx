import { useState } from 'react';

import type { Instance } from '../../api/generated/contract';
import { PhaseBadge } from '../../components/PhaseBadge';
import { displayPhaseOf } from '../../domain/lifecycle';
import { useI18n } from '../../i18n/useI18n';
import { FilterField } from '../../primitives/Filters';
import styles from './Portal.module.css';

/** A longer list gets a filter. */
const UNFILTERED_MAX = 8;

/** Chooses the instance to show. */
export function InstanceList({ instances, currentId, onOpen }: { instances: readonly Instance[]; currentId: string; onOpen: (id: string) => void }) {
  const i18n = useI18n();
  const [filter, setFilter] = useState('');
  const addressOf = (instance: Instance) => instance.lan_address ?? instance.address;
  const matches = instances.filter((instance) => [instance.spec.name, addressOf(instance)].join(' ').includes(filter.trim().toLowerCase()));
  return (
    <nav className={styles.list} aria-label={i18n.t('portal.quota.instances')}>
      {(instances.length > UNFILTERED_MAX || filter !== '') && <FilterField label={i18n.t('portal.filter')} value={filter} onChange={setFilter} />}
      {matches.length === 0 && <p>{i18n.t('portal.filter.none')}</p>}
      <ul>
        {matches.map((instance) => (
          <li key={instance.id}>
            <button type="button" aria-current={instance.id === currentId} onClick={() => onOpen(instance.id)}>
              <span>
                <b>{instance.spec.name}</b> <small>{addressOf(instance)}</small>
              </span>
              <PhaseBadge phase={displayPhaseOf(instance)} />
            </button>
          </li>
        ))}
      </ul>
    </nav>
  );
}
