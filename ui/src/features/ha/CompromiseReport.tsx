import { useMemo } from 'react';

import type { InstanceRecovery } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { formatDateTime } from '../../domain/format';
import { RECOVERY_REPORT_INTERVAL_MS } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Card, EmptyState, Status } from '../../primitives/Page';
import { useNameLookup } from '../../session/useNameLookup';
import { useQuery } from '../../session/useQuery';

/** What would be left if an intruder controlled a host, and with it the credentials of the whole pool. */
export function CompromiseReport({ instances }: { instances: readonly InstanceRecovery[] }) {
  const i18n = useI18n();
  const nameOf = useNameLookup();
  const columns = useMemo((): readonly Column<InstanceRecovery>[] => {
    const format = (time: string) => formatDateTime(new Date(time), i18n.locale);
    return [
      { id: 'instance', label: i18n.t('report.column.instance'), sortKey: ({ instance }) => nameOf(instance), cell: ({ instance }) => nameOf(instance) },
      {
        id: 'survives',
        label: i18n.t('backup_lock.report.survives'),
        sortKey: ({ locked_backup: backup }) => (backup ? Date.parse(backup.taken_at) : 0),
        cell: ({ locked_backup: backup }) =>
          backup ? (
            <Status tone="ok">{i18n.t('backup_lock.report.backup', { time: format(backup.taken_at) })}</Status>
          ) : (
            <Status tone="no">{i18n.t('backup_lock.report.nothing')}</Status>
          ),
      },
      { id: 'until', label: i18n.t('backup_lock.report.until'), cell: ({ locked_backup: backup }) => backup && format(backup.locked_until) },
    ];
  }, [i18n, nameOf]);

  const withData = instances.filter(
    ({ outcome, locked_backup: backup }) => backup !== undefined || (outcome.kind !== 'recreate' && outcome.kind !== 'replaced'),
  );
  if (withData.length === 0) return null;

  const title = i18n.t('backup_lock.report.title');
  return (
    <Card title={title} hint={i18n.t('backup_lock.report.line')}>
      {withData.some(({ locked_backup: backup }) => backup !== undefined) ? (
        <DataTable label={title} rows={withData} rowId={({ instance }) => instance} columns={columns} empty={null} />
      ) : (
        <EmptyState
          icon="warning"
          title={i18n.t('backup_lock.report.none')}
          actions={<Link to={{ page: 'backups' }}>{i18n.t('backup_lock.report.open')}</Link>}
        >
          {i18n.t('backup_lock.report.none.line')}
        </EmptyState>
      )}
    </Card>
  );
}

/** The same, outside the recovery report, which a pool of one host does not have. */
export function StandaloneCompromiseReport() {
  const { data, error } = useQuery('recovery_report', {}, RECOVERY_REPORT_INTERVAL_MS);
  return data && !error ? <CompromiseReport instances={data.flatMap(({ instances }) => instances)} /> : null;
}
