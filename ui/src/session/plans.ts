import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { StalePlanError, GeneratedPlan, PlanRequest } from '../api/generated/contract';
import { poolPanelOf } from '../domain/route';
import { CommandRefused, type Platform } from '../platform';
import type { PoolStore } from './pool';
import type { ViewStore } from './view';

/** State of the plan shown in the details panel. */
export interface PlanState {
  readonly request: PlanRequest | undefined;
  readonly isLoading: boolean;
  /** The plan for `request`. While it is being recalculated, this is the previous plan. */
  readonly plan: GeneratedPlan | undefined;
  /** Set if plan generation failed. */
  readonly error: CommandRefused | undefined;
  /** Set once a pool change has invalidated the plan. `change` is null if the cause is unknown. */
  readonly stale: { readonly change: StalePlanError | null } | undefined;
}

export type PlanStore = UseBoundStore<StoreApi<PlanState>>;

/** Generates plans and checks that the displayed plan is still valid. */
export interface PlanController {
  readonly store: PlanStore;
  /** Requests a plan and shows it in the details panel. */
  readonly generate: (request: PlanRequest) => Promise<void>;
  /** Unsubscribes from the pool and the view. */
  readonly dispose: () => void;
}

/** How often the displayed plan is revalidated while the pool is changing. */
export const PLAN_CHECK_INTERVAL_MS = 3_000;

const NO_PLAN: PlanState = { request: undefined, isLoading: false, plan: undefined, error: undefined, stale: undefined };

interface Dependencies {
  readonly platform: Pick<Platform, 'call'>;
  readonly pool: PoolStore;
  readonly view: ViewStore;
}

export function createPlanController({ platform, pool, view }: Dependencies): PlanController {
  const store = create<PlanState>(() => NO_PLAN);
  let timer: ReturnType<typeof setTimeout> | undefined;

  const checkValidity = async () => {
    timer = undefined;
    const { plan, stale } = store.getState();
    if (!plan || stale) return;
    try {
      const validity = await platform.call('plan_check', { plan: plan.id });
      if (store.getState().plan !== plan || validity.standing === 'holds') return;
      store.setState({ stale: { change: validity.standing === 'changed' ? validity.change : null } });
    } catch {
      // Retry on the next pool change. Connection failures are reported separately.
    }
  };
  const unsubscribePool = pool.subscribe((state, previous) => {
    if (state.pool === previous.pool || timer !== undefined || !store.getState().plan) return;
    timer = setTimeout(() => void checkValidity(), PLAN_CHECK_INTERVAL_MS);
  });
  const unsubscribeView = view.subscribe(({ route }) => {
    if (poolPanelOf(route) !== 'plan' && store.getState().request !== undefined) store.setState(NO_PLAN);
  });

  return {
    store,
    generate: async (request) => {
      const isSameRequest = store.getState().request === request;
      store.setState(isSameRequest ? { isLoading: true, error: undefined } : { ...NO_PLAN, request, isLoading: true });
      view.getState().navigate({ page: 'pool', panel: 'plan' });
      try {
        const plan = await platform.call('plan_generate', { ask: request });
        if (store.getState().request === request) store.setState({ plan, isLoading: false, stale: undefined });
      } catch (thrown) {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        if (store.getState().request === request) {
          store.setState({ plan: undefined, isLoading: false, error: thrown, stale: undefined });
        }
      }
    },
    dispose: () => {
      unsubscribePool();
      unsubscribeView();
      clearTimeout(timer);
    },
  };
}
