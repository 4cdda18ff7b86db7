import { useMemo } from 'react';

import type { Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { BACKUP_STATES, backupCoverageOf, type BackupCoverage } from '../../domain/backupCoverage';
import { createHostNamer, splitNameSuffix } from '../../domain/displayNames';
import { formatAge, formatDuration, formatMib, formatPercent } from '../../domain/format';
import { formatTag, isExposed, matchesState, PROTECTIONS, type InstanceRowData } from '../../domain/instanceTable';
import { cpuLoadLevel, isTransitional } from '../../domain/lifecycle';
import { totalDiskMib } from '../../domain/limits';
import { osHintOf } from '../../domain/hardware';
import { SYNC_STATE_TONES } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Icon } from '../../primitives/Icon';
import { OsIcon } from '../../primitives/OsIcon';
import { Status } from '../../primitives/Page';
import { TruncatedName } from '../../primitives/TruncatedName';
import { useNow } from '../../primitives/useNow';
import { useBackupReports } from '../../session/useBackupReports';
import styles from './InstanceTable.module.css';

const PROTECTION_TONES = { ...SYNC_STATE_TONES, pending: 'warn', ha: 'ok' } as const;

const MINUTE_MS = 60_000;

/** Returns the columns of the instance table. A column that would be empty for all of `rows` is left out. */
export function useInstanceColumns(rows: readonly InstanceRowData[], showsHost: boolean): readonly Column<InstanceRowData>[] {
  const i18n = useI18n();
  const now = useNow(MINUTE_MS);
  const hasEndpoints = rows.some(({ instance }) => isExposed(instance));
  const hasIps = rows.some(({ ip }) => ip !== '');
  const hasGroups = rows.some(({ group }) => group !== '');
  const hasReplicas = rows.some(({ protection }) => protection !== 'none');
  const reports = useBackupReports();
  const hasBackups = useMemo(() => rows.some(({ host, instance }) => backupCoverageOf(host, instance, reports).record !== undefined), [rows, reports]);
  return useMemo(() => {
    const { t, locale } = i18n;
    const coverageOf = ({ host, instance }: InstanceRowData) => backupCoverageOf(host, instance, reports);
    const size = (id: 'memory' | 'disk', mibOf: (row: InstanceRowData) => number): Column<InstanceRowData> => ({
      id,
      label: t(`list.column.${id}`),
      width: 84,
      align: 'end',
      optional: true,
      sortKey: mibOf,
      descendingFirst: true,
      cell: (row) => mibOf(row) > 0 && formatMib(mibOf(row), locale),
    });
    const columns: readonly (Column<InstanceRowData> | false)[] = [
      { id: 'name', label: t('list.column.name'), sortKey: ({ name }) => name, cell: (row) => <NameCell row={row} /> },
      // Users copy endpoints by eye. At the end of a narrow table, their port numbers could be clipped unnoticed.
      hasEndpoints && {
        id: 'endpoints',
        label: t('list.column.addresses'),
        width: 216,
        sortKey: ({ ports }) => ports,
        cell: ({ ports }) => <code data-tip={ports}>{ports}</code>,
      },
      { id: 'state', label: t('list.column.state'), width: 116, sortKey: ({ state }) => state, cell: (row) => <StateCell row={row} /> },
      showsHost && {
        id: 'host',
        label: t('list.column.machine'),
        width: 116,
        sortKey: ({ hostName }) => hostName,
        cell: ({ hostName }) => (
          <div data-tip={hostName}>
            <TruncatedName parts={splitNameSuffix(hostName)} />
          </div>
        ),
      },
      hasIps && { id: 'ip', label: t('list.column.ip'), width: 130, optional: true, sortKey: ({ ip }) => ip, cell: ({ ip }) => <code>{ip}</code> },
      hasGroups && {
        id: 'group',
        label: t('list.column.group'),
        width: 88,
        optional: true,
        sortKey: ({ group }) => group,
        cell: ({ group }) => <span data-tip={group}>{group}</span>,
      },
      {
        id: 'cpu',
        label: t('list.column.cpu'),
        width: 110,
        optional: true,
        sortKey: ({ cpuShare }) => cpuShare,
        descendingFirst: true,
        cell: (row) => <CpuCell row={row} />,
      },
      size('memory', ({ instance }) => instance.spec.memory_mib),
      size('disk', ({ instance }) => totalDiskMib(instance.spec)),
      hasReplicas && {
        id: 'ha',
        label: t('list.column.ha'),
        width: 96,
        sortKey: ({ protection }) => PROTECTIONS.indexOf(protection),
        cell: ({ protection }) =>
          protection === 'none' || protection === 'replica' ? (
            <small>{t(`list.ha.${protection}`)}</small>
          ) : (
            <Status tone={PROTECTION_TONES[protection]}>{t(`list.ha.${protection}`)}</Status>
          ),
      },
      hasBackups && {
        id: 'backup',
        label: t('list.column.backup'),
        width: 132,
        sortKey: (row) => BACKUP_STATES.indexOf(coverageOf(row).state),
        cell: (row) => !row.instance.rehearsal && <BackupCell coverage={coverageOf(row)} now={now} />,
      },
      {
        id: 'age',
        label: t('list.column.age'),
        width: 88,
        align: 'end',
        optional: true,
        sortKey: ({ createdAtMs }) => -createdAtMs,
        cell: ({ createdAtMs }) => <small>{now - createdAtMs < MINUTE_MS ? t('list.age.new') : formatDuration(now - createdAtMs, locale)}</small>,
      },
    ];
    return columns.filter((column) => column !== false);
  }, [i18n, now, showsHost, hasEndpoints, hasIps, hasGroups, hasReplicas, hasBackups, reports]);
}

