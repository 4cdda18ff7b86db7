// Sorting and filtering of table rows.

/** The part of a table column that determines its order. */
export interface SortableColumn<Row> {
  readonly id: string;
  /** Makes the column sortable. Numbers in text sort naturally: `web-2` precedes `web-10`. */
  readonly sortKey?: (row: Row) => string | number;
  /** Sorts the largest value first on the first click, as suits load and size. */
  readonly descendingFirst?: boolean;
}

export interface SortOrder {
  readonly column: string;
  readonly descending: boolean;
}

/** Returns the order after a click on a column's header. A second click reverses it. */
export function nextSortOrder<Row>(current: SortOrder | undefined, clicked: SortableColumn<Row>): SortOrder {
  return { column: clicked.id, descending: current?.column === clicked.id ? !current.descending : (clicked.descendingFirst ?? false) };
}

/** Sorts rows. Ties are ordered by the first column, and then keep their order. */
export function sortRows<Row>(rows: readonly Row[], columns: readonly SortableColumn<Row>[], order: SortOrder | undefined, locale: string): readonly Row[] {
  const sortKey = columns.find(({ id }) => id === order?.column)?.sortKey;
  if (!order || !sortKey) return rows;
  const collator = new Intl.Collator(locale, { numeric: true });
  const compare = (a: string | number, b: string | number) => (typeof a === 'number' && typeof b === 'number' ? a - b : collator.compare(String(a), String(b)));
  const direction = order.descending ? -1 : 1;
  return rows
    .map((row) => ({ row, key: sortKey(row), tieBreaker: columns[0]?.sortKey?.(row) ?? 0 }))
    .sort((a, b) => direction * compare(a.key, b.key) || compare(a.tieBreaker, b.tieBreaker))
    .map(({ row }) => row);
}

/** Keeps the rows whose text contains every word of the query, in any case. */
export function filterRows<Row>(rows: readonly Row[], query: string, textOf: (row: Row) => string): readonly Row[] {
  const words = query.toLocaleLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = textOf(row).toLocaleLowerCase();
    return words.every((word) => text.includes(word));
  });
}

/** The part of a table column that determines whether it fits. */
export interface SizedColumn {
  /** In CSS pixels. Columns without a width share the remaining space. */
  readonly width?: number;
  /** Left out if the table would have to scroll sideways, beginning with the last such column. */
  readonly optional?: boolean;
}

const FLEXIBLE_COLUMN_MIN_PX = 130;

export function minWidthOf(columns: readonly SizedColumn[]): number {
  return columns.reduce((sum, { width }) => sum + (width ?? FLEXIBLE_COLUMN_MIN_PX), 0);
}

/** Returns the columns to show in this width. */
export function fitColumns<Column extends SizedColumn>(columns: readonly Column[], width: number): readonly Column[] {
  const lastOptional = columns.findLast(({ optional }) => optional);
  if (!lastOptional || minWidthOf(columns) <= width) return columns;

  return fitColumns(
    columns.filter((column) => column !== lastOptional),
    width,
  );
}
