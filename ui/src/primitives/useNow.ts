import { useLayoutEffect, useState } from 'react';

/** The time, read anew every `everyMs` while `running` and while the window is seen. */
export function useNow(everyMs: number, running = true): number {
  const [now, setNow] = useState(() => Date.now());
  // Before anything is drawn: the time at which it last ran may be long ago.
  useLayoutEffect(() => {
    if (!running) return;
    const read = () => {
      if (!document.hidden) setNow(Date.now());
    };
    read();
    const timer = setInterval(read, everyMs);
    document.addEventListener('visibilitychange', read);
    return () => {
      clearInterval(timer);
      document.removeEventListener('visibilitychange', read);
    };
  }, [everyMs, running]);
  return now;
}
