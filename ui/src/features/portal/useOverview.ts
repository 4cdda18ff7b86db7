import { useCallback, useEffect, useState } from 'react';

import type { PortalOverview, StudentLab } from '../../api/generated/contract';
import type { PortalClient } from '../../platform/portal';

const POLL_INTERVAL_MS = 2_000;

interface OverviewState {
  /** The latest overview. It stays while requests fail. */
  readonly overview: PortalOverview | undefined;
  /** The latest state of the user's lab, or `null` if they have none. */
  readonly lab: StudentLab | null;
  readonly isUnreachable: boolean;
  /** How many refreshes had been asked for when it was read. */
  readonly round: number;
}

/** Polls the overview while the page is visible. `refresh` reads it at once, and discards a response on its way. */
export function useOverview(client: PortalClient): OverviewState & { readonly refresh: () => void; readonly isRefreshing: boolean } {
  const [state, setState] = useState<OverviewState>({ overview: undefined, lab: null, isUnreachable: false, round: 0 });
  const [round, setRound] = useState(0);
  const refresh = useCallback(() => setRound((count) => count + 1), []);

  useEffect(() => {
    let isCurrent = true;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const poll = async () => {
      const [overview, lab] = await Promise.all([client.overview().catch(() => undefined), client.lab().catch(() => undefined)]);
      if (!isCurrent) return;
      setState((previous) => ({
        overview: overview ?? previous.overview,
        lab: lab === undefined ? previous.lab : lab,
        isUnreachable: overview === undefined,
        round,
      }));
      if (!document.hidden) timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    void poll();
    document.addEventListener('visibilitychange', refresh);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', refresh);
    };
  }, [client, round, refresh]);

  return { ...state, refresh, isRefreshing: state.round !== round };
}
