import { useEffect, useRef, useState } from 'react';

import { membersSet, SERVICE_MEMBERS, type Served } from '../../domain/services';
import { useWords } from '../../i18n/useWords';
import { useSession } from '../../session';
import { resize } from './parts';
import styles from './Services.module.css';

/** How far the number can be dragged at least; further once it is near that. */
const REACH = 12;

/** How many members a service has, as a number that is dragged. It counts once it is let go. */
export function MemberCount({ served }: { served: Served }) {
  const session = useSession();
  const words = useWords();
  const count = membersSet(served.service.scale);
  // What was dragged is shown until the machines tell another number than they did then, or the slider is left.
  const [dragged, setDragged] = useState<{ readonly from: number; readonly to: number }>();
  const shown = dragged?.from === count ? dragged.to : count;
  const slider = useRef<HTMLInputElement>(null);
  useEffect(() => {
    // React's `onChange` comes with each step on the way; the browser's own, when it is let go.
    const input = slider.current;
    const letGo = () => resize(session, served, Number(input?.value));
    input?.addEventListener('change', letGo);
    return () => input?.removeEventListener('change', letGo);
  }, [session, served]);
  return (
    <label className={styles.count}>
      <span>{words.t('services.members')}</span>
      <input
        ref={slider}
        type="range"
        aria-label={words.t('services.members')}
        min={SERVICE_MEMBERS.min}
        max={Math.min(Math.max(REACH, count * 2), SERVICE_MEMBERS.max)}
        value={shown}
        onChange={(event) => setDragged({ from: count, to: Number(event.target.value) })}
        onBlur={() => setDragged(undefined)}
      />
      <b>{shown}</b>
    </label>
  );
}
