// Switches the window between pools. Each gets a new session, so that no state of one pool shows in another.

import { FIRST_POOL } from '../domain/pools';
import type { Platform } from '../platform';
import type { Session } from '../session';
import { showCommandError } from '../session/instances';
import type { PoolsState } from '../session/pools';
import { mountApp } from './mountApp';

/** Remembered for the tab, because a reload must not put one pool where the user expects another. */
const SHOWN_KEY = 'millpond.shown-pool';

/** Renders the app, and follows the user to other pools. Returns the first session; `onSwitch` receives each later one. */
export async function mountPools(first: Platform, onSwitch?: (session: Session) => void): Promise<Session> {
  const load = async (pool: string) => {
    const platform = first.pools?.open(pool) ?? first;
    return { platform, state: await platform.call('window_open', {}) };
  };

  const follow = (session: Session) => {
    let isSwitching = false;
    const switchTo = async ({ pool, dialog }: NonNullable<PoolsState['wanted']>) => {
      // Loaded first, so that a failure leaves the current pool on screen.
      const { platform, state } = await load(pool);
      session.dispose();
      enter(pool);
      const next = await mountApp(platform, undefined, state);
      next.view.getState().openDialog(dialog);
      follow(next);
      onSwitch?.(next);
    };
    session.pools.store.subscribe(({ wanted }, previous) => {
      if (!wanted || wanted === previous.wanted || isSwitching) return;
      isSwitching = true;
      switchTo(wanted).catch((thrown: unknown) => {
        isSwitching = false;
        showCommandError(session.toasts, thrown);
      });
    });
  };

  const remembered = recall();
  // The pool may have been forgotten meanwhile.
  const restored = remembered === FIRST_POOL ? undefined : await load(remembered).catch(() => undefined);
  const hasFallenBack = remembered !== FIRST_POOL && !restored;
  if (hasFallenBack) enter(FIRST_POOL);
  const session = await mountApp(restored?.platform ?? first, undefined, restored?.state);
  if (hasFallenBack) session.toasts.getState().show({ kind: 'refused', title: { key: 'pools.fallback' }, reasons: [] });
  follow(session);
  return session;
}

function recall(): string {
  try {
    return sessionStorage.getItem(SHOWN_KEY) ?? FIRST_POOL;
  } catch {
    return FIRST_POOL;
  }
}

/** Remembers the pool, and leaves the address, which may name an object of another pool. */
function enter(pool: string): void {
  history.replaceState(null, '', '#/pool');
  try {
    sessionStorage.setItem(SHOWN_KEY, pool);
  } catch {
    // The browser denies storage, so a reload returns to the first pool.
  }
}
