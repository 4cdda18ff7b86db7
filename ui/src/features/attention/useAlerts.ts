import { useMemo } from 'react';

import { listAlerts, type AttentionItem, type PoolObservation } from '../../domain/attention';
import { hasUnhealthyMember } from '../../domain/serviceMembers';
import { useI18n } from '../../i18n/useI18n';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useSampledPool } from '../../session/useSampledPool';

/** Returns the pool's alerts, and what they were derived from. The pool is sampled, to leave the frames to a drag. */
export function useAlerts(): { readonly alerts: readonly AttentionItem[]; readonly observation: PoolObservation } {
  const i18n = useI18n();
  const pool = useSampledPool();
  const session = useSession();
  const report = session.recovery((state) => state.report);
  const incidents = session.incidents((state) => state.open);
  const protectionChecks = session.protection.store((state) => state.checks);
  const hasBackups = session.supports('backups');
  const backups = useBackupReports();

  // A service becomes degraded when a member has been unhealthy for some seconds.
  const nowMs = useNow(hasUnhealthyMember(pool) ? 1000 : 60_000);
  return useMemo(() => {
    const observation = { pool, report, backups, incidents, protectionChecks, hasBackups, nowMs };
    return { alerts: listAlerts(observation, i18n), observation };
  }, [pool, report, backups, incidents, protectionChecks, hasBackups, nowMs, i18n]);
}
