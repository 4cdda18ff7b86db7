import { useMemo } from 'react';

import { listBackupCoverage } from '../../domain/backupCoverage';
import { BackupActionBar } from '../../features/backups/BackupActionBar';
import { BackupProblems } from '../../features/backups/BackupProblems';
import { BackupTiles } from '../../features/backups/BackupTiles';
import { CoverageTable } from '../../features/backups/CoverageTable';
import { JobTable } from '../../features/backups/JobTable';
import { RemoteTargetTable } from '../../features/backups/RemoteTargetTable';
import { LostInstancesCard } from '../../features/backups/LostInstances';
import { RepositoryTable } from '../../features/backups/RepositoryTable';
import { RetentionCards } from '../../features/backups/RetentionCards';
import { useRestorePoints } from '../../features/backups/useRestorePoints';
import { StandaloneCompromiseReport } from '../../features/ha/CompromiseReport';
import { useI18n } from '../../i18n/useI18n';
import { Page } from '../../primitives/Page';
import { useBackupReports } from '../../session/useBackupReports';
import { useSampledPool } from '../../session/useSampledPool';

/** The backups of the whole pool: whether they worked, how they are scheduled, and what can be restored. */
export function BackupsPage() {
  const i18n = useI18n();
  const pool = useSampledPool();
  const reports = useBackupReports('foreground');
  const restorePoints = useRestorePoints(reports);
  const coverage = useMemo(() => listBackupCoverage(pool, reports), [pool, reports]);
  const hasLock = [...reports.values()].some(({ status }) => status?.target_locks?.length);
  return (
    <Page title={i18n.t('nav.backups')} summary={i18n.t('backups.line')} actions={<BackupActionBar reports={reports} />}>
      <BackupTiles coverage={coverage} reports={reports} restorePoints={restorePoints} />
      <LostInstancesCard />
      <BackupProblems reports={reports} restorePoints={restorePoints} />
      <JobTable reports={reports} />
      <CoverageTable coverage={coverage} reports={reports} restorePoints={restorePoints} />
      <RetentionCards coverage={coverage} restorePoints={restorePoints} />
      <RepositoryTable coverage={coverage} reports={reports} />
      <RemoteTargetTable reports={reports} />
      {hasLock && <StandaloneCompromiseReport />}
    </Page>
  );
}
