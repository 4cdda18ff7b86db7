import { useEffect } from 'react';

import type { UserDirectory } from '../api/generated/contract';
import { useSession } from '.';
import { useQuery, type Query } from './useQuery';

/** Other desktops and the command line change users without an event. */
const POLL_INTERVAL_MS = 15_000;

/** The pool's users. Every change to them is made in a dialog, so they are reloaded whenever one closes. */
export function useUsers(): Query<UserDirectory> {
  const { view, pool } = useSession();
  const isConnected = pool((state) => [...state.pool.hosts.values()].some(({ link }) => link.state === 'connected'));
  const query = useQuery('users_list', {}, POLL_INTERVAL_MS);
  const { reload } = query;
  useEffect(
    () =>
      view.subscribe(({ dialog }, previous) => {
        if (previous.dialog !== undefined && dialog !== previous.dialog) reload();
      }),
    [view, reload],
  );
  // The page may open before the first host has connected.
  useEffect(() => (isConnected ? undefined : reload), [isConnected, reload]);
  return query;
}
