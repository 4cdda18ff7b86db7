import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { HostFailureReport } from '../api/generated/contract';
import { instancesFingerprint, type Pool } from '../domain/pool';
import type { Platform } from '../platform';
import type { PoolStore } from './pool';

/** The impact of any single host failure. `report` is undefined until loaded, or if the check does not apply. */
export interface RecoveryState {
  readonly report: HostFailureReport | undefined;
}

export type RecoveryStore = UseBoundStore<StoreApi<RecoveryState>>;

/** Pool changes are batched for this long before the check is repeated. */
export const RECOVERY_CHECK_DELAY_MS = 2_000;

/** Repeats the host failure check whenever a relevant part of the pool changes. */
export function watchRecovery(platform: Pick<Platform, 'call'>, pool: PoolStore): { readonly store: RecoveryStore; readonly dispose: () => void } {
  const store = create<RecoveryState>(() => ({ report: undefined }));
  let timer: ReturnType<typeof setTimeout> | undefined;
  let checkedFingerprint: string | undefined;

  const runCheck = async () => {
    timer = undefined;
    const fingerprint = recoveryFingerprint(pool.getState().pool);
    if (fingerprint === checkedFingerprint) return;
    checkedFingerprint = fingerprint;
    if (fingerprint === undefined) {
      store.setState({ report: undefined });
      return;
    }
    try {
      store.setState({ report: await platform.call('recovery_check', {}) });
    } catch {
      // Show no result while it is unknown, and retry on the next pool change.
      checkedFingerprint = undefined;
      store.setState({ report: undefined });
    }
  };
  const unsubscribe = pool.subscribe((state, previous) => {
    if (state.pool !== previous.pool) timer ??= setTimeout(() => void runCheck(), RECOVERY_CHECK_DELAY_MS);
  });
  return {
    store,
    dispose: () => {
      unsubscribe();
      clearTimeout(timer);
    },
  };
}

/**
 * Fingerprints the inputs of the check, excluding measured usage: the hosts, their state and their instances.
 * Undefined if nothing can fail over because there are no instances or fewer than two hosts.
 */
function recoveryFingerprint(pool: Pool): string | undefined {
  if (pool.hosts.size < 2 || pool.places.size === 0) return undefined;
  return [...pool.hosts.values()]
    .map(({ id, link, draining, host }) => [id, link.state, draining, host?.memory_offered_mib, instancesFingerprint(pool, id)].join(' '))
    .join('\n');
}