/** Names that share a long suffix, such as those of a class, differ in their start. */
const SUFFIX_CHARS_MAX = 5;

function splitInstanceName(name: string): readonly [string, string] {
  const parts = splitNameSuffix(name);
  return parts[1].length > SUFFIX_CHARS_MAX ? [name, ''] : parts;
}

function NameCell({ row: { id, name, note, instance } }: { row: InstanceRowData }) {
  const i18n = useI18n();
  const { rehearsal } = instance;
  const { tags = [] } = instance.spec;
  const caption = rehearsal ? i18n.t('rehearsal.copy_of', { name: rehearsal.original_name }) : [note, ...tags.map(formatTag)].join(' ').trim();
  return (
    <div className={styles.name} data-tip={name} data-rehearsal={rehearsal && true}>
      {rehearsal ? <Icon name="flask" size={16} /> : <OsIcon image={osHintOf(instance.spec)} size={16} />}
      <div className={styles.lines}>
        {/* The table is one tab stop, and Enter opens the active row. */}
        <Link to={{ page: 'instance', id }} kind="name" tabIndex={-1}>
          <TruncatedName parts={splitInstanceName(name)} />
        </Link>
        {caption !== '' && <small>{caption}</small>}
      </div>
    </div>
  );
}

function StateCell({ row }: { row: InstanceRowData }) {
  const i18n = useI18n();
  const { phase, migration } = row;
  const destination = migration?.to ? createHostNamer(i18n).within(migration.to) : i18n.t('migration.host.unknown');
  const migrationText = migration && i18n.t(migration.isQueued ? 'list.migrating.later' : 'list.migrating.to', { host: destination });
  const isChanging = isTransitional(phase) || migration?.isQueued === false;
  const tone = matchesState(row, 'problem') ? 'no' : isChanging ? 'accent' : phase === 'ready' ? 'ok' : 'plain';
  return (
    <div className={styles.lines} data-tip={migrationText}>
      <span>
        <Badge tone={tone}>{row.state}</Badge>
      </span>
      {migrationText !== undefined && <small>{migrationText}</small>}
    </div>
  );
}

function BackupCell({ coverage: { state, record }, now }: { coverage: BackupCoverage; now: number }) {
  const i18n = useI18n();
  if (state === 'succeeded' && record?.taken_at !== undefined)
    return <Status tone="ok">{formatAge(new Date(record.taken_at), new Date(now), i18n.locale)}</Status>;
  const label = i18n.t(`backups.state.${state}`);
  return ['failed', 'blocked', 'overdue'].includes(state) ? <Status tone="no">{label}</Status> : <small>{label}</small>;
}

function CpuCell({ row: { instance, host, cpuShare } }: { row: InstanceRowData }) {
  const i18n = useI18n();
  const usage = host.link.state === 'connected' ? instance.usage : null;
  return (
    <div className={styles.cpu}>
      <span>{usage && formatPercent(cpuShare, i18n.locale)}</span>
      <small>{i18n.t('list.vcpus', { vcpus: instance.spec.vcpus })}</small>
      {usage && <i data-load={cpuLoadLevel(usage.cpu_percent, instance.spec.vcpus)} style={{ width: `${String(Math.min(100, cpuShare * 100))}%` }} />}
    </div>
  );
}
