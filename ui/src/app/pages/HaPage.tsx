import { useMemo } from 'react';

import { IfSupported } from '../../components/IfSupported';
import { listMissedFailovers, listLossless, RECOVERY_REPORT_INTERVAL_MS } from '../../domain/recoveryReport';
import { listReplicationEntries } from '../../domain/replicas';
import { PoolFailbackSections } from '../../features/ha/FailbackSection';
import { HaActions } from '../../features/ha/HaActions';
import { HaBadge, HaNotices, HaTiles } from '../../features/ha/HaStatus';
import { OutageNotices } from '../../features/ha/OutageNotices';
import { RecoveryReport } from '../../features/ha/RecoveryReport';
import { ReplicationTable } from '../../features/ha/ReplicationTable';
import { ReplacementCard } from '../../features/replacement/ReplacementCard';
import { useI18n } from '../../i18n/useI18n';
import { Page } from '../../primitives/Page';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';

/** High availability: quorum, failback, the recovery report and replication. */
export function HaPage() {
  const i18n = useI18n();
  const pool = useSampledPool();
  const entries = useMemo(() => listReplicationEntries(pool), [pool]);
  const report = useQuery('recovery_report', useSession().supports('recovery_report') ? {} : undefined, RECOVERY_REPORT_INTERVAL_MS);
  const current = report.error ? undefined : report.data;
  const missedFailovers = useMemo(() => listMissedFailovers(current ?? []), [current]);

  return (
    <Page title={i18n.t('nav.ha')} summary={<HaBadge pool={pool} />} actions={<HaActions pool={pool} entries={entries} />}>
      <HaNotices pool={pool} />
      <OutageNotices pool={pool} />
      <ReplacementCard />
      <HaTiles pool={pool} entries={entries} missedFailovers={missedFailovers} lossless={listLossless(current ?? [])} />
      <PoolFailbackSections />
      <IfSupported feature="recovery_report">
        <RecoveryReport pool={pool} report={report} />
      </IfSupported>
      <ReplicationTable pool={pool} entries={entries} missedFailovers={missedFailovers} />
    </Page>
  );
}
