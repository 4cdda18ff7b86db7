import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { PoolDelta, PoolSnapshot } from '../api/generated/contract';
import { applyDelta, EMPTY_POOL, poolFromSnapshot, type Pool } from '../domain/pool';
import type { Platform } from '../platform';

/** The latest pool state and the status of the connection that updates it. */
export interface PoolStoreState {
  readonly pool: Pool;
  /** Whether a snapshot has been loaded at least once. */
  readonly read: boolean;
  /** Whether updates are being received. */
  readonly live: boolean;
}

export type PoolStore = UseBoundStore<StoreApi<PoolStoreState>>;

/** Keeps the pool store up to date from snapshots and deltas. */
export interface PoolFeed {
  readonly store: PoolStore;
  /** Applies a delta, or reloads the pool if an earlier delta was missed. */
  readonly handleDelta: (delta: PoolDelta) => void;
  /** Loads a complete snapshot. */
  readonly reload: () => Promise<void>;
  readonly handleDisconnect: () => void;
}

/**
 * Limit on deltas buffered during a reload. Further deltas are dropped, and the resulting gap triggers another
 * reload.
 */
const BUFFERED_DELTAS_MAX = 1000;

/**
 * Creates the pool feed. Deltas that arrive within one frame are published together, so that a busy pool with
 * hundreds of hosts costs one render per frame.
 */
export function createPoolFeed(platform: Pick<Platform, 'call'>, schedule: (flush: () => void) => void, initialSnapshot?: PoolSnapshot): PoolFeed {
  let latest = initialSnapshot ? poolFromSnapshot(initialSnapshot) : EMPTY_POOL;
  const store = create<PoolStoreState>(() => ({ pool: latest, read: initialSnapshot !== undefined, live: initialSnapshot !== undefined }));
  let bufferedDeltas: PoolDelta[] | undefined;
  let isFlushScheduled = false;

  const flush = () => {
    isFlushScheduled = false;
    if (store.getState().pool !== latest) store.setState({ pool: latest });
  };
  const publish = (pool: Pool) => {
    latest = pool;
    if (isFlushScheduled) return;
    isFlushScheduled = true;
    schedule(flush);
  };

  const receiveDelta = (delta: PoolDelta) => {
    if (bufferedDeltas) {
      if (bufferedDeltas.length < BUFFERED_DELTAS_MAX) bufferedDeltas.push(delta);
      return;
    }
    const result = applyDelta(latest, delta);
    if (result.kind === 'applied') publish(result.pool);
    else if (result.kind === 'gap') void reload();
  };

  const reload = async () => {
    if (bufferedDeltas) return;
    bufferedDeltas = [];
    try {
      latest = poolFromSnapshot(await platform.call('pool_get', {}));
      store.setState({ pool: latest, read: true, live: true });
    } catch {
      store.setState({ live: false });
    } finally {
      const deltas = bufferedDeltas;
      bufferedDeltas = undefined;
      // After a failed load the deltas have no base to apply to. The next reconnect triggers another reload.
      if (store.getState().live) deltas.forEach(receiveDelta);
    }
  };

  return { store, handleDelta: receiveDelta, reload, handleDisconnect: () => store.setState({ live: false }) };
}

/** Runs `flush` on the next animation frame, or after a short timeout if the page is hidden and gets no frames. */
export function scheduleOnNextFrame(flush: () => void): void {
  if (document.hidden) setTimeout(flush, 100);
  else requestAnimationFrame(flush);
}
