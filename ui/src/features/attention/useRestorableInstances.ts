import { useEffect, useState } from 'react';

import type { RestorableInstances } from '../../domain/unreplicated';
import { useSession } from '../../session';

/** Only pruning and deletion change the answer. A new backup shows in the host's status. */
const POLL_INTERVAL_MS = 60_000;

/** Finds the instances that have a restore point on any target. A host's status knows only of its current one. */
export function useRestorableInstances(hostIds: readonly string[]): RestorableInstances {
  const { platform, pool } = useSession();
  const [restorable, setRestorable] = useState<RestorableInstances>(new Map());
  const key = JSON.stringify(hostIds);

  useEffect(() => {
    const asked = JSON.parse(key) as readonly string[];
    if (asked.length === 0) return undefined;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isActive = true;

    const poll = async () => {
      const next = new Map<string, ReadonlySet<string>>();
      for (const hostId of asked) {
        if (next.has(hostId)) continue;
        const result = await platform.call('host_backups', { machine: hostId, action: { kind: 'list_restore_points' } }).catch(() => undefined);
        if (!isActive) return;
        if (!result) continue;

        const list = result.restore_points;
        const ids = new Set(list?.points.map(({ instance }) => instance));
        const sharing = [...pool.getState().pool.hosts.values()].filter(({ id, host }) => id === hostId || (host && list?.hosts.includes(host.id)));
        for (const { id } of sharing) next.set(id, ids);
      }

      setRestorable(next);
      timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    void poll();

    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [platform, pool, key]);

  return restorable;
}
