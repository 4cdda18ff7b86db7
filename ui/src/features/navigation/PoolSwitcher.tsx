import { useState } from 'react';

import { poolName } from '../../domain/pools';
import { useI18n } from '../../i18n/useI18n';
import { Icon } from '../../primitives/Icon';
import { Menu } from '../../primitives/Menu';
import { useSession } from '../../session';
import styles from './Sidebar.module.css';

const MANAGE = 'manage';

/** Names the pool that the window shows, and switches to another. Absent while there is only one. */
export function PoolSwitcher() {
  const session = useSession();
  const i18n = useI18n();
  const pools = session.pools.store((state) => state.pools);
  const [position, setPosition] = useState<{ x: number; y: number }>();
  const current = pools.find(({ id }) => id === session.platform.pools?.current);
  if (!current || pools.length < 2) return null;
  const name = poolName(current, i18n);
  const label = i18n.t('pools.switch', { pool: name });
  const select = (id: string) => {
    if (id === MANAGE) session.view.getState().navigate({ page: 'settings' });
    else if (id !== current.id) session.pools.switchTo(id);
  };
  return (
    <>
      <button
        type="button"
        className={`${styles.link} ${styles.switcher}`}
        aria-label={label}
        aria-haspopup="menu"
        aria-expanded={position !== undefined}
        onClick={(event) => {
          const { left, bottom } = event.currentTarget.getBoundingClientRect();
          setPosition({ x: left, y: bottom + 4 });
          void session.pools.reload();
        }}
      >
        <span data-tip={label}>{Array.from(name).slice(0, 2).join('')}</span>
        <span className={styles.label}>{name}</span>
        <small>
          <Icon name="down" />
        </small>
      </button>
      {position && (
        <Menu
          label={i18n.t('pools.title')}
          position={position}
          onClose={() => setPosition(undefined)}
          onSelect={select}
          items={[
            ...pools.map((pool) => ({
              id: pool.id,
              label: poolName(pool, i18n),
              note: i18n.t('pools.switch.note', { connected: pool.connected_hosts, hosts: pool.hosts, free: pool.memory_free_mib }),
              ...(pool === current && { tone: 'best' as const }),
            })),
            { id: MANAGE, label: i18n.t('pools.manage'), separated: true },
          ]}
        />
      )}
    </>
  );
}
