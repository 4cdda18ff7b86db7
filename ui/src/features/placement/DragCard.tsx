import { useEffect, useRef } from 'react';

import { templateDisplayTitle } from '../../domain/displayNames';
import { describeStackSize, stackTitle } from '../../domain/stacks';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { TemplateTile } from '../../primitives/TemplateTile';
import { useSession } from '../../session';
import type { LiftedItem } from '../../session/dragStore';
import styles from './DragCard.module.css';

/** The floating card that represents the dragged template, stack or instance. */
export function DragCard() {
  const session = useSession();
  const lifted = session.drag((state) => state.lifted);
  return lifted && <FloatingCard key={lifted.by} lifted={lifted} />;
}

/** Offset of the pointer from the card's top-left corner. The card stays above it, clear of the captions below the tanks. */
const POINTER_OFFSET = { x: 106, y: 64 } as const;

function FloatingCard({ lifted }: { lifted: LiftedItem }) {
  const session = useSession();
  const i18n = useI18n();
  const cardRef = useRef<HTMLDivElement>(null);
  const { id, title, facts } = getCardContent(lifted, i18n);

  useEffect(() => {
    const setPosition = (x: number, y: number) => {
      // Set the transform directly, so that pointer events cause no re-render.
      if (cardRef.current) cardRef.current.style.transform = `translate3d(${String(x)}px, ${String(y)}px, 0) rotate(-2deg)`;
    };
    if (lifted.by === 'pointer') return session.pointer.subscribe((x, y) => setPosition(x - POINTER_OFFSET.x, y - POINTER_OFFSET.y));
    const positionAtTarget = () => {
      const position = keyboardDragPosition(session.drag.getState().target);
      if (position) setPosition(position.x, position.y);
    };
    positionAtTarget();
    return session.drag.subscribe((state, previous) => {
      if (state.target !== previous.target) positionAtTarget();
    });
  }, [lifted, session]);

  return (
    <div ref={cardRef} className={styles.card} data-by={lifted.by} aria-hidden="true">
      <TemplateTile id={id} title={title} isStack={lifted.kind === 'stack'} />
      <span>
        <b>{title}</b>
        <small>{facts}</small>
      </span>
    </div>
  );
}

function getCardContent(lifted: LiftedItem, i18n: I18n): { id: string; title: string; facts: string } {
  if (lifted.kind === 'stack') return { id: lifted.template.name, title: stackTitle(lifted.template), facts: i18n.format(describeStackSize(lifted.template)) };
  const { vcpus, memory_mib: memory } = lifted.request.spec;
  return { id: lifted.template.id, title: templateDisplayTitle(lifted.template, i18n), facts: i18n.t('templates.spec', { vcpus, memory }) };
}

/**
 * Position of the card in a keyboard drag: beside the targeted host, which is scrolled into view, or above the
 * middle of the map for automatic placement.
 */
function keyboardDragPosition(target: { kind: string; id?: string }): { x: number; y: number } | undefined {
  const selector = target.id === undefined ? '[data-pool-map]' : `[data-machine-id="${CSS.escape(target.id)}"]`;
  const element = document.querySelector(selector);
  if (!element) return undefined;
  if (target.id !== undefined) element.scrollIntoView({ block: 'nearest' });
  const box = element.getBoundingClientRect();
  return target.id === undefined
    ? { x: box.left + box.width / 2 - 110, y: box.top - 52 }
    : { x: box.left + Math.min(box.width * 0.4, 90), y: Math.max(box.top - 34, 60) };
}
