import type { ReactNode } from 'react';

import type { BackupDestination, BackupRetention } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import type { BackupReports } from '../../domain/backupCoverage';
import { listCoveredInstances, listJobHosts, listPoolJobs, type PoolJob } from '../../domain/backupJobs';
import { formatBackupTarget, formatRetention, listBackupHosts } from '../../domain/backups';
import { chooseTargetHost, summarizeOffsiteCopy, type PoolOffsiteCopy } from '../../domain/backupTargets';
import { findRestoreTestSchedule } from '../../domain/restoreTests';
import { formatSchedule } from '../../i18n/schedule';
import { useI18n } from '../../i18n/useI18n';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, EmptyState, Status } from '../../primitives/Page';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import { RunSummary } from './BackupResult';
import styles from './Backups.module.css';
import testStyles from './RestoreTests.module.css';
import { RunBackupButton } from './RunBackupButton';
import { TruncatedText } from './TruncatedText';
import { useBackupAction } from './useBackupAction';

const OFFSITE_TONES = { failed: 'no', late: 'warn', copying: 'plain', current: 'ok', waiting: 'plain' } as const;

interface JobRow {
  readonly id: string;
  readonly name: string;
  readonly instances: string;
  readonly schedule: ReactNode;
  readonly target: BackupDestination;
  readonly retention: BackupRetention;
  readonly result: ReactNode;
  readonly offsite?: PoolOffsiteCopy | undefined;
  readonly actions: ReactNode;
}

/** The backup jobs, with their schedule, target, retention and last run. */
export function JobTable({ reports }: { reports: BackupReports }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const hosts = listBackupHosts(pool.hosts.values());
  const targetHostId = chooseTargetHost(pool, reports)?.id;

  const toRow = (poolJob: PoolJob): JobRow => {
    const { id, spec } = poolJob.job;
    const counts = hosts.map((host) => listCoveredInstances(spec, pool, host).length).filter((count) => count > 0);
    const jobHostId = listJobHosts(pool, reports, poolJob.job)[0]?.id ?? '';
    const tests = findRestoreTestSchedule(id, reports);
    const offsite = summarizeOffsiteCopy(reports, id);
    const schedule = (
      <>
        <TruncatedText text={formatSchedule(spec.schedule, i18n)} />
        {tests && (
          <small className={testStyles.note}>
            <TruncatedText text={i18n.t('restore_tests.schedule.summary', { schedule: formatSchedule(tests, i18n) })} />
          </small>
        )}
      </>
    );
    return {
      id,
      name: spec.name,
      instances: i18n.t('backup_jobs.instances', { instances: counts.reduce((sum, count) => sum + count, 0), count: counts.length }),
      schedule: spec.is_paused ? <Status tone="warn">{i18n.t('backup_jobs.paused')}</Status> : schedule,
      target: spec.target,
      retention: spec.retention,
      result: poolJob.lastRun ? <RunSummary run={poolJob.lastRun} /> : <Status tone="plain">{i18n.t('backup_jobs.never')}</Status>,
      offsite,
      actions: <JobActions poolJob={poolJob} hostId={jobHostId} offsite={offsite} supportsOffsite={targetHostId !== undefined} />,
    };
  };
  const rows = listPoolJobs(reports).map(toRow);

  const offsiteColumn: Column<JobRow> = {
    id: 'offsite',
    label: i18n.t('offsite.title'),
    width: 124,
    cell: ({ offsite }) =>
      offsite ? (
        <span {...tooltipProps(formatBackupTarget(pool, reports, offsite.copy.target, i18n))}>
          <Status tone={OFFSITE_TONES[offsite.state]}>{i18n.t(`offsite.state.${offsite.state}`)}</Status>
        </span>
      ) : (
        i18n.t('backups.summary.none')
      ),
  };
  const columns: readonly Column<JobRow>[] = [
    { id: 'name', label: i18n.t('backup_jobs.column.job'), sortKey: ({ name }) => name, cell: ({ name }) => <TruncatedText text={name} /> },
    { id: 'instances', label: i18n.t('backup_jobs.column.instances'), width: 112, optional: true, cell: ({ instances }) => instances },
    { id: 'schedule', label: i18n.t('backups.schedule'), cell: ({ schedule }) => schedule },
    {
      id: 'target',
      label: i18n.t('backups.column.target'),
      optional: true,
      cell: ({ target }) => <TruncatedText text={formatBackupTarget(pool, reports, target, i18n)} />,
    },
    { id: 'retention', label: i18n.t('backups.retention'), optional: true, cell: ({ retention }) => <TruncatedText text={formatRetention(retention, i18n)} /> },
    { id: 'result', label: i18n.t('backup_jobs.column.last_run'), width: 168, cell: ({ result }) => result },
    ...(rows.some(({ offsite }) => offsite) ? [offsiteColumn] : []),
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 132, cell: ({ actions }) => <div className={styles.rowActions}>{actions}</div> },
  ];
  const isLoading = hosts.some(({ id, link }) => link.state === 'connected' && !reports.has(id));
  const empty = isLoading ? (
    i18n.t('backups.state.loading')
  ) : (
    <EmptyState icon="backup" title={i18n.t('backup_jobs.none')}>
      {i18n.t('backups.none.line')}
    </EmptyState>
  );
  return (
    <Card title={i18n.t('backup_jobs.title')}>
      <DataTable label={i18n.t('backup_jobs.title')} rows={rows} rowId={({ id }) => id} columns={columns} empty={empty} />
      {rows.length > 0 && <p className={styles.footnote}>{i18n.join(i18n.t('backup_jobs.manual'), i18n.t('backups.unflushed'))}</p>}
    </Card>
  );
}

function JobActions({
  poolJob: { job },
  hostId,
  offsite,
  supportsOffsite,
}: {
  poolJob: PoolJob;
  hostId: string;
  offsite: PoolOffsiteCopy | undefined;
  supportsOffsite: boolean;
}) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const { run, isBusy } = useBackupAction(hostId, 'toast');
  const { id, spec } = job;
  return (
    <>
      <RunBackupButton hostId={hostId} job={job} label={i18n.t('backups.run')} />
      <MenuButton
        compact
        label={i18n.t('backup_jobs.more', { name: spec.name })}
        actions={[
          { label: i18n.t('backup_jobs.history'), run: () => openDialog({ kind: 'backup_runs', job: id, name: spec.name }) },
          { label: i18n.t('backup_jobs.edit'), run: () => openDialog({ kind: 'backup_job', job }) },
          {
            label: i18n.t('offsite.open'),
            disabledReason: supportsOffsite ? undefined : i18n.t('backup_targets.no_host'),
            run: () => openDialog({ kind: 'offsite_copy', host: hostId, job, copy: offsite?.copy }),
          },
          { label: i18n.t('restore_tests.schedule'), run: () => openDialog({ kind: 'restore_test_schedule', job }) },
          {
            label: i18n.t(spec.is_paused ? 'backup_jobs.resume' : 'backup_jobs.pause'),
            disabledReason: isBusy ? i18n.t('backups.busy') : undefined,
            run: () => void run({ kind: 'save_job', id, spec: { ...spec, is_paused: !spec.is_paused } }),
          },
          { label: i18n.t('backup_jobs.delete'), isDanger: true, separated: true, run: () => openDialog({ kind: 'delete_backup_job', job, host: hostId }) },
        ]}
      />
    </>
  );
}
