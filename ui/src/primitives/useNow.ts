import { createContext, useContext, useLayoutEffect, useState, useSyncExternalStore } from 'react';

/** A source of time other than this computer's clock. */
export interface Clock {
  /** Milliseconds since the Unix epoch. */
  readonly now: () => number;
  /** Calls `onChange` whenever the time may have changed, until the returned function is called. */
  readonly subscribe: (onChange: () => void) => () => void;
}

/** The clock that `useNow` follows instead of this computer's. */
export const ClockContext = createContext<Clock | undefined>(undefined);

const subscribeToNothing = () => () => undefined;

/** Returns the current time, updated every `intervalMs` while `running` is true and the page is visible. */
export function useNow(intervalMs: number, running = true): number {
  const clock = useContext(ClockContext);
  const clockTime = useSyncExternalStore(clock && running ? clock.subscribe : subscribeToNothing, () => clock?.now());
  const systemTime = useSystemTime(intervalMs, running && !clock);
  return clockTime ?? systemTime;
}

function useSystemTime(intervalMs: number, running: boolean): number {
  const [now, setNow] = useState(() => Date.now());
  // A layout effect, so that a stale time is not painted after a long pause.
  useLayoutEffect(() => {
    if (!running) return;
    const tick = () => {
      if (!document.hidden) setNow(Date.now());
    };
    tick();
    const timer = setInterval(tick, intervalMs);
    document.addEventListener('visibilitychange', tick);
    return () => {
      clearInterval(timer);
      document.removeEventListener('visibilitychange', tick);
    };
  }, [intervalMs, running]);
  return now;
}
