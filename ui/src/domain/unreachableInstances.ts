// Finds the instances that the app has never seen, because their host has been unreachable all along.

import type { RegisteredInstance } from '../api/generated/contract';
import type { Pool } from './pool';

/** Returns the registered instances that the pool view lacks, unless their host is connected and so about to report them. */
export function listUnseenInstances(pool: Pick<Pool, 'hosts' | 'places'>, register: readonly RegisteredInstance[]): readonly RegisteredInstance[] {
  const connected = new Set([...pool.hosts.values()].filter(({ link }) => link.state === 'connected').map(({ host }) => host?.id));
  return register.filter(({ id, host, presence }) => presence === 'existing' && !connected.has(host) && !pool.places.has(id));
}
