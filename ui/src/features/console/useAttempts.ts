import { useCallback, useEffect, useState } from 'react';

import type { CommandRefused } from '../../platform';

/** How often a closed stream is opened again by itself while its guest runs, and how long it waits before the first time. */
const TRIES_MAX = 5;
const TRY_AFTER_MS = 800;

export type StreamState =
  | { readonly is: 'connecting' }
  | { readonly is: 'open' }
  | { readonly is: 'closed'; readonly refusal: CommandRefused | undefined };

const CONNECTING: StreamState = { is: 'connecting' };
const OPEN: StreamState = { is: 'open' };

/** Where a stream to a guest stands, and when it is opened anew: each `attempt` is one opening. */
export interface Attempts {
  readonly state: StreamState;
  readonly attempt: number;
  readonly again: () => void;
  /** The stream is connected, though the guest has shown nothing on it yet. */
  readonly onConnected: () => void;
  /** The guest has shown something. */
  readonly onShown: () => void;
  readonly onClosed: (refusal?: CommandRefused) => void;
}

/** A stream that comes back by itself as long as its guest `runs`, and begins anew when that is on another `machine`. */
export function useAttempts(runs: boolean, machine: string): Attempts {
  const [state, setState] = useState<StreamState>(CONNECTING);
  const [attempt, setAttempt] = useState(0);
  /** Since the guest last showed something: each restart of it begins anew. */
  const [tries, setTries] = useState(0);
  const [triedOn, setTriedOn] = useState(machine);
  if (triedOn !== machine) {
    setTriedOn(machine);
    setState(CONNECTING);
    setTries(0);
  }
  // Retries that were used up while the guest was unreachable do not count against it once it is back.
  const [didRun, setDidRun] = useState(runs);
  if (didRun !== runs) {
    setDidRun(runs);
    setTries(0);
  }
  const onConnected = useCallback(() => setState(OPEN), []);
  const again = useCallback(() => {
    setState(CONNECTING);
    setAttempt((count) => count + 1);
    setTries((count) => count + 1);
  }, []);
  const onShown = useCallback(() => {
    setState(OPEN);
    setTries(0);
  }, []);
  const onClosed = useCallback((refusal?: CommandRefused) => setState({ is: 'closed', refusal }), []);
  const retries = state.is === 'closed' && runs && tries < TRIES_MAX;
  useEffect(() => {
    if (!retries) return;
    const timer = setTimeout(again, TRY_AFTER_MS * 2 ** tries);
    return () => clearTimeout(timer);
  }, [retries, tries, again]);
  return { state, attempt, again, onConnected, onShown, onClosed };
}
