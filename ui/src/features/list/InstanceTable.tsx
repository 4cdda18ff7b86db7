import { useMemo, useRef, useState, type KeyboardEvent } from 'react';

import type { InstanceAction } from '../../api/generated/contract';
import { DataTable } from '../../components/DataTable';
import { IfSupported } from '../../components/IfSupported';
import { createHostNamer } from '../../domain/displayNames';
import { buildRows, matchesState, NO_FILTER, searchableText, type InstanceFilter, type InstanceRowData, type StateFilter } from '../../domain/instanceTable';
import type { Message } from '../../domain/message';
import { INSTANCE_ACTION_FEATURES } from '../../domain/platformFeatures';
import { commonReason, rehearseDisabledReason } from '../../domain/rehearsal';
import { EMPTY_SELECTION, pruneSelection } from '../../domain/selection';
import { filterRows, sortRows, type SortOrder } from '../../domain/table';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FilterField, SegmentedControl } from '../../primitives/Filters';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { Card, Toolbar } from '../../primitives/Page';
import { useSession } from '../../session';
import { useRestrictions } from '../../session/usePractice';
import { useSampledPool } from '../../session/useSampledPool';
import { InstanceHandout } from './InstanceHandout';
import styles from './InstanceTable.module.css';
import { useInstanceColumns } from './useInstanceColumns';

const STATE_FILTERS: readonly StateFilter[] = ['all', 'running', 'stopped', 'problem'];
const BY_NAME: SortOrder = { column: 'name', descending: false };

const rowId = ({ id }: InstanceRowData) => id;

/** The instances of the pool or of one host, with filtering, sorting, bulk actions and printing. */
export function InstanceTable({ hostId }: { hostId?: string }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const filterField = useRef<HTMLInputElement>(null);
  const filterScope = hostId ?? 'pool';
  const filter = session.view((state) => state.instanceFilters[filterScope] ?? NO_FILTER);
  const editFilter = (change: Partial<InstanceFilter>) => session.view.getState().filterInstances(filterScope, { ...filter, ...change });
  const [order, setOrder] = useState(BY_NAME);
  const [selection, setSelection] = useState(EMPTY_SELECTION);
  const [rowsToPrint, setRowsToPrint] = useState<readonly InstanceRowData[] | undefined>(undefined);

  const allRows = useMemo(() => {
    const labels = { unreachable: i18n.t('instance.unreached'), migrating: i18n.t('list.migrating') };
    const scope = hostId === undefined ? pool : { ...pool, order: [hostId] };
    return buildRows(scope, { ...labels, hostName: createHostNamer(i18n).title, state: (phase) => i18n.t(`phase.${phase}`) });
  }, [pool, hostId, i18n]);
  const columns = useInstanceColumns(allRows, hostId === undefined);
  const rows = useMemo(() => filterRows(allRows, filter.query, searchableText).filter((row) => matchesState(row, filter.state)), [allRows, filter]);

  // Drop deleted instances from the selection, so that a restored one is not selected again.
  const prunedSelection = pruneSelection(selection, allRows.map(rowId));
  if (prunedSelection !== selection) setSelection(prunedSelection);
  const visibleSelection = pruneSelection(selection, rows.map(rowId));
  const selectedRows = rows.filter(({ id }) => visibleSelection.ids.has(id));

  const inTableOrder = (subset: readonly InstanceRowData[]) => sortRows(subset, columns, order, i18n.locale);
  const selectedIds = () => inTableOrder(selectedRows).map(rowId);
  const confirmAction = (action: InstanceAction) => session.view.getState().openDialog({ kind: 'bulk_action', action, ids: selectedIds() });
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === 'Delete' && selectedRows.length > 0) confirmAction('delete');
    // The event stays unhandled, so that the character reaches the filter.
    else if (event.key.length === 1 && !event.ctrlKey && !event.metaKey) filterField.current?.focus();
  };

  return (
    <>
      <Toolbar
        actions={
          <>
            {selectedRows.length > 0 && (
              <BulkActions
                onAction={confirmAction}
                onRehearse={() => session.view.getState().openDialog({ kind: 'rehearse', ids: selectedIds() })}
                rehearseBlocker={commonReason(selectedRows.map(({ id }) => rehearseDisabledReason(pool, id, 'now')))}
                onReplicate={pool.order.length > 1 ? () => session.view.getState().openDialog({ kind: 'bulk_replication', ids: selectedIds() }) : undefined}
              />
            )}
            <IfSupported feature="networks">
              <Button
                icon="print"
                disabledReason={rows.length === 0 ? i18n.t('list.empty') : undefined}
                onClick={() => setRowsToPrint(inTableOrder(selectedRows.length > 0 ? selectedRows : rows))}
              >
                {i18n.t('list.print')}
              </Button>
            </IfSupported>
          </>
        }
      >
        <FilterField ref={filterField} label={i18n.t('list.filter')} value={filter.query} onChange={(query) => editFilter({ query })} />
        {/* The bulk actions take this space, so that selecting a row does not shift the table. */}
        {selectedRows.length === 0 && (
          <SegmentedControl
            label={i18n.t('list.column.state')}
            options={STATE_FILTERS.map((id) => ({ id, label: i18n.t(`list.state.${id}`) }))}
            selected={filter.state}
            onSelect={(state) => editFilter({ state })}
          />
        )}
        <p role="status" className={styles.count}>
          {describeCount(rows.length, allRows.length, selectedRows.length, i18n)}
        </p>
      </Toolbar>
      <Card fill={hostId === undefined}>
        <DataTable
          label={i18n.t('nav.instances')}
          rows={rows}
          rowId={rowId}
          columns={columns}
          initialSort={BY_NAME}
          onSort={setOrder}
          selection={{ value: visibleSelection, onChange: setSelection, rowName: ({ name }) => name, onKeyDown }}
          onOpen={({ id }) => session.view.getState().navigate({ page: 'instance', id })}
          empty={i18n.t(allRows.length === 0 ? 'list.empty' : 'list.no_match')}
        />
      </Card>
      {rowsToPrint && <InstanceHandout rows={rowsToPrint} onDone={() => setRowsToPrint(undefined)} />}
    </>
  );
}

