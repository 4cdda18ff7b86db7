// The controls of the simulated clock.

import { useEffect, useRef, useState } from 'react';

import { formatDuration } from '../../domain/format';
import { DAY_S, dayOf } from '../../domain/simulatedTime';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { usePractice } from '../../session/usePractice';
import { formatMoment } from './figures';
import styles from './PracticeBar.module.css';

const SPEEDS = [1, 10, 60, 600, 3600];
const SKIPS_S = [10, 60, 600, 3600, DAY_S];
const SCRUB_STEP_S = 60;

export function TimeControls() {
  const i18n = useI18n();
  const practice = usePractice();
  const isRunning = practice.store((state) => state.isRunning);
  const speed = practice.store((state) => state.speed);
  const lockedReason = practice.store(({ restrictions }) => restrictions.lockedReason);
  const isAtEnd = practice.store(({ snapshot, restrictions }) => snapshot.now_s >= (restrictions.untilS ?? Infinity));
  const canUndo = practice.store(({ actions }) => actions.length > 0);
  const blocker = lockedReason ?? (isAtEnd ? i18n.t('practice.time.ended') : undefined);
  const skips = SKIPS_S.map((seconds) => ({
    label: i18n.t('practice.time.skip.by', { duration: formatDuration(seconds * 1000, i18n.locale) }),
    disabledReason: blocker,
    run: () => practice.advanceTo(practice.store.getState().snapshot.now_s + seconds),
  }));
  return (
    <>
      <span className={styles.run}>
        <Button
          small
          wide
          kind="primary"
          icon={isRunning ? 'pause' : 'play'}
          disabledReason={isRunning ? undefined : blocker}
          onClick={isRunning ? practice.pause : practice.run}
        >
          {i18n.t(isRunning ? 'practice.time.pause' : 'practice.time.run')}
        </Button>
      </span>
      <select
        className={styles.speed}
        aria-label={i18n.t('practice.time.speed')}
        value={speed}
        onChange={(event) => practice.setSpeed(Number(event.target.value))}
      >
        {[...new Set([...SPEEDS, speed])].map((factor) => (
          <option key={factor} value={factor}>{`${factor}×`}</option>
        ))}
      </select>
      <MenuButton compact icon="skip" label={i18n.t('practice.time.skip')} actions={skips} />
      <Scrubber isLocked={lockedReason !== undefined} />
      <Button
        small
        icon="undo"
        title={i18n.t('practice.undo.line')}
        disabledReason={lockedReason ?? (canUndo ? undefined : i18n.t('practice.undo.none'))}
        onClick={practice.undo}
      >
        {i18n.t('practice.undo')}
      </Button>
    </>
  );
}

/** The clock, and a slider that rewinds or skips ahead when it is released. */
function Scrubber({ isLocked }: { isLocked: boolean }) {
  const i18n = useI18n();
  const practice = usePractice();
  const nowS = practice.store(({ snapshot }) => snapshot.now_s);
  const startS = practice.store(({ setup }) => setup.start_s);
  const endS = practice.store(({ restrictions }) => restrictions.untilS) ?? startS + dayOf(nowS - startS) * DAY_S;
  const [draggedS, setDraggedS] = useState<number>();
  const slider = useRef<HTMLInputElement>(null);
  useEffect(() => {
    // React's `onChange` fires at every step of a drag, and each rewind replays the run. The native event fires once.
    const element = slider.current;
    const seek = () => {
      const targetS = Number(element?.value);
      if (targetS < practice.store.getState().snapshot.now_s) practice.rewindTo(targetS);
      else practice.advanceTo(targetS);
      setDraggedS(undefined);
    };
    element?.addEventListener('change', seek);
    return () => element?.removeEventListener('change', seek);
  }, [practice]);
  const shownS = draggedS ?? nowS;
  return (
    <>
      <span className={styles.clock} role="timer" aria-label={i18n.t('practice.time')}>
        {formatMoment(shownS, i18n)}
      </span>
      <input
        ref={slider}
        type="range"
        className={styles.scrubber}
        aria-label={i18n.t('practice.time.seek')}
        aria-valuetext={formatMoment(shownS, i18n, false)}
        data-tip={i18n.t('practice.time.seek.line')}
        min={startS}
        max={endS}
        step={SCRUB_STEP_S}
        value={shownS}
        disabled={isLocked}
        onPointerDown={practice.pause}
        onInput={(event) => setDraggedS(Number(event.currentTarget.value))}
        onChange={() => undefined}
        // A drag that ends where it began fires no change.
        onBlur={() => setDraggedS(undefined)}
      />
    </>
  );
}
