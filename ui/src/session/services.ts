import { create, type StoreApi, type UseBoundStore } from 'zustand';

import { servicesOf } from '../domain/services';
import type { PoolStore } from './pool';

/** A service that a machine has taken on. */
export interface Coming {
  readonly id: string;
  readonly name: string;
}

interface ServicesState {
  /** Those that were made here, and of which no machine has told yet. */
  readonly coming: readonly Coming[];
  /** The one whose card is to come into sight. */
  readonly called: string | undefined;
}

/** What the window knows of services beside the pool's picture. */
export interface Services {
  readonly store: UseBoundStore<StoreApi<ServicesState>>;
  readonly made: (service: Coming) => void;
  readonly end: () => void;
}

/** One that is not told of by then has ended, or its machine is away. */
const COMING_MS = 120_000;

/** Keeps a new service's place until a machine tells of it. */
export function serviceKeeper(pool: PoolStore): Services {
  const store = create<ServicesState>(() => ({ coming: [], called: undefined }));
  const forget = (id: string) => store.setState(({ coming }) => ({ coming: coming.filter((one) => one.id !== id) }));
  const look = () => {
    for (const { id } of store.getState().coming) {
      if (servicesOf(pool.getState().pool).some(({ service }) => service.id === id)) forget(id);
    }
  };
  return {
    store,
    made: (service) => {
      store.setState(({ coming }) => ({ coming: [...coming, service], called: service.id }));
      look();
      setTimeout(() => forget(service.id), COMING_MS);
    },
    end: pool.subscribe(look),
  };
}
