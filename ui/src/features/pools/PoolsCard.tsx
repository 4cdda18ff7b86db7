import { useEffect } from 'react';

import type { PoolSummary } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { FIRST_POOL, poolName, sumPools } from '../../domain/pools';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, Meter } from '../../primitives/Page';
import { useSession } from '../../session';

const REFRESH_MS = 5_000;
const TOTAL = 'total';

/** Lists the pools of this window with their capacity, and creates, renames and forgets them. */
export function PoolsCard() {
  const session = useSession();
  const i18n = useI18n();
  const pools = session.pools.store((state) => state.pools);
  const hasSeveral = pools.length > 1;
  useEffect(() => {
    if (!hasSeveral) return;
    void session.pools.reload();
    const timer = setInterval(() => void session.pools.reload(), REFRESH_MS);
    return () => clearInterval(timer);
  }, [session, hasSeveral]);
  if (pools.length === 0) return null;

  const { openDialog } = session.view.getState();
  const createButton = (
    <Button small icon="plus" onClick={() => openDialog({ kind: 'pool_name' })}>
      {i18n.t('pools.create')}
    </Button>
  );
  if (!hasSeveral) {
    return (
      <Card title={i18n.t('pools.title')} actions={createButton} padded>
        <p>{i18n.t('pools.line')}</p>
      </Card>
    );
  }

  const isCurrent = ({ id }: PoolSummary) => id === session.platform.pools?.current;
  const meter = (label: string, allocated: number, free: number) => (
    <Meter label={label} fraction={allocated / (allocated + free)} text={i18n.t('pools.free', { free })} />
  );
  const actions = (pool: PoolSummary) => [
    { label: i18n.t('pools.open'), disabledReason: isCurrent(pool) ? i18n.t('pools.open.current') : undefined, run: () => session.pools.switchTo(pool.id) },
    { label: i18n.t('pools.rename.open'), run: () => openDialog({ kind: 'pool_name', pool }) },
    {
      label: i18n.t('pools.forget.open'),
      isDanger: true,
      separated: true,
      disabledReason: pool.id === FIRST_POOL ? i18n.t('pools.forget.first') : undefined,
      run: () => openDialog({ kind: 'forget_pool', pool }),
    },
  ];
  const columns: Column<PoolSummary>[] = [
    {
      id: 'name',
      label: i18n.t('pools.name'),
      cell: (pool) => (
        <>
          {pool.id === TOTAL ? <b>{pool.name}</b> : poolName(pool, i18n)} {isCurrent(pool) && <Badge>{i18n.t('pools.current')}</Badge>}
        </>
      ),
    },
    {
      id: 'hosts',
      label: i18n.t('pools.column.hosts'),
      width: 130,
      cell: (pool) => i18n.t('pools.hosts', { connected: pool.connected_hosts, hosts: pool.hosts }),
    },
    { id: 'instances', label: i18n.t('nav.instances'), width: 90, align: 'end', optional: true, cell: (pool) => pool.instances.toLocaleString(i18n.locale) },
    {
      id: 'threads',
      label: i18n.t('pools.column.threads'),
      width: 110,
      align: 'end',
      optional: true,
      cell: (pool) => pool.threads.toLocaleString(i18n.locale),
    },
    {
      id: 'memory',
      label: i18n.t('pools.column.memory'),
      cell: (pool) => meter(i18n.t('pools.column.memory'), pool.memory_allocated_mib, pool.memory_free_mib),
    },
    { id: 'disk', label: i18n.t('pools.column.disk'), cell: (pool) => meter(i18n.t('pools.column.disk'), pool.disk_allocated_mib, pool.disk_free_mib) },
    {
      id: 'actions',
      label: i18n.t('pools.column.actions'),
      hideLabel: true,
      width: 56,
      cell: (pool) => pool.id !== TOTAL && <MenuButton compact label={i18n.t('pools.actions', { pool: poolName(pool, i18n) })} actions={actions(pool)} />,
    },
  ];
  const rows = [...pools, { id: TOTAL, name: i18n.t('pools.total'), ...sumPools(pools) }];
  return (
    <Card title={i18n.t('pools.title')} hint={i18n.t('pools.hint')} actions={createButton}>
      <DataTable label={i18n.t('pools.title')} rows={rows} rowId={({ id }) => id} columns={columns} empty={null} />
    </Card>
  );
}