function describeCount(visible: number, total: number, selected: number, i18n: I18n): string {
  if (selected > 0) return i18n.t('list.chosen', { chosen: selected, count: visible });
  return visible === total ? i18n.t('map.instances', { count: total }) : i18n.t('list.found', { shown: visible, count: total });
}

interface BulkActionsProps {
  onAction: (action: InstanceAction) => void;
  /** Undefined if there is no other host to replicate to. */
  onReplicate: (() => void) | undefined;
  onRehearse: () => void;
  /** Why none of the selected instances can be rehearsed. */
  rehearseBlocker: Message | undefined;
}

function BulkActions({ onAction, onReplicate, onRehearse, rehearseBlocker }: BulkActionsProps) {
  const session = useSession();
  const restrictionOn = useRestrictions();
  const i18n = useI18n();
  return (
    <div className={styles.actions} role="toolbar" aria-label={i18n.t('action.menu')}>
      <Button icon="play" disabledReason={restrictionOn('start_instance')} onClick={() => onAction('start')}>
        {i18n.t('action.start')}
      </Button>
      <Button icon="power" disabledReason={restrictionOn('stop_instance')} onClick={() => onAction('stop')}>
        {i18n.t('action.stop')}
      </Button>
      <MenuButton
        label={i18n.t('list.more')}
        actions={session.supported<MenuAction>([
          { label: i18n.t('action.restart'), needs: INSTANCE_ACTION_FEATURES.restart, run: () => onAction('restart') },
          ...(onReplicate ? [{ label: i18n.t('replication.bulk.open'), disabledReason: restrictionOn('set_replication'), run: onReplicate }] : []),
          { label: i18n.t('rehearsal.open'), needs: 'backups', disabledReason: rehearseBlocker && i18n.format(rehearseBlocker), run: onRehearse },
          { label: i18n.t('action.reset'), needs: INSTANCE_ACTION_FEATURES.reset, run: () => onAction('reset'), isDanger: true, separated: true },
          { label: i18n.t('action.delete'), disabledReason: restrictionOn('delete_instance'), run: () => onAction('delete'), isDanger: true },
        ])}
      />
    </div>
  );
}
