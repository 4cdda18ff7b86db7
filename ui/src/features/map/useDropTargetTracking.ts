import { useEffect, type RefObject } from 'react';

import type { DropTarget } from '../../domain/placement';
import { useSession } from '../../session';
import { OUTSIDE_TARGET, AUTO_PLACE_TARGET } from '../../session/dragStore';

/** Depth of the auto-scroll zones at the map's top and bottom, and the scroll distance per frame at the very edge. */
const AUTO_SCROLL_ZONE_PX = 56;
const MAX_SCROLL_PX_PER_FRAME = 14;

/** Updates the drop target during a drag across the map, and scrolls the map when the pointer nears an edge. */
export function useDropTargetTracking(mapRef: RefObject<HTMLElement | null>): void {
  const { pointer, dragController, drag, pool } = useSession();
  useEffect(() => {
    const element = mapRef.current;
    if (!element) return;
    let layout: MapLayout | undefined;
    let position = { x: 0, y: 0 };
    let frame = 0;
    // A drag from the dock enters through the bottom edge, which must not scroll the map away from under it.
    let hasCrossedEdge = false;
    // Cached from scroll events, because reading `scrollTop` during a drag forces a layout.
    let scrollTop = 0;

    const invalidateLayout = () => {
      layout = undefined;
    };
    const onScroll = () => {
      scrollTop = scrollOffsetOf(element);
    };
    onScroll();
    element.addEventListener('scroll', onScroll, { passive: true });
    const updateTarget = () => {
      layout ??= measureLayout(element);
      dragController.setTarget(findDropTarget(layout, scrollTop, position.x, position.y));
      return layout;
    };
    const autoScroll = () => {
      frame = 0;
      if (drag.getState().lifted?.by !== 'pointer') return;
      const { box } = updateTarget();
      const speed = autoScrollSpeed(box, position.x, position.y);
      hasCrossedEdge ||= speed === 0 && contains(box, position.x, position.y);
      if (speed === 0 || !hasCrossedEdge) return;
      element.scrollBy(0, speed);
      frame = requestAnimationFrame(autoScroll);
    };
    const unsubscribePointer = pointer.subscribe((x, y) => {
      position = { x, y };
      updateTarget();
      if (frame === 0) frame = requestAnimationFrame(autoScroll);
    });
    const unsubscribeDrag = drag.subscribe((state, previous) => {
      if (state.lifted === previous.lifted) return;
      hasCrossedEdge = false;
      invalidateLayout();
    });
    const unsubscribePool = pool.subscribe((state, previous) => {
      if (state.pool.order !== previous.pool.order) invalidateLayout();
    });
    const observer = new ResizeObserver(invalidateLayout);
    observer.observe(element);
    for (const child of element.children) observer.observe(child);
    // In a short window the page scrolls too, which moves the map.
    const page = element.closest('main');
    page?.addEventListener('scroll', invalidateLayout, { passive: true });
    return () => {
      unsubscribePointer();
      unsubscribeDrag();
      unsubscribePool();
      observer.disconnect();
      element.removeEventListener('scroll', onScroll);
      page?.removeEventListener('scroll', invalidateLayout);
      cancelAnimationFrame(frame);
    };
  }, [mapRef, pointer, dragController, drag, pool]);
}

/**
 * Element positions, measured once per drag. In a large pool, measuring on every pointer event costs a fifth of a
 * frame.
 */
interface MapLayout {
  /** Bounds of the map in the viewport. */
  readonly box: DOMRect;
  /** Bounds of each host, as if the map were scrolled to the top. */
  readonly hosts: readonly { readonly id: string; readonly box: DOMRect }[];
}

/** How far the map is scrolled, in the viewport's pixels. Projector mode magnifies the map's own. */
function scrollOffsetOf(map: HTMLElement): number {
  // Older browsers lack this property, and report bounds in the element's own pixels.
  return map.scrollTop * (map.currentCSSZoom || 1);
}

function measureLayout(map: HTMLElement): MapLayout {
  const hosts = [...map.querySelectorAll<HTMLElement>('[data-machine-id]')].map((tank) => {
    const { x, y, width, height } = tank.getBoundingClientRect();
    return {
      id: tank.dataset['machineId'] ?? '',
      box: new DOMRect(x, y + scrollOffsetOf(map), width, height),
    };
  });
  return { box: map.getBoundingClientRect(), hosts };
}

function findDropTarget({ box, hosts }: MapLayout, scrollTop: number, x: number, y: number): DropTarget {
  if (!contains(box, x, y)) return OUTSIDE_TARGET;
  const hovered = hosts.find((host) => contains(host.box, x, y + scrollTop));
  return hovered ? { kind: 'machine', id: hovered.id } : AUTO_PLACE_TARGET;
}

function contains(box: DOMRect, x: number, y: number): boolean {
  return x >= box.left && x < box.right && y >= box.top && y < box.bottom;
}

function autoScrollSpeed(box: DOMRect, x: number, y: number): number {
  if (x < box.left || x > box.right) return 0;
  const topDepth = box.top + AUTO_SCROLL_ZONE_PX - y;
  const bottomDepth = y - (box.bottom - AUTO_SCROLL_ZONE_PX);
  const depth = Math.min(1, Math.max(topDepth, bottomDepth) / AUTO_SCROLL_ZONE_PX);
  return depth <= 0 ? 0 : Math.ceil(depth * MAX_SCROLL_PX_PER_FRAME) * (topDepth > bottomDepth ? -1 : 1);
}
