// Row virtualization for long tables.

import { useCallback, useLayoutEffect, useRef, useState, type RefObject } from 'react';

/** Row and header heights in CSS pixels. Must match DataTable.module.css. */
export const ROW_HEIGHT_PX = 38;
const HEADER_HEIGHT_PX = 32;
/** Rows rendered above and below the viewport, so that scrolling shows no gap. */
const OVERSCAN_ROWS = 12;
/** Viewport height assumed until the list has been measured. */
const INITIAL_HEIGHT_PX = 720;

/** The rendered range of a long table. */
export interface VirtualRows {
  readonly scrollerRef: RefObject<HTMLDivElement | null>;
  /** The viewport's width in CSS pixels. Unlimited until it has been measured. */
  readonly width: number;
  /** The rendered rows are `start` (inclusive) to `end` (exclusive). */
  readonly start: number;
  readonly end: number;
  /** Number of rows that fit in the viewport. */
  readonly pageSize: number;
  readonly scrollToRow: (row: number) => void;
}

/** Tracks the scroll position to determine which of `count` rows need rendering. */
export function useVirtualRows(count: number): VirtualRows {
  const scrollerRef = useRef<HTMLDivElement>(null);
  const [topRow, setTopRow] = useState(0);
  const [height, setHeight] = useState(INITIAL_HEIGHT_PX);
  const [width, setWidth] = useState(Infinity);
  useLayoutEffect(() => {
    const element = scrollerRef.current;
    if (!element) return;
    // Round down to a multiple of the overscan, so that smaller scrolls do not re-render.
    const onScroll = () => setTopRow(Math.floor(element.scrollTop / ROW_HEIGHT_PX / OVERSCAN_ROWS) * OVERSCAN_ROWS);
    const measureWidth = () => {
      if (element.clientWidth > 0) setWidth(element.clientWidth);
    };
    // The width decides which columns are shown, so it is needed before the first paint.
    measureWidth();
    const observer = new ResizeObserver(() => {
      measureWidth();
      if (element.clientHeight > 0) setHeight(element.clientHeight);
    });
    observer.observe(element);
    element.addEventListener('scroll', onScroll, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener('scroll', onScroll);
    };
  }, []);
  const pageSize = Math.max(1, Math.floor((height - HEADER_HEIGHT_PX) / ROW_HEIGHT_PX));
  const scrollToRow = useCallback((row: number) => {
    const element = scrollerRef.current;
    if (!element) return;
    const viewportHeight = element.clientHeight - HEADER_HEIGHT_PX;
    const rowTop = row * ROW_HEIGHT_PX;
    if (rowTop < element.scrollTop) element.scrollTop = rowTop;
    else if (rowTop + ROW_HEIGHT_PX > element.scrollTop + viewportHeight) element.scrollTop = rowTop + ROW_HEIGHT_PX - viewportHeight;
  }, []);
  const start = Math.min(Math.max(0, topRow - OVERSCAN_ROWS), Math.max(0, count - 1));
  return { scrollerRef, width, start, end: Math.min(count, topRow + pageSize + 2 * OVERSCAN_ROWS), pageSize, scrollToRow };
}
