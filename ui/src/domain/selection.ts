// Row selection for lists, with the mouse and keyboard conventions of a file manager.

/** The selected row ids, the anchor from which a range extends, and the row with keyboard focus. */
export interface RowSelection {
  readonly ids: ReadonlySet<string>;
  readonly anchor: string | undefined;
  readonly focused: string | undefined;
}

export const EMPTY_SELECTION: RowSelection = { ids: new Set(), anchor: undefined, focused: undefined };

/** Whether a row replaces the selection, toggles within it, or selects the range from the anchor. */
export type SelectionMode = 'alone' | 'toggle' | 'range';

/** Maps modifier keys to a selection mode. */
export function selectionModeFor(keys: { readonly shiftKey: boolean; readonly ctrlKey: boolean; readonly metaKey: boolean }): SelectionMode {
  if (keys.shiftKey) return 'range';
  return keys.ctrlKey || keys.metaKey ? 'toggle' : 'alone';
}

/** Returns the selection after a row is selected. `order` lists the visible rows from top to bottom. */
export function selectRow(selection: RowSelection, order: readonly string[], id: string, mode: SelectionMode): RowSelection {
  switch (mode) {
    case 'alone':
      return { ids: new Set([id]), anchor: id, focused: id };
    case 'toggle': {
      const ids = new Set(selection.ids);
      if (!ids.delete(id)) ids.add(id);
      return { ids, anchor: id, focused: id };
    }
    case 'range': {
      const from = selection.anchor === undefined ? -1 : order.indexOf(selection.anchor);
      const to = order.indexOf(id);
      if (from < 0 || to < 0) return selectRow(selection, order, id, 'alone');
      return { ids: new Set(order.slice(Math.min(from, to), Math.max(from, to) + 1)), anchor: selection.anchor, focused: id };
    }
  }
}

/** Selects every visible row. */
export function selectAllRows(selection: RowSelection, order: readonly string[]): RowSelection {
  return { ids: new Set(order), anchor: order[0], focused: selection.focused ?? order[0] };
}

/** Drops hidden rows from a selection, so that actions never affect rows that the user cannot see. */
export function pruneSelection(selection: RowSelection, order: readonly string[]): RowSelection {
  const visible = new Set(order);
  const ifVisible = (id: string | undefined) => (id !== undefined && visible.has(id) ? id : undefined);
  if (
    [...selection.ids].every((id) => visible.has(id)) &&
    ifVisible(selection.focused) === selection.focused &&
    ifVisible(selection.anchor) === selection.anchor
  )
    return selection;
  return { ids: new Set([...selection.ids].filter((id) => visible.has(id))), anchor: ifVisible(selection.anchor), focused: ifVisible(selection.focused) };
}

/** Returns the row index that a navigation key leads to, or undefined for any other key. */
export function rowIndexAfterKey(key: string, index: number, count: number, pageSize: number): number | undefined {
  const target = {
    ArrowDown: index + 1,
    ArrowUp: index - 1,
    PageDown: index + pageSize,
    PageUp: index - pageSize,
    Home: 0,
    End: count - 1,
  }[key];
  return target === undefined || count === 0 ? undefined : Math.min(count - 1, Math.max(0, target));
}
