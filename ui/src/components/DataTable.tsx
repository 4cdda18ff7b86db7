// The table used by every page: sortable, virtualized, and optionally with multi-selection.

import { memo, useId, useMemo, useState, type KeyboardEvent, type MouseEvent, type ReactNode } from 'react';

import { rowIndexAfterKey, selectAllRows, selectionModeFor, selectRow, type RowSelection } from '../domain/selection';
import { fitColumns, minWidthOf, nextSortOrder, sortRows, type SizedColumn, type SortableColumn, type SortOrder } from '../domain/table';
import { useI18n } from '../i18n/useI18n';
import { Icon } from '../primitives/Icon';
import styles from './DataTable.module.css';
import { ROW_HEIGHT_PX, useVirtualRows } from './useVirtualRows';

/** A table column. The first column names the row. */
export interface Column<Row> extends SortableColumn<Row>, SizedColumn {
  readonly label: string;
  readonly cell: (row: Row) => ReactNode;
  readonly align?: 'end';
  /** Keeps the label for screen readers only, as for a column of buttons. */
  readonly hideLabel?: boolean;
}

/** Multi-selection, with the mouse and keyboard conventions of a file manager. */
export interface TableSelection<Row> {
  readonly value: RowSelection;
  readonly onChange: (selection: RowSelection) => void;
  /** Names a row's checkbox. */
  readonly rowName: (row: Row) => string;
  /** Called for keys that the table does not handle. */
  readonly onKeyDown?: (event: KeyboardEvent) => void;
}

interface DataTableProps<Row> {
  label: string;
  rows: readonly Row[];
  rowId: (row: Row) => string;
  columns: readonly Column<Row>[];
  /** Shown instead of rows when there are none. */
  empty: ReactNode;
  /** Without it, rows keep their order until a header is clicked. */
  initialSort?: SortOrder;
  onSort?: (order: SortOrder) => void;
  selection?: TableSelection<Row>;
  /** Called for a click on a row outside its controls. Without `selection`, keyboard users also need a control in the row. */
  onOpen?: (row: Row) => void;
  /** Highlights the row whose details are shown elsewhere. */
  currentId?: string | undefined;
}

const CHECKBOX_COLUMN_PX = 38;

/**
 * With `selection`, the table is an ARIA grid: focus stays on it and `aria-activedescendant` names the active row, so
 * rows can mount and unmount without losing focus.
 */
