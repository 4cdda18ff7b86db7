import { expect, it } from 'vitest';

import { nextSortOrder, sortRows, type SortableColumn } from './table';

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
