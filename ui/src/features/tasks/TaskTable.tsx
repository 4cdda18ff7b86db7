import { useCallback, useEffect, useMemo, useRef, useState } from 'react';

import type { InstanceTask } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { filterRows } from '../../domain/table';
import { hasFailed, type TaskScope } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FilterField, SegmentedControl } from '../../primitives/Filters';
import { Card, Columns, EmptyState, Toolbar } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { TaskDetails } from './TaskDetails';
import { TaskRows } from './TaskRows';
import { isInProgress, useTaskRows, type TaskRow } from './useTaskRows';

const FILTER_IDS = ['all', 'running', 'failed'] as const;
type FilterId = (typeof FILTER_IDS)[number];

const FILTERS: Readonly<Record<FilterId, (row: TaskRow) => boolean>> = { all: () => true, running: isInProgress, failed: ({ task }) => hasFailed(task) };

/** The tasks of the pool, of one instance or of one host, with the details of the selected one. */
export function TaskTable({
  initialTaskId,
  recorded,
  ...scope
}: TaskScope & { initialTaskId?: string | undefined; recorded?: readonly InstanceTask[] | undefined }) {
  const i18n = useI18n();
  const isLoaded = useSession().tasks.store((state) => state.isLoaded);
  const all = useTaskRows(scope, recorded);
  const [query, setQuery] = useState('');
  const [filter, setFilter] = useState<FilterId>('all');
  const [selectedId, setSelectedId] = useState(initialTaskId);
  const rows = useMemo(
    () => filterRows(all.filter(FILTERS[filter]), query, ({ title, hostName, task }) => `${title} ${hostName} ${task.started_by ?? ''}`),
    [all, filter, query],
  );
  const selected = rows.find(({ task }) => task.id === selectedId) ?? rows[0];
  // Pin the default selection, so that the buttons never switch to another task under the pointer.
  if (selected && selected.task.id !== selectedId) setSelectedId(selected.task.id);

  // In a narrow window the details are below the table.
  const details = useRef<HTMLDivElement>(null);
  const [revealRequests, setRevealRequests] = useState(initialTaskId === undefined ? 0 : 1);
  useEffect(() => {
    if (revealRequests > 0) details.current?.scrollIntoView({ block: 'nearest' });
  }, [revealRequests]);
  const open = useCallback(({ task }: TaskRow) => {
    setSelectedId(task.id);
    setRevealRequests((count) => count + 1);
  }, []);

  const empty =
    all.length > 0 ? (
      i18n.t('task.no_match')
    ) : isLoaded ? (
      <EmptyState icon="tasks" title={i18n.t('task.empty')}>
        {i18n.t('task.empty.line')}
      </EmptyState>
    ) : (
      i18n.t('task.loading')
    );
  const table = (
    <Card>
      <TaskRows label={i18n.t('nav.tasks')} rows={rows} empty={empty} onOpen={open} currentId={selected?.task.id} />
    </Card>
  );
  const options = FILTER_IDS.map((id) => ({ id, label: i18n.t(`task.filter.${id}`, { number: all.filter(FILTERS[id]).length }) }));
  return (
    <>
      <ListingProblems hostId={scope.hostId} />
      <Toolbar>
        <FilterField label={i18n.t('task.filter')} value={query} onChange={setQuery} />
        <SegmentedControl label={i18n.t('task.column.status')} options={options} selected={filter} onSelect={setFilter} />
      </Toolbar>
      {selected ? (
        <Columns
          main={table}
          aside={
            <div ref={details}>
              <TaskDetails row={selected} />
            </div>
          }
        />
      ) : (
        table
      )}
    </>
  );
}

/** Says why the list may be incomplete. */
function ListingProblems({ hostId }: { hostId: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const listingError = session.tasks.store((state) => state.error);
  const failedHosts = session.tasks.store((state) => state.failedHosts);
  const missingHosts = session.pool(({ pool }) => {
    const inScope = [...pool.hosts.values()].filter(({ id }) => hostId === undefined || id === hostId);
    const missing = inScope.filter(({ id, link }) => link.state !== 'connected' || failedHosts.some(({ machine }) => machine === id));
    return missing.length === 0 ? '' : formatNameList(missing.map(createHostNamer(i18n).within), i18n);
  });
  const error = listingError ?? failedHosts.find(({ machine }) => hostId === undefined || machine === hostId)?.error;
  if (!error && missingHosts === '') return null;
  return (
    <Notice tone="warn">
      {i18n.join(
        missingHosts === '' ? i18n.t('task.list_failed') : i18n.t('task.incomplete', { hosts: missingHosts }),
        error ? formatError(error, i18n) : i18n.t('task.incomplete.remedy'),
      )}{' '}
      {error && (
        <Button small onClick={session.tasks.reload}>
          {i18n.t('task.reload')}
        </Button>
      )}
    </Notice>
  );
}
