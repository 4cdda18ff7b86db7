import { useMemo, type ReactNode } from 'react';

import type { Task } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { formatElapsed, formatTimestamp } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { useNow } from '../../primitives/useNow';
import { TaskActions } from './TaskActions';
import styles from './Tasks.module.css';
import { TaskStatus } from './TaskStatus';
import { isInProgress, type TaskRow } from './useTaskRows';

interface TaskRowsProps {
  label: string;
  rows: readonly TaskRow[];
  empty: ReactNode;
  onOpen: (row: TaskRow) => void;
  currentId?: string | undefined;
  /** Shows each task's actions in place of its duration, for a table without a details card. */
  withActions?: boolean;
}

const rowId = ({ task }: TaskRow) => task.id;

function durationMs({ started_at: startedAt, finished_at: finishedAt }: Task, now: number): number {
  return (finishedAt === null ? now : Date.parse(finishedAt)) - Date.parse(startedAt);
}

/** The table of tasks that the page, the tabs and the drawer share. */
export function TaskRows({ label, rows, empty, onOpen, currentId, withActions = false }: TaskRowsProps) {
  const i18n = useI18n();
  const now = useNow(rows.some(isInProgress) ? 1000 : 60_000);
  const columns = useMemo<readonly Column<TaskRow>[]>(
    () => [
      {
        id: 'task',
        label: i18n.t('task.column.task'),
        sortKey: ({ title }) => title,
        cell: (row) => (
          <button type="button" className={styles.title} onClick={() => onOpen(row)}>
            {row.title}
          </button>
        ),
      },
      { id: 'status', label: i18n.t('task.column.status'), width: 128, sortKey: ({ task }) => task.state, cell: (row) => <TaskStatus row={row} /> },
      { id: 'host', label: i18n.t('task.column.host'), width: 112, sortKey: ({ hostName }) => hostName, cell: ({ hostName }) => hostName },
      {
        id: 'started',
        label: i18n.t('task.column.started'),
        width: 132,
        descendingFirst: true,
        sortKey: ({ task }) => Date.parse(task.started_at),
        cell: ({ task }) => <time dateTime={task.started_at}>{formatTimestamp(new Date(task.started_at), new Date(now), i18n.locale)}</time>,
      },
      withActions
        ? { id: 'actions', label: i18n.t('task.column.actions'), hideLabel: true, width: 156, align: 'end', cell: (row) => <TaskActions row={row} /> }
        : {
            id: 'duration',
            label: i18n.t('task.column.duration'),
            width: 108,
            optional: true,
            align: 'end',
            descendingFirst: true,
            sortKey: ({ task }) => durationMs(task, now),
            // The end of an interrupted task is only when the next agent noticed it.
            cell: (row) =>
              row.task.state === 'interrupted' || (row.task.finished_at === null && !row.isLive) ? '' : formatElapsed(durationMs(row.task, now), i18n.locale),
          },
    ],
    [i18n, now, onOpen, withActions],
  );
  return <DataTable label={label} rows={rows} rowId={rowId} columns={columns} empty={empty} onOpen={onOpen} currentId={currentId} />;
}