export function DataTable<Row>({ label, rows: unsorted, rowId, columns, empty, initialSort, onSort, selection, onOpen, currentId }: DataTableProps<Row>) {
  const i18n = useI18n();
  const idPrefix = useId();
  const [order, setOrder] = useState(initialSort);
  const rows = useMemo(() => sortRows(unsorted, columns, order, i18n.locale), [unsorted, columns, order, i18n.locale]);
  const { scrollerRef, width, start, end, pageSize, scrollToRow } = useVirtualRows(rows.length);
  const checkboxWidth = selection ? CHECKBOX_COLUMN_PX : 0;
  const shownColumns = useMemo(() => fitColumns(columns, width - checkboxWidth), [columns, width, checkboxWidth]);

  const sortBy = (column: Column<Row>) => {
    const next = nextSortOrder(order, column);
    setOrder(next);
    onSort?.(next);
  };

  const onClick = (event: MouseEvent) => {
    const target = event.target as Element;
    const row = rows[Number(target.closest<HTMLElement>('tbody tr')?.dataset['index'])];
    if (row === undefined) return;
    // A click anywhere in the checkbox cell toggles the row, so that a near miss does not open it.
    const mode = target.closest('[data-checkbox]') && !event.shiftKey ? 'toggle' : selectionModeFor(event);
    if (selection && mode !== 'alone') selection.onChange(selectRow(selection.value, rows.map(rowId), rowId(row), mode));
    else if (!target.closest('a, button, input, select')) onOpen?.(row);
  };

  const onKeyDown = (event: KeyboardEvent) => {
    if (!selection || event.altKey || (event.target as Element).closest('a, button')) return;
    const { value, onChange } = selection;
    const ids = rows.map(rowId);
    const ctrl = event.ctrlKey || event.metaKey;
    const activeIndex = value.focused === undefined ? -1 : ids.indexOf(value.focused);
    const activeRow = rows[activeIndex];
    const nextIndex = ctrl ? undefined : rowIndexAfterKey(event.key, activeIndex, rows.length, pageSize);
    const nextId = nextIndex === undefined ? undefined : ids[nextIndex];
    if (nextIndex !== undefined && nextId !== undefined) {
      onChange(selectRow(value, ids, nextId, event.shiftKey ? 'range' : 'alone'));
      scrollToRow(nextIndex);
    } else if (event.key === 'Enter' && activeRow !== undefined) onOpen?.(activeRow);
    else if (event.key === ' ' && activeRow !== undefined) onChange(selectRow(value, ids, rowId(activeRow), 'toggle'));
    else if (ctrl && event.key.toLowerCase() === 'a') onChange(selectAllRows(value, ids));
    else if (event.key === 'Escape' && value.ids.size > 0) onChange({ ...value, ids: new Set() });
    else {
      selection.onKeyDown?.(event);
      return;
    }
    event.preventDefault();
  };

  const isAllSelected = rows.length > 0 && selection?.value.ids.size === rows.length;
  const activeId = selection?.value.focused;
  return (
    <div ref={scrollerRef} className={styles.scroller}>
      {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-element-interactions */}
      <table
        className={styles.table}
        style={{ minWidth: checkboxWidth + minWidthOf(shownColumns) }}
        aria-label={label}
        aria-rowcount={rows.length + 1}
        // Keyboard users need a focus stop to scroll the table, even if it contains no control.
        // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
        tabIndex={0}
        {...(selection && { role: 'grid', 'aria-multiselectable': true, 'aria-activedescendant': activeId && `${idPrefix}-${activeId}` })}
        data-openable={onOpen !== undefined}
        onKeyDown={onKeyDown}
        onClick={onClick}
      >
        <thead>
          <tr aria-rowindex={1}>
            {selection && (
              <th data-checkbox style={{ width: CHECKBOX_COLUMN_PX }}>
                <input
                  type="checkbox"
                  tabIndex={-1}
                  aria-label={i18n.t('table.select_all')}
                  checked={isAllSelected}
                  onChange={() => selection.onChange(isAllSelected ? { ...selection.value, ids: new Set() } : selectAllRows(selection.value, rows.map(rowId)))}
                />
              </th>
            )}
            {shownColumns.map((column) => (
              <HeaderCell key={column.id} column={column} order={order} onSort={() => sortBy(column)} />
            ))}
          </tr>
        </thead>
        <tbody>
          <Spacer rows={start} />
          {rows.slice(start, end).map((row, offset) => {
            const id = rowId(row);
            return (
              <TableRow
                key={id}
                elementId={`${idPrefix}-${id}`}
                row={row}
                index={start + offset}
                columns={shownColumns}
                checkboxLabel={selection?.rowName(row)}
                isSelected={selection?.value.ids.has(id)}
                isActive={activeId === id}
                isCurrent={currentId === id}
              />
            );
          })}
          <Spacer rows={rows.length - end} />
        </tbody>
      </table>
      {rows.length === 0 && <div className={styles.empty}>{empty}</div>}
    </div>
  );
}

function HeaderCell<Row>({ column, order, onSort }: { column: Column<Row>; order: SortOrder | undefined; onSort: () => void }) {
  const direction = order?.column !== column.id ? undefined : order.descending ? 'descending' : 'ascending';
  return (
    <th scope="col" style={{ width: column.width }} data-align={column.align} aria-sort={direction}>
      {column.sortKey ? (
        <button type="button" onClick={onSort}>
          {column.label}
          {direction && <Icon name={direction === 'descending' ? 'down' : 'up'} size={12} />}
        </button>
      ) : (
        <span className={column.hideLabel ? 'visually-hidden' : undefined}>{column.label}</span>
      )}
    </th>
  );
}

/** Takes up the height of the rows that are not rendered. */
function Spacer({ rows }: { rows: number }) {
  return rows <= 0 ? null : <tr aria-hidden="true" style={{ height: rows * ROW_HEIGHT_PX }} />;
}

interface TableRowProps<Row> {
  elementId: string;
  row: Row;
  index: number;
  columns: readonly Column<Row>[];
  checkboxLabel: string | undefined;
  isSelected: boolean | undefined;
  isActive: boolean;
  isCurrent: boolean;
}

function UnmemoizedRow<Row>({ elementId, row, index, columns, checkboxLabel, isSelected, isActive, isCurrent }: TableRowProps<Row>) {
  return (
    <tr id={elementId} data-index={index} aria-rowindex={index + 2} aria-selected={isSelected} aria-current={isCurrent || undefined} data-active={isActive}>
      {checkboxLabel !== undefined && (
        <td data-checkbox>
          <input type="checkbox" tabIndex={-1} aria-label={checkboxLabel} checked={isSelected} readOnly />
        </td>
      )}
      {columns.map(({ id, cell, align }, position) =>
        position === 0 ? (
          <th key={id} scope="row">
            {cell(row)}
          </th>
        ) : (
          <td key={id} data-align={align}>
            {cell(row)}
          </td>
        ),
      )}
    </tr>
  );
}

/** Memoized, because scrolling renders dozens of rows per frame and most are unchanged. */
const TableRow = memo(UnmemoizedRow) as typeof UnmemoizedRow;
