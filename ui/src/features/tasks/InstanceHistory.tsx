import { useMemo } from 'react';

import type { Instance, InstanceEvent, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import type { Message } from '../../domain/message';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { useQuery } from '../../session/useQuery';
import { TaskTable } from './TaskTable';

const REFRESH_INTERVAL_MS = 5000;

const eventId = ({ epoch, sequence }: InstanceEvent) => `${String(epoch)}-${String(sequence)}`;

function describeEvent({ kind, error, restoration }: InstanceEvent, locale: string): Message {
  if (!restoration) return { key: `history.event.${kind}`, values: { error: error ?? '' } };

  const values = { name: restoration.name ?? '', at: formatDateTime(new Date(restoration.data_at), locale) };
  return { key: `history.restoration.${restoration.source}`, values };
}

/** The tasks and events of an instance on all hosts that have run it. */
export function InstanceHistory({ host, instance }: { host: PoolHost; instance: Instance }) {
  const i18n = useI18n();
  const { data, error } = useQuery('instance_history_get', { machine: host.id, instance: instance.id }, REFRESH_INTERVAL_MS);
  const columns = useMemo<readonly Column<InstanceEvent>[]>(
    () => [
      { id: 'event', label: i18n.t('history.column.event'), cell: (event) => i18n.format(describeEvent(event, i18n.locale)) },
      { id: 'host', label: i18n.t('task.column.host'), width: 112, cell: (event) => event.host.name },
      {
        id: 'time',
        label: i18n.t('history.column.time'),
        width: 180,
        cell: ({ at }) => <time dateTime={at}>{formatDateTime(new Date(at), i18n.locale)}</time>,
      },
    ],
    [i18n],
  );
  return (
    <>
      <TaskTable instanceId={instance.id} recorded={data?.tasks} />
      <Card title={i18n.t('task.tab.events')}>
        <DataTable
          label={i18n.t('task.tab.events')}
          rows={data?.events ?? []}
          rowId={eventId}
          columns={columns}
          empty={error ? formatError(error, i18n) : i18n.t('history.empty')}
        />
      </Card>
    </>
  );
}
