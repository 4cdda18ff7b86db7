// The pools of this window. A session shows one of them; `app/poolSwitch.ts` replaces it to show another.

import i18next from 'i18next';
import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { InstanceRequest, PoolSummary } from '../api/generated/contract';
import { findPoolWithRoom, templateForOtherPool } from '../domain/pools';
import type { Platform } from '../platform';
import { offerAction, type ToastStore } from './toasts';
import type { OpenDialog } from './view';

export interface PoolsState {
  /** Empty if the platform, or the user who has signed in, has only this pool. */
  readonly pools: readonly PoolSummary[];
  /** The pool that the user has asked for, and the dialog to open there. */
  readonly wanted: { readonly pool: string; readonly dialog: OpenDialog | undefined } | undefined;
}

export interface PoolsController {
  readonly store: UseBoundStore<StoreApi<PoolsState>>;
  readonly reload: () => Promise<void>;
  readonly switchTo: (pool: string, dialog?: OpenDialog) => void;
  /** Switches to a pool and opens the form for the same instance there. */
  readonly createIn: (pool: string, request: InstanceRequest) => void;
  /** After this pool has refused an instance, names another pool that has room, if there is one. */
  readonly offerRoom: (request: InstanceRequest) => Promise<void>;
}

export function createPoolsController(platform: Pick<Platform, 'call' | 'pools'>, toasts: ToastStore): PoolsController {
  const store = create<PoolsState>(() => ({ pools: [], wanted: undefined }));
  const switchTo = (pool: string, dialog?: OpenDialog) => store.setState({ wanted: { pool, dialog } });
  const createIn = (pool: string, request: InstanceRequest) => switchTo(pool, { kind: 'new_instance', template: templateForOtherPool(request) });
  return {
    store,
    switchTo,
    createIn,
    reload: async () => {
      if (!platform.pools) return;
      // A pool's own administrator is refused. After any other failure, the last list is the best one.
      const pools = await platform.call('pools_list', {}).catch(() => undefined);
      if (pools) store.setState({ pools });
    },
    offerRoom: async (request) => {
      if (store.getState().pools.length < 2) return;
      // The refusal itself is already shown.
      const found = findPoolWithRoom(await platform.call('pools_place', { request, is_move: false }).catch(() => []));
      if (!found) return;
      const values = { pool: found.name ?? i18next.t('pools.first') };
      offerAction(
        toasts,
        { kind: 'said', message: { key: 'pools.room', values } },
        { label: { key: 'pools.room.go', values }, run: () => createIn(found.pool, request) },
      );
    },
  };
}
