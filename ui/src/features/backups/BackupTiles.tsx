import { isNotBackedUp, summarizeBackups, type BackupCoverage, type BackupReports } from '../../domain/backupCoverage';
import { nextBackupDueMs } from '../../domain/backups';
import { formatNameList } from '../../domain/displayNames';
import { formatAge, formatDateTime, formatDuration } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Status, Tile, Tiles } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { SummaryResult } from './BackupResult';
import type { RestorePoints } from './useRestorePoints';

interface BackupTilesProps {
  coverage: readonly BackupCoverage[];
  reports: BackupReports;
  restorePoints: RestorePoints;
}

/** Answers whether the last backups worked, what they leave out, and whether the repositories are sound. */
export function BackupTiles({ coverage, reports, restorePoints }: BackupTilesProps) {
  const i18n = useI18n();
  const summary = summarizeBackups(coverage);
  const loading = summary.loading > 0 && <Status tone="plain">{i18n.t('backups.state.loading')}</Status>;
  const lacksBackup = (entry: BackupCoverage) => isNotBackedUp(entry, restorePoints.byInstance.has(entry.instance.id));
  const unprotectedNames = coverage.filter(lacksBackup).map(({ instance }) => instance.spec.name);
  const unknownNote = summary.unknown > 0 ? i18n.t('backups.summary.unknown', { number: summary.unknown }) : undefined;

  // The total includes the instances without a job, because the next tile counts them too.
  const total = summary.scheduled + summary.unprotected;
  const ratio = summary.scheduled > 0 ? i18n.t('backups.summary.ratio', { succeeded: summary.succeeded, total }) : undefined;
  return (
    <Tiles>
      <Tile label={i18n.t('backups.tile.last')} detail={[ratio, unknownNote].filter(Boolean).join(' · ')}>
        {loading && summary.failed + summary.blocked + summary.overdue === 0 ? loading : <SummaryResult summary={summary} />}
      </Tile>
      <Tile label={i18n.t('backups.state.unprotected')} detail={unprotectedNames.length > 0 ? formatNameList(unprotectedNames, i18n) : unknownNote}>
        {unprotectedNames.length > 0 ? (
          <Status tone="warn">{i18n.t('backups.instances', { count: unprotectedNames.length })}</Status>
        ) : (
          loading || <Status tone={summary.unknown > 0 ? 'plain' : 'ok'}>{i18n.t('backups.summary.none')}</Status>
        )}
      </Tile>
      <NextBackupTile reports={reports} />
      <RepositoryTile reports={reports} />
    </Tiles>
  );
}

function NextBackupTile({ reports }: { reports: BackupReports }) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const dueMs = Math.min(...[...reports.values()].flatMap(({ status }) => (status && nextBackupDueMs(status)) ?? []));
  const isUpcoming = Number.isFinite(dueMs) && dueMs > now;
  return (
    <Tile label={i18n.t('backups.tile.next')} detail={isUpcoming ? formatDateTime(new Date(dueMs), i18n.locale) : undefined}>
      {isUpcoming
        ? i18n.t('backups.tile.next.in', { time: formatDuration(dueMs - now, i18n.locale) })
        : i18n.t(dueMs <= now ? 'backups.tile.next.due' : 'backups.tile.next.none')}
    </Tile>
  );
}

function RepositoryTile({ reports }: { reports: BackupReports }) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const checks = [...reports.values()].flatMap(({ status }) => status?.check ?? []);
  const checkTimes = checks.flatMap(({ checked_at: checkedAt }) => (checkedAt === undefined ? [] : Date.parse(checkedAt)));
  const areAllChecked = checks.length > 0 && checkTimes.length === checks.length;
  const detail = areAllChecked
    ? i18n.t('backups.check.age', { age: formatAge(new Date(Math.min(...checkTimes)), new Date(now), i18n.locale) })
    : i18n.t('backups.check.never');
  const renderResult = () => {
    if (checks.some(({ damage }) => damage)) return <Status tone="no">{i18n.t('backups.check.state.damaged')}</Status>;
    if (checks.some(({ problem }) => problem)) return <Status tone="warn">{i18n.t('backups.check.state.failed')}</Status>;
    return areAllChecked ? (
      <Status tone="ok">{i18n.t('backups.check.state.clean')}</Status>
    ) : (
      <Status tone="plain">{i18n.t('backups.check.state.never')}</Status>
    );
  };
  return (
    <Tile label={i18n.t('backups.tile.integrity')} detail={detail}>
      {renderResult()}
    </Tile>
  );
}
