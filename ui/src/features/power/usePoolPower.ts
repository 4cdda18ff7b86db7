import type { PoolPowerStatus } from '../../api/generated/contract';
import { findRecordHost } from '../../domain/webConsole';
import { useSession } from '../../session';
import { useQuery, type Query } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 5000;

export interface PoolPowerQuery extends Query<PoolPowerStatus> {
  /** The host that is asked, and that takes changes. Undefined while none is connected. */
  readonly host: string | undefined;
}

/** Follows the pool's power schedule. */
export function usePoolPower(): PoolPowerQuery {
  const host = useSession().pool(({ pool }) => findRecordHost(pool.hosts)?.id);
  const query = useQuery('get_pool_power', host === undefined ? undefined : { host }, REFRESH_INTERVAL_MS);

  return { ...query, host };
}
