import { mayHaveUncountedInstances, poolTotals, type Pool } from '../../domain/pool';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { useSession } from '../../session';

/** The number of hosts and running instances, for the page's heading. */
export function PoolSummary() {
  const i18n = useI18n();
  return useSession().pool(({ pool }) =>
    pool.order.length === 0 ? null : `${i18n.t('map.summary', { count: pool.order.length })} · ${describeInstances(pool, i18n)}`,
  );
}

function describeInstances(pool: Pool, i18n: I18n): string {
  const totals = poolTotals(pool);
  // An instance counts as running only after it has booted. Starting ones count as booting, or a bulk start would
  // first show "nothing running".
  const running = totals.running - totals.booting;
  const booting = totals.booting + totals.starting;
  if (running + booting === 0) {
    const hasDisconnectedHost = [...pool.hosts.values()].some(({ link }) => link.state !== 'connected');
    return i18n.t(hasDisconnectedHost ? 'map.running.unknown' : 'map.running.none');
  }
  const isLowerBound = mayHaveUncountedInstances(pool);
  if (booting === 0) return i18n.t(isLowerBound ? 'map.least.running' : 'map.running', { count: running });
  if (running === 0) return i18n.t(isLowerBound ? 'map.least.booting' : 'map.booting', { count: booting });
  return i18n.t(isLowerBound ? 'map.least.both' : 'map.running.booting', { count: running, booting });
}
