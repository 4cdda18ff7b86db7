import type { Instance } from '../api/generated/contract';
import { CommandRefused } from '../platform';
import type { ToastStore } from './toasts';

/** An instance and the machine that it is on. */
export interface Placed {
  readonly machine: string;
  readonly instance: Instance;
}

/** What was not done, and why. */
export interface NotDone {
  readonly placed: Placed;
  readonly refused: CommandRefused;
}

/** How many are asked for at once: a machine answers several as fast as one, and hundreds would only queue up. */
const AT_ONCE = 4;

/**
 * Does the same to several instances, and goes on where one is refused. `onDone` hears how many are behind it; once `signal` is
 * aborted, no other is begun, and `onSkipped` hears how many that leaves.
 */
export async function doToAll(
  all: readonly Placed[],
  act: (placed: Placed) => Promise<unknown>,
  { onDone, onSkipped, signal }: { readonly onDone: (done: number) => void; readonly onSkipped?: (count: number) => void; readonly signal: AbortSignal },
): Promise<readonly NotDone[]> {
  const waiting = [...all];
  const notDone: NotDone[] = [];
  let done = 0;
  const work = async () => {
    for (let placed = waiting.shift(); placed && !signal.aborted; placed = waiting.shift()) {
      try {
        await act(placed);
      } catch (thrown) {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        notDone.push({ placed, refused: thrown });
      }
      done += 1;
      onDone(done);
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  if (done < all.length) onSkipped?.(all.length - done);
  return notDone;
}

/** Says how many were left out by a dialog that was closed at work. */
export function tellSkipped(toasts: ToastStore): (count: number) => void {
  return (count) => toasts.getState().show({ kind: 'said', message: { key: 'several.skipped', values: { count } } });
}
