import { useMemo } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { allocatedMemoryMib } from '../../domain/capacity';
import { createHostNamer, hostLanAddress } from '../../domain/displayNames';
import { formatDuration, formatPartOfTotal, formatPercent } from '../../domain/format';
import { listHostProblems, type HostProblem } from '../../domain/health';
import { HOST_STATES, hostStateOf } from '../../domain/hostState';
import type { Gated } from '../../domain/platformFeatures';
import { NO_INSTANCES, type Pool } from '../../domain/pool';
import { filterRows } from '../../domain/table';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { MenuButton } from '../../primitives/MenuButton';
import { Meter, Status } from '../../primitives/Page';
import { useSession } from '../../session';
import styles from './Host.module.css';
import { HostStateBadge } from './HostStateBadge';
import { useHostActions } from './useHostActions';

interface HostRow {
  readonly host: PoolHost;
  readonly name: string;
  readonly address: string;
  /** This and `uptimeMs` are undefined while the host is disconnected. Allocations remain valid. */
  readonly cpuFraction: number | undefined;
  readonly uptimeMs: number | undefined;
  readonly allocatedMib: number;
  readonly allocatableMib: number;
  readonly instanceCount: number;
  readonly problems: readonly HostProblem[];
}

function toRow(pool: Pool, host: PoolHost, i18n: I18n): HostRow {
  const instances = pool.instances.get(host.id) ?? NO_INSTANCES;
  const usage = host.link.state === 'connected' ? (host.usage ?? undefined) : undefined;
  return {
    host,
    name: createHostNamer(i18n).title(host),
    address: hostLanAddress(host) ?? (host.address.kind === 'ssh' ? host.address.host : ''),
    cpuFraction: usage && usage.cpu_percent / 100,
    uptimeMs: usage && usage.uptime_s * 1000,
    allocatedMib: allocatedMemoryMib(host, instances),
    allocatableMib: host.host?.memory_offered_mib ?? 0,
    instanceCount: instances.length,
    problems: listHostProblems(host, i18n.locale),
  };
}

function buildColumns(i18n: I18n): readonly Gated<Column<HostRow>>[] {
  const memoryFraction = ({ allocatedMib, allocatableMib }: HostRow) => allocatedMib / Math.max(1, allocatableMib);
  return [
    {
      id: 'name',
      label: i18n.t('hosts.column.name'),
      sortKey: ({ name }) => name,
      cell: ({ host, name }) => (
        <Link kind="name" to={{ page: 'host', id: host.id }}>
          {name}
        </Link>
      ),
    },
    {
      id: 'state',
      label: i18n.t('hosts.column.state'),
      width: 146,
      sortKey: ({ host }) => HOST_STATES.indexOf(hostStateOf(host)),
      cell: ({ host }) => <HostStateBadge host={host} />,
    },
    {
      id: 'health',
      label: i18n.t('host.health'),
      width: 116,
      descendingFirst: true,
      sortKey: ({ problems }) => problems.length,
      cell: (row) => <HealthCell {...row} />,
    },
    {
      id: 'address',
      needs: 'networks',
      label: i18n.t('hosts.column.address'),
      width: 124,
      optional: true,
      sortKey: ({ address }) => address,
      cell: ({ address }) => <code data-tip={address}>{address}</code>,
    },
    {
      id: 'cpu',
      label: i18n.t('host.cpu'),
      width: 104,
      optional: true,
      descendingFirst: true,
      sortKey: ({ cpuFraction }) => cpuFraction ?? -1,
      cell: ({ cpuFraction }) =>
        cpuFraction !== undefined && <Meter label={i18n.t('host.cpu')} fraction={cpuFraction} text={formatPercent(cpuFraction, i18n.locale)} />,
    },
    {
      id: 'memory',
      label: i18n.t('host.memory.allocated'),
      width: 184,
      descendingFirst: true,
      sortKey: memoryFraction,
      cell: (row) =>
        row.allocatableMib > 0 && (
          <div className={styles.memory}>
            <Meter
              label={i18n.t('host.memory.allocated')}
              fraction={memoryFraction(row)}
              text={i18n.t('map.quantity', formatPartOfTotal(row.allocatedMib, row.allocatableMib, i18n.locale))}
            />
          </div>
        ),
    },
    {
      id: 'instances',
      label: i18n.t('host.instances'),
      width: 88,
      optional: true,
      align: 'end',
      descendingFirst: true,
      sortKey: ({ instanceCount }) => instanceCount,
      cell: ({ host, instanceCount }) => host.host && instanceCount,
    },
    {
      id: 'uptime',
      label: i18n.t('hosts.column.uptime'),
      width: 84,
      optional: true,
      align: 'end',
      sortKey: ({ uptimeMs }) => uptimeMs ?? -1,
      cell: ({ uptimeMs }) => uptimeMs !== undefined && formatDuration(uptimeMs, i18n.locale),
    },
    { id: 'actions', needs: 'host_agents', label: i18n.t('hosts.column.actions'), hideLabel: true, width: 54, cell: (row) => <RowMenu {...row} /> },
  ];
}

/** The pool's hosts that match `query`, with their state and load. */
export function HostsTable({ pool, query }: { pool: Pool; query: string }) {
  const session = useSession();
  const i18n = useI18n();
  const columns = useMemo(() => session.supported(buildColumns(i18n)), [session, i18n]);
  const rows = [...pool.hosts.values()].map((host) => toRow(pool, host, i18n));
  return (
    <DataTable
      label={i18n.t('nav.hosts')}
      rows={filterRows(rows, query, ({ name, host, address }) => [name, host.name, address, host.host?.pool?.site].join(' '))}
      rowId={({ host }) => host.id}
      columns={columns}
      empty={i18n.t(rows.length === 0 ? 'hosts.none' : 'hosts.no_match')}
      onOpen={({ host }) => session.view.getState().navigate({ page: 'host', id: host.id })}
    />
  );
}

function HealthCell({ host, problems }: HostRow) {
  const i18n = useI18n();
  if (host.link.state !== 'connected') return null;
  if (problems.length === 0) return <Status tone="ok">{i18n.t('host.healthy')}</Status>;
  return (
    <span data-tip={problems.map(({ title }) => i18n.format(title)).join(' · ')}>
      <Status tone={problems.every(({ canWait }) => canWait) ? 'plain' : 'warn'}>{i18n.t('host.problems', { count: problems.length })}</Status>
    </span>
  );
}

function RowMenu({ host, name }: HostRow) {
  const i18n = useI18n();
  const { shell, power } = useHostActions(host);
  return (
    <MenuButton compact label={i18n.t('hosts.actions', { name })} actions={[shell, ...power.map((action, index) => ({ ...action, separated: index === 0 }))]} />
  );
}
