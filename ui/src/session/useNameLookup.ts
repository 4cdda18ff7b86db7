import { useCallback } from 'react';

import type { GeneratedPlan } from '../api/generated/contract';
import { createHostNamer } from '../domain/displayNames';
import type { NameLookup } from '../domain/plans';
import { currentInstanceLabel } from '../domain/pool';
import { useI18n } from '../i18n/useI18n';
import { useSession } from '.';

const NO_HYPOTHETICAL_HOSTS: GeneratedPlan['added'] = [];

/**
 * Returns a function that resolves a host or instance ID to a name for use within a sentence. It falls back to the ID
 * if the object has left the pool.
 */
export function useNameLookup(hypotheticalHosts = NO_HYPOTHETICAL_HOSTS): NameLookup {
  const session = useSession();
  const i18n = useI18n();
  return useCallback(
    (id: string) => {
      const { pool } = session.pool.getState();
      const host = pool.hosts.get(id);
      if (host) return createHostNamer(i18n).within(host);
      // A host that was never added to this app is known to its peers.
      const peer = [...pool.hosts.values()].flatMap((other) => other.host?.links?.machines ?? []).find(({ machine }) => machine === id);
      if (peer) return peer.name;
      return hypotheticalHosts.find((candidate) => candidate.id === id)?.name ?? currentInstanceLabel(pool, id, id);
    },
    [session, i18n, hypotheticalHosts],
  );
}
