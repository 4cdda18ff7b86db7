import type { PointerEvent as ReactPointerEvent } from 'react';

import type { Instance } from '../../api/generated/contract';
import { formatNameWithNote } from '../../domain/displayNames';
import { sealedReason } from '../../domain/rehearsal';
import type { Session } from '../../session';

/** Distance the pointer must travel before a press counts as a drag instead of a click, in CSS pixels. */
const DRAG_THRESHOLD_PX = 6;

/**
 * Tracks a press on an instance block and starts dragging the instance once the pointer passes the threshold. Ignores
 * touch input, which scrolls the map; touch users can migrate from the instance's page.
 */
export function trackInstanceDrag(session: Session, hostId: string, instance: Instance, press: ReactPointerEvent): void {
  if (press.button !== 0 || press.pointerType === 'touch' || session.drag.getState().lifted) return;
  const { clientX, clientY, pointerId } = press;
  const listeners = new AbortController();
  const { signal } = listeners;
  let isDragging = false;

  const trackPointer = (event: PointerEvent) => {
    if (event.pointerId !== pointerId) return;
    if (!isDragging) {
      if (Math.hypot(event.clientX - clientX, event.clientY - clientY) < DRAG_THRESHOLD_PX) return;

      const sealed = sealedReason(instance);
      if (sealed) {
        listeners.abort();
        ignoreClickAfterRelease();
        session.toasts.getState().show({ kind: 'refused', title: { key: 'rehearsal.stays', values: { name: instance.spec.name } }, reasons: [sealed] });
        return;
      }

      isDragging = true;
      const { spec } = instance;
      const template = { id: 'instance', title: formatNameWithNote(spec), name_prefix: spec.name, spec, catalogue: null };
      session.dragController.lift(template, 'pointer', { instance: instance.id, from: hostId });
    }
    session.pointer.setPosition(event.clientX, event.clientY);
  };
  const onPointerUp = (event: PointerEvent) => {
    if (event.pointerId !== pointerId) return;
    listeners.abort();
    if (!isDragging) return;
    ignoreClickAfterRelease();
    void session.dragController.drop();
  };
  const cancel = () => {
    listeners.abort();
    if (!isDragging) return;
    ignoreClickAfterRelease();
    session.dragController.cancel();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== 'Escape' || !isDragging) return;
    event.preventDefault();
    cancel();
  };
  document.addEventListener('pointermove', trackPointer, { signal });
  document.addEventListener('pointerup', onPointerUp, { signal });
  document.addEventListener('pointercancel', cancel, { signal });
  document.addEventListener('keydown', onKeyDown, { signal, capture: true });
}

/** A drag that ends on the block where it began also fires a click, which would leave the map for the instance's page. */
function ignoreClickAfterRelease(): void {
  const listeners = new AbortController();
  const options = { signal: listeners.signal, capture: true };
  const onClick = (event: MouseEvent) => {
    listeners.abort();
    // `detail` is 0 for a click that does not come from a pointer.
    if (event.detail > 0) event.stopPropagation();
  };
  document.addEventListener('click', onClick, options);
  document.addEventListener('pointerdown', () => listeners.abort(), options);
}
