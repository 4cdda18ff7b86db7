// The pool's open incidents: fetched when a host's view of its peers changes, and polled while one is open.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { Incident } from '../api/generated/contract';
import { describeFailureTime, describeIncident, isFailingOver, newestPerHost } from '../domain/incidents';
import type { Pool } from '../domain/pool';
import { currentI18n } from '../i18n/useI18n';
import type { Platform } from '../platform';
import type { PoolStore } from './pool';

export type IncidentStore = UseBoundStore<StoreApi<{ readonly open: readonly Incident[] }>>;

/** Fast enough for the countdown. */
const FAILOVER_POLL_MS = 1000;
const IDLE_POLL_MS = 5000;

/** The connected hosts of the cluster network, each with the hosts that it finds unreachable. */
function listWitnesses({ hosts }: Pool): readonly (readonly [id: string, silent: readonly string[]])[] {
  return [...hosts.values()].flatMap(({ id, link, host }) => (link.state === 'connected' && host?.links ? [[id, host.failover?.silent ?? []] as const] : []));
}

/** Follows the open incidents, and raises a desktop notification for a new one while the app is not focused. */
export function watchIncidents(
  platform: Pick<Platform, 'call' | 'notify' | 'missingFeatures'>,
  pool: PoolStore,
): { readonly store: IncidentStore; readonly dispose: () => void } {
  const store: IncidentStore = create(() => ({ open: [] as readonly Incident[] }));
  if (platform.missingFeatures?.has('incidents')) return { store, dispose: () => undefined };
  /** Undefined until the first response, whose incidents are not news. */
  let knownIds: Set<string> | undefined;
  let fetchedFor = '';
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isFetching = false;
  let isDisposed = false;

  const accept = (incidents: readonly Incident[]) => {
    const unseen = incidents.filter(({ id }) => knownIds?.has(id) === false && !document.hasFocus());
    for (const incident of unseen) platform.notify(describeIncident(incident, currentI18n()), describeFailureTime(incident, currentI18n()));
    knownIds = new Set([...(knownIds ?? []), ...incidents.map(({ id }) => id)]);
    const open = newestPerHost(incidents);
    if (JSON.stringify(open) !== JSON.stringify(store.getState().open)) store.setState({ open });
  };
  const poll = async () => {
    clearTimeout(timer);
    fetchedFor = listWitnesses(pool.getState().pool).join();
    isFetching = true;
    // After a failure, the last known incidents stay.
    const incidents = await platform.call('incidents_list', { open: true }).catch(() => undefined);
    isFetching = false;
    if (isDisposed) return;
    if (incidents) accept(incidents);
    const { open } = store.getState();
    const witnesses = listWitnesses(pool.getState().pool);
    const isUnrecorded = witnesses.some(([, silent]) => silent.some((id) => !open.some(({ host }) => host.id === id)));
    const isUrgent = isUnrecorded || witnesses.join() !== fetchedFor || open.some(({ instances }) => instances.some(isFailingOver));
    if (isUrgent || open.length > 0 || !incidents) timer = setTimeout(() => void poll(), isUrgent ? FAILOVER_POLL_MS : IDLE_POLL_MS);
  };
  const pollIfStale = () => {
    if (!isFetching && listWitnesses(pool.getState().pool).join() !== fetchedFor) void poll();
  };
  pollIfStale();
  const unsubscribe = pool.subscribe((state, previous) => {
    if (state.pool.hosts !== previous.pool.hosts) pollIfStale();
  });
  return {
    store,
    dispose: () => {
      isDisposed = true;
      unsubscribe();
      clearTimeout(timer);
    },
  };
}
