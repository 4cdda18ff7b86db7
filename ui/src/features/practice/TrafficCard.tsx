import type { GroupStatus } from '../../api/generated/practice';
import { DataTable, type Column } from '../../components/DataTable';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { formatMs, formatShare, formatThreads } from './figures';

/** The traffic of each service and instance group, and how well it is served. */
export function TrafficCard() {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const restrictionOn = useRestrictions();
  const groups = usePractice().store(({ snapshot }) => snapshot.groups);
  if (groups.length === 0) return null;
  const columns: readonly Column<GroupStatus>[] = [
    { id: 'name', label: i18n.t('practice.traffic.group'), cell: ({ name }) => name },
    {
      id: 'served',
      label: i18n.t('practice.traffic.served'),
      align: 'end',
      cell: (group) =>
        i18n.t('practice.traffic.served.of', { served: formatThreads(group.served_threads, i18n), demanded: formatThreads(group.demanded_threads, i18n) }),
    },
    {
      id: 'latency',
      label: i18n.t('practice.chart.latency'),
      width: 96,
      align: 'end',
      cell: ({ latency_ms: latency }) => (latency === null ? '–' : formatMs(latency, i18n)),
    },
    { id: 'dropped', label: i18n.t('practice.traffic.dropped'), width: 124, align: 'end', cell: (group) => formatShare(group.dropped_percent, i18n) },
    {
      id: 'actions',
      label: i18n.t('hosts.column.actions'),
      hideLabel: true,
      width: 130,
      align: 'end',
      cell: ({ name }) => (
        <Button
          small
          aria-label={i18n.t('instance.action_on', { action: i18n.t('practice.traffic.open'), subject: name })}
          disabledReason={restrictionOn('set_traffic')}
          onClick={() => openDialog({ kind: 'practice_traffic', group: name })}
        >
          {i18n.t('practice.traffic.open')}
        </Button>
      ),
    },
  ];
  return (
    <Card title={i18n.t('practice.traffic')}>
      <DataTable label={i18n.t('practice.traffic')} rows={groups} rowId={({ name }) => name} columns={columns} empty={null} />
    </Card>
  );
}
