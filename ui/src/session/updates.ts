import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { ApiError, ReleaseInfo } from '../api/generated/contract';
import { CommandRefused, type Platform } from '../platform';
import type { SettingsController } from './settings';

/** Result of the latest update check; empty before the first check. */
export interface UpdateState {
  readonly release: ReleaseInfo | undefined;
  readonly error: ApiError | undefined;
  readonly isChecking: boolean;
}

/** Checks for new releases of the app, if the user has configured an update source. */
export interface UpdateChecker {
  readonly store: UseBoundStore<StoreApi<UpdateState>>;
  /** Checks immediately. */
  readonly check: () => Promise<void>;
  /** Checks unless the last check was within 24 hours. */
  readonly checkIfDue: () => void;
}

const DAY_MS = 24 * 60 * 60 * 1000;
const INITIAL_STATE: UpdateState = { release: undefined, error: undefined, isChecking: false };

export function createUpdateChecker(platform: Pick<Platform, 'call'>, settings: SettingsController): UpdateChecker {
  const store = create<UpdateState>(() => INITIAL_STATE);
  let lastCheckedAt: number | undefined;
  const check = async () => {
    const { source } = settings.store.getState().settings;
    lastCheckedAt = undefined;
    if (source === null) {
      store.setState(INITIAL_STATE);
      return;
    }
    lastCheckedAt = Date.now();
    store.setState({ isChecking: true, error: undefined });
    try {
      store.setState({ ...INITIAL_STATE, release: await platform.call('release_check', { source }) });
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      store.setState({ ...INITIAL_STATE, error: thrown.error });
    }
  };
  return {
    store,
    check,
    checkIfDue: () => {
      if (lastCheckedAt === undefined || Date.now() - lastCheckedAt > DAY_MS) void check();
    },
  };
}
