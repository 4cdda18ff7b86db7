import { useShallow } from 'zustand/react/shallow';

import type { Instance } from '../../api/generated/contract';
import { isMigrating } from '../../domain/migration';
import type { Pool } from '../../domain/pool';
import { useSession } from '../../session';

/** Every tank asks after every change to the pool, so they share one pass over its instances. */
const migratingByPool = new WeakMap<Pool['instances'], readonly Instance[]>();

function listMigrating({ instances }: Pool): readonly Instance[] {
  const migrating = migratingByPool.get(instances) ?? [...instances.values()].flat().filter(({ moving }) => isMigrating(moving));
  migratingByPool.set(instances, migrating);
  return migrating;
}

/** Returns the instances that are migrating to this host, and that it does not list yet. */
export function useIncomingInstances(hostId: string): readonly Instance[] {
  return useSession().pool(
    useShallow(({ pool }) => {
      const agentId = pool.hosts.get(hostId)?.host?.id;
      return listMigrating(pool).filter(({ id, moving }) => moving?.machine === agentId && pool.places.get(id) !== hostId);
    }),
  );
}
