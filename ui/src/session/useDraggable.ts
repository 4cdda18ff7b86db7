// Pointer and keyboard drag handling for cards that are dropped on the map.

import { useEffect, useRef, type KeyboardEvent, type PointerEvent } from 'react';

import type { DropTarget } from '../domain/placement';
import { useI18n } from '../i18n/useI18n';
import { useSession } from '.';
import { IDLE_DRAG, type LiftedItem, AUTO_PLACE_TARGET } from './dragStore';

/** Distance the pointer must travel before a press counts as a drag instead of a click, in CSS pixels. */
export const DRAG_THRESHOLD_PX = 4;

interface PointerPress {
  readonly pointerId: number;
  readonly x: number;
  readonly y: number;
  isDragging: boolean;
}

/** Event handlers that make an element draggable by pointer and by keyboard. */
export interface DragHandlers {
  readonly onPointerDown: (event: PointerEvent<HTMLElement>) => void;
  readonly onPointerMove: (event: PointerEvent<HTMLElement>) => void;
  readonly onPointerUp: (event: PointerEvent<HTMLElement>) => void;
  readonly onPointerCancel: () => void;
  readonly onLostPointerCapture: () => void;
  readonly onKeyDown: (event: KeyboardEvent<HTMLElement>) => void;
  readonly onBlur: () => void;
}

/**
 * Calls `startDrag` when a press passes the drag threshold, or on Enter or Space, after which the arrow keys select
 * the target. A press that never becomes a drag calls `onPress`.
 */
export function useDraggable(
  matchesDrag: (lifted: LiftedItem) => boolean,
  startDrag: (inputMethod: LiftedItem['by']) => void,
  onPress: (element: HTMLElement) => void,
): DragHandlers {
  const session = useSession();
  const i18n = useI18n();
  const pressRef = useRef<PointerPress | undefined>(undefined);

  const cancel = () => {
    const { lifted } = session.drag.getState();
    if (!lifted || !matchesDrag(lifted)) return;
    session.dragController.cancel();
    session.view.getState().announce(i18n.t('drag.cancelled'));
  };
  const abortPress = () => {
    if (pressRef.current?.isDragging) cancel();
    pressRef.current = undefined;
  };
  const drop = async () => {
    const result = await session.dragController.drop();
    if (result.kind === 'cancelled') session.view.getState().announce(i18n.t('drag.cancelled'));
  };

  // A pointer drag does not change the focus, so listen for Escape on the document.
  const onEscapeRef = useRef(abortPress);
  useEffect(() => {
    onEscapeRef.current = abortPress;
  });
  useEffect(() => {
    const onDocumentKeyDown = (event: globalThis.KeyboardEvent) => {
      if (event.key === 'Escape' && pressRef.current?.isDragging) {
        event.preventDefault();
        onEscapeRef.current();
      }
    };
    document.addEventListener('keydown', onDocumentKeyDown, true);
    return () => document.removeEventListener('keydown', onDocumentKeyDown, true);
  }, []);

  const onKeyDown = (event: KeyboardEvent<HTMLElement>) => {
    const { lifted } = session.drag.getState();
    if (lifted === undefined) {
      if (event.key !== 'Enter' && event.key !== ' ') return;
      event.preventDefault();
      startDrag('keyboard');
      return;
    }
    if (lifted.by !== 'keyboard') return;
    if (event.key === 'Escape') cancel();
    else if (event.key === 'Enter' || event.key === ' ') void drop();
    else {
      const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key];
      if (step === undefined) return;
      session.dragController.setTarget(nextDropTarget(session.drag.getState().target, session.pool.getState().pool.order, step));
    }
    event.preventDefault();
    event.stopPropagation();
  };

  return {
    onPointerDown: (event) => {
      if (event.button !== 0 || session.drag.getState().lifted) return;
      pressRef.current = { pointerId: event.pointerId, x: event.clientX, y: event.clientY, isDragging: false };
      event.currentTarget.setPointerCapture(event.pointerId);
    },
    onPointerMove: (event) => {
      const press = pressRef.current;
      if (press?.pointerId !== event.pointerId) return;
      if (!press.isDragging) {
        if (Math.hypot(event.clientX - press.x, event.clientY - press.y) < DRAG_THRESHOLD_PX) return;
        press.isDragging = true;
        startDrag('pointer');
      }
      session.pointer.setPosition(event.clientX, event.clientY);
    },
    onPointerUp: (event) => {
      const press = pressRef.current;
      pressRef.current = undefined;
      if (press?.pointerId !== event.pointerId) return;
      if (!press.isDragging) {
        onPress(event.currentTarget);
        return;
      }
      session.pointer.setPosition(event.clientX, event.clientY);
      void drop();
    },
    onPointerCancel: abortPress,
    // Also fires after `pointerup`, when the press has already been cleared.
    onLostPointerCapture: abortPress,
    onKeyDown,
    onBlur: () => {
      if (session.drag.getState().lifted?.by === 'keyboard') {
        session.drag.setState(IDLE_DRAG);
      }
    },
  };
}

/** Returns the next target for the arrow keys, cycling through automatic placement and then the hosts in pool order. */
function nextDropTarget(target: DropTarget, hostIds: readonly string[], step: number): DropTarget {
  const targets: readonly DropTarget[] = [AUTO_PLACE_TARGET, ...hostIds.map((id) => ({ kind: 'machine', id }) as const)];
  const index = targets.findIndex(
    (candidate) => candidate.kind === target.kind && (candidate.kind !== 'machine' || target.kind !== 'machine' || candidate.id === target.id),
  );
  return targets[(Math.max(0, index) + step + targets.length) % targets.length] ?? AUTO_PLACE_TARGET;
}
