import type { PoolHost } from '../../api/generated/contract';
import { useSession } from '../../session';

/** The host that this app runs on, if it is in the pool. No form chooses it for a shutdown by default. */
export function useLocalHost(): PoolHost | undefined {
  return useSession().pool(({ pool }) => [...pool.hosts.values()].find(({ address }) => address.kind === 'local'));
}
