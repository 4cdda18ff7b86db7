import { expect, it } from 'vitest';

import { fitColumns, nextSortOrder, sortRows, type SortableColumn } from './table';

type Row = readonly [name: string, size: number];
const NAME: SortableColumn<Row> = { id: 'name', sortKey: ([name]) => name };
const SIZE: SortableColumn<Row> = { id: 'size', sortKey: ([, size]) => size, descendingFirst: true };
const ROWS: readonly Row[] = [
  ['web-10', 0.5],
  ['web-2', 0.5],
  ['db', 0.25],
];
const sortedNames = (column: string, descending: boolean) => sortRows(ROWS, [NAME, SIZE], { column, descending }, 'en').map(([name]) => name);

it('sorts numbers in text naturally', () => {
  expect(sortedNames('name', false)).toEqual(['db', 'web-2', 'web-10']);
});

it('orders ties by the first column, in either direction', () => {
  expect(sortedNames('size', false)).toEqual(['db', 'web-2', 'web-10']);
  expect(sortedNames('size', true)).toEqual(['web-2', 'web-10', 'db']);
});

it('keeps the order if the sorted column has disappeared', () => {
  expect(sortedNames('group', false)).toEqual(['web-10', 'web-2', 'db']);
});

it('starts a size column descending and reverses it on a second click', () => {
  const first = nextSortOrder({ column: 'name', descending: false }, SIZE);
  expect(first).toEqual({ column: 'size', descending: true });
  expect(nextSortOrder(first, SIZE)).toEqual({ column: 'size', descending: false });
  expect(nextSortOrder(first, NAME)).toEqual({ column: 'name', descending: false });
});

it.each([
  [430, ['name', 'ip', 'disk', 'backup']],
  [429, ['name', 'ip', 'backup']],
  [100, ['name', 'backup']],
])('leaves out optional columns, from the last, until the others fit %d px', (width, shown) => {
  const columns = [{ id: 'name' }, { id: 'ip', width: 100, optional: true }, { id: 'disk', width: 100, optional: true }, { id: 'backup', width: 100 }];
  expect(fitColumns(columns, width).map(({ id }) => id)).toEqual(shown);
});
