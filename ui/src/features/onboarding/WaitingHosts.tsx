import { useRef, useState, useSyncExternalStore, type PointerEvent } from 'react';
import { createPortal } from 'react-dom';

import type { WaitingHost } from '../../api/generated/contract';
import { chooseOnboardingHost } from '../../domain/waitingHosts';
import { useI18n } from '../../i18n/useI18n';
import { Icon } from '../../primitives/Icon';
import { useSession } from '../../session';
import { DRAG_THRESHOLD_PX } from '../../session/useDraggable';
import { useQuery } from '../../session/useQuery';
import styles from './Onboarding.module.css';
import { describePc } from './PcFacts';

const SEARCH_INTERVAL_MS = 4000;

function subscribeToVisibility(onChange: () => void): () => void {
  document.addEventListener('visibilitychange', onChange);
  return () => document.removeEventListener('visibilitychange', onChange);
}

/** The PCs that have booted from the USB stick, beside the map. Renders nothing without any. */
export function WaitingHosts() {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool(({ pool }) => chooseOnboardingHost(pool)?.id);

  // The pool searches the LAN only while someone is looking.
  const isVisible = useSyncExternalStore(subscribeToVisibility, () => !document.hidden);
  const { data: waiting = [] } = useQuery('list_waiting_hosts', host !== undefined && isVisible ? { host } : undefined, SEARCH_INTERVAL_MS);
  if (waiting.length === 0) return null;

  return (
    <section className={styles.shore} aria-label={i18n.t('onboard.waiting')}>
      <header>
        <h3>{i18n.t('onboard.waiting')}</h3>
        <small>{i18n.t('onboard.waiting.hint')}</small>
      </header>
      <ul>
        {waiting.map((pc) => (
          <li key={pc.id}>
            <WaitingCard pc={pc} onChosen={() => session.view.getState().openDialog({ kind: 'onboard_host', pc })} />
          </li>
        ))}
      </ul>
    </section>
  );
}

/** A drop on the map and a click do the same, so the card needs no drag by keyboard. */
function WaitingCard({ pc, onChosen }: { pc: WaitingHost; onChosen: () => void }) {
  const i18n = useI18n();
  const pressRef = useRef<{ x: number; y: number; hasMoved: boolean }>(undefined);
  const [position, setPosition] = useState<{ left: number; top: number }>();

  const move = ({ clientX, clientY, currentTarget, pointerId }: PointerEvent) => {
    const press = pressRef.current;
    if (!press || !currentTarget.hasPointerCapture(pointerId)) return;
    press.hasMoved ||= Math.hypot(clientX - press.x, clientY - press.y) >= DRAG_THRESHOLD_PX;
    if (press.hasMoved) setPosition({ left: clientX, top: clientY });
  };
  const drop = ({ clientX, clientY }: PointerEvent) => {
    if (position && document.elementFromPoint(clientX, clientY)?.closest('[data-pool-map]')) onChosen();
  };

  const [problem] = pc.problems;
  const content = (
    <>
      <Icon name="machine" />
      <b>{pc.name}</b>
      <span>{pc.stage === 'ready' ? describePc(pc, i18n) : i18n.t(`onboard.stage.${pc.stage}`)}</span>
      {problem && <em>{i18n.t(`onboard.problem.${problem}.short`)}</em>}
    </>
  );
  return (
    <>
      <button
        type="button"
        className={styles.pc}
        data-lifted={position !== undefined}
        onPointerDown={(event) => {
          if (event.button !== 0) return;
          pressRef.current = { x: event.clientX, y: event.clientY, hasMoved: false };
          event.currentTarget.setPointerCapture(event.pointerId);
        }}
        onPointerMove={move}
        onPointerUp={drop}
        onLostPointerCapture={() => setPosition(undefined)}
        // A drag ends with a click too. One from the keyboard has no count.
        onClick={({ detail }) => (detail === 0 || !pressRef.current?.hasMoved) && onChosen()}
      >
        {content}
      </button>
      {position &&
        createPortal(
          <div className={`${styles.pc} ${styles.ghost}`} style={position} aria-hidden>
            {content}
          </div>,
          document.body,
        )}
    </>
  );
}
