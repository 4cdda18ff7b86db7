import { useSession } from '.';
import type { DomainStatus } from '../api/generated/contract';
import { findRecordHost } from '../domain/webConsole';
import { useQuery, type Query } from './useQuery';

const REFRESH_INTERVAL_MS = 3000;

export interface DomainQuery extends Query<DomainStatus> {
  /** The host that is asked, and that takes changes. */
  readonly host: string;
}

/** Follows the pool's domain and its names. Undefined while no host can be asked. */
export function useDomain(): DomainQuery | undefined {
  const session = useSession();
  const recordHost = session.pool(({ pool }) => findRecordHost(pool.hosts)?.id);
  const host = session.supports('networks') ? recordHost : undefined;
  const query = useQuery('get_domain', host === undefined ? undefined : { host }, REFRESH_INTERVAL_MS);

  return host === undefined ? undefined : { ...query, host };
}
