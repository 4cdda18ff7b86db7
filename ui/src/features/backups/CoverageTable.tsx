import { useState } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { BACKUP_STATES, type BackupCoverage, type BackupReports } from '../../domain/backupCoverage';
import { createHostNamer } from '../../domain/displayNames';
import { formatAge, formatMib } from '../../domain/format';
import { daysWithRestorePoint, type RestorePoint } from '../../domain/restorePoints';
import { filterRows } from '../../domain/table';
import { useI18n } from '../../i18n/useI18n';
import { FilterField } from '../../primitives/Filters';
import { Card } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { AddToJobButton } from './AddToJobButton';
import { InstanceResult } from './BackupResult';
import styles from './Backups.module.css';
import { RestoreButton } from './RestoreButton';
import { RestoreTestNote } from './RestoreTestResult';
import type { RestorePoints } from './useRestorePoints';

const HISTORY_DAYS = 14;

interface CoverageTableProps {
  coverage: readonly BackupCoverage[];
  reports: BackupReports;
  restorePoints: RestorePoints;
}

/** Each instance's last backup and restore points, most urgent first. */
export function CoverageTable({ coverage, reports, restorePoints }: CoverageTableProps) {
  const i18n = useI18n();
  const now = new Date(useNow(10_000));
  const [query, setQuery] = useState('');
  const namer = createHostNamer(i18n);
  const withDisks = coverage.filter(({ state }) => state !== 'diskless');
  const disklessCount = coverage.length - withDisks.length;
  const pointsOf = ({ instance }: BackupCoverage) => restorePoints.byInstance.get(instance.id) ?? [];
  const arePointsKnown = (row: BackupCoverage) =>
    pointsOf(row).length > 0 ||
    (row.state !== 'unknown' && row.state !== 'loading' && !restorePoints.loading.has(row.host.id) && !restorePoints.errors.has(row.host.id));
  const takenAtOf = (row: BackupCoverage) => row.record?.taken_at ?? pointsOf(row)[0]?.backup.taken_at;
  const sizeColumn = (id: 'size_mib' | 'added_mib', label: string): Column<BackupCoverage> => ({
    id,
    label,
    width: 92,
    align: 'end',
    optional: true,
    descendingFirst: true,
    sortKey: ({ record }) => record?.[id] ?? 0,
    // A backup that an earlier release made has no total size.
    cell: ({ record }) => (record?.taken_at === undefined || (id === 'size_mib' && !record.size_mib) ? '–' : formatMib(record[id], i18n.locale)),
  });
  const columns: readonly Column<BackupCoverage>[] = [
    {
      id: 'name',
      label: i18n.t('backups.restore.instance'),
      sortKey: ({ instance }) => instance.spec.name,
      cell: ({ instance, host }) => (
        <>
          <Link kind="name" to={{ page: 'instance', id: instance.id, tab: 'backups' }}>
            {instance.spec.name}
          </Link>{' '}
          <small>{namer.title(host)}</small>
        </>
      ),
    },
    {
      id: 'result',
      label: i18n.t('backups.column.result'),
      width: 160,
      sortKey: ({ state }) => BACKUP_STATES.indexOf(state),
      cell: (row) => (
        <>
          <InstanceResult coverage={row} work={reports.get(row.host.id)?.status?.work} />
          {row.record?.restore_test && row.record.taken_at !== undefined && <RestoreTestNote tests={row.record.restore_test} now={now} />}
        </>
      ),
    },
    {
      id: 'taken',
      label: i18n.t('backups.column.taken'),
      width: 116,
      sortKey: (row) => Date.parse(takenAtOf(row) ?? '') || 0,
      cell: (row) => {
        const takenAt = takenAtOf(row);
        return takenAt === undefined ? '–' : formatAge(new Date(takenAt), now, i18n.locale);
      },
    },
    sizeColumn('size_mib', i18n.t('backups.column.size')),
    sizeColumn('added_mib', i18n.t('backups.column.added')),
    {
      id: 'days',
      label: i18n.t('backups.column.days', { days: HISTORY_DAYS }),
      width: 170,
      optional: true,
      cell: (row) => arePointsKnown(row) && <DayStrip points={pointsOf(row)} now={now} />,
    },
    {
      id: 'points',
      label: i18n.t('backups.points'),
      width: 116,
      align: 'end',
      descendingFirst: true,
      sortKey: (row) => pointsOf(row).length,
      cell: (row) => (arePointsKnown(row) ? pointsOf(row).length : '–'),
    },
    {
      id: 'actions',
      label: i18n.t('table.actions'),
      hideLabel: true,
      width: 144,
      cell: (row) => (
        <div className={styles.rowActions}>
          {row.state === 'unprotected' && takenAtOf(row) === undefined ? (
            <AddToJobButton coverage={row} reports={reports} />
          ) : (
            <RestoreButton coverage={row} point={pointsOf(row)[0]} />
          )}
        </div>
      ),
    },
  ];
  return (
    <Card
      title={i18n.t('backups.by_instance')}
      hint={disklessCount > 0 ? i18n.t('backups.diskless.count', { count: disklessCount }) : undefined}
      actions={<FilterField label={i18n.t('backups.filter')} value={query} onChange={setQuery} />}
    >
      <DataTable
        label={i18n.t('backups.by_instance')}
        rows={filterRows(withDisks, query, ({ instance, host }) => `${instance.spec.name} ${namer.title(host)}`)}
        rowId={({ host, instance }) => `${host.id}-${instance.id}`}
        columns={columns}
        initialSort={{ column: 'result', descending: false }}
        empty={i18n.t(withDisks.length === 0 ? 'backups.instances.none' : 'backups.filter.none')}
      />
    </Card>
  );
}

/** One cell per day, filled if a restore point of that day is retained. */
function DayStrip({ points, now }: { points: readonly RestorePoint[]; now: Date }) {
  const i18n = useI18n();
  const days = daysWithRestorePoint(points, now, HISTORY_DAYS);
  return (
    <span className={styles.days} role="img" aria-label={i18n.t('backups.days.label', { covered: days.filter(Boolean).length, days: HISTORY_DAYS })}>
      {days.map((hasPoint, index) => (
        <i key={index} data-filled={hasPoint} />
      ))}
    </span>
  );
}
