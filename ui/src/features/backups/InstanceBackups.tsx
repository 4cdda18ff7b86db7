import type { Instance, PoolHost } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { backupCoverageOf, type BackupCoverage, type BackupReports } from '../../domain/backupCoverage';
import { jobCovers, listJobTargets, listPoolJobs } from '../../domain/backupJobs';
import { chooseRestoreHost, formatBackupTarget, formatRetention, isOnlyOnOwnDisk } from '../../domain/backups';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatAge, formatMib } from '../../domain/format';
import { formatSchedule } from '../../i18n/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Columns, EmptyState } from '../../primitives/Page';
import { Actions, Fact, Facts, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { AddToJobButton } from './AddToJobButton';
import { InstanceResult } from './BackupResult';
import styles from './Backups.module.css';
import { ErrorNotice } from './ErrorNotice';
import { RestorePointTable } from './RestorePointTable';
import { RestoreTestSummary } from './RestoreTestResult';
import { RestoreTestsCard } from './RestoreTestsCard';
import { RunBackupButton } from './RunBackupButton';
import { useRestorePoints } from './useRestorePoints';

/** One instance's backup status and restore points. */
export function InstanceBackups({ host, instance }: { host: PoolHost; instance: Instance }) {
  const i18n = useI18n();
  const reports = useBackupReports('foreground');
  const coverage = backupCoverageOf(host, instance, reports);
  if (coverage.state === 'diskless') {
    return (
      <Card>
        <EmptyState icon="backup" title={i18n.t('backups.state.diskless')}>
          {i18n.t('backups.diskless')}
        </EmptyState>
      </Card>
    );
  }
  if (host.link.state !== 'connected') {
    return (
      <>
        <UnreachableHost coverage={coverage} reports={reports} />
        <RestorePointsCard coverage={coverage} reports={reports} />
      </>
    );
  }
  const main = (
    <>
      <RestorePointsCard coverage={coverage} reports={reports} />
      {coverage.record && <RestoreTestsCard coverage={coverage} record={coverage.record} reports={reports} />}
    </>
  );
  return <Columns main={main} aside={<StatusCard coverage={coverage} reports={reports} />} />;
}

/** Offers a restore on another host, or shows its progress. */
function UnreachableHost({ coverage: { host, instance }, reports }: { coverage: BackupCoverage; reports: BackupReports }) {
  const session = useSession();
  const i18n = useI18n();
  const hosts = session.pool((state) => state.pool.hosts);
  const namer = createHostNamer(i18n);
  const restoreHost = chooseRestoreHost(hosts.values());
  // A host does not know the name of another host's instance until it is restored, so any restore may be this one,
  // except that of an instance that it already has.
  const instances = session.pool((state) => state.pool.instances);
  const restoringHost = [...hosts.values()].find(({ id }) => {
    const work = reports.get(id)?.status?.work;
    return work?.is_restore && !instances.get(id)?.some(({ spec, restoring }) => restoring && spec.name === work.name);
  });
  const action = restoringHost ? (
    <Progress
      text={i18n.t('backups.unreachable.work', { host: namer.within(restoringHost) })}
      percent={reports.get(restoringHost.id)?.status?.work?.percent ?? null}
    />
  ) : (
    restoreHost && (
      <Button
        icon="backup"
        onClick={() => session.view.getState().openDialog({ kind: 'restore', host: restoreHost.id, instance: instance.id, fromOtherHost: true })}
      >
        {i18n.t('backups.unreachable.open', { host: namer.within(restoreHost) })}
      </Button>
    )
  );
  return (
    <Card>
      <EmptyState icon="warning" title={i18n.t('backups.host.unreachable')} actions={action}>
        {i18n.t('backups.unreachable', { host: namer.title(host) })}
      </EmptyState>
    </Card>
  );
}

function StatusCard({ coverage, reports }: { coverage: BackupCoverage; reports: BackupReports }) {
  const session = useSession();
  const i18n = useI18n();
  const now = useNow(10_000);
  const pool = session.pool((state) => state.pool);
  const { openDialog } = session.view.getState();
  const { host, instance, record, state, error } = coverage;
  const status = reports.get(host.id)?.status;
  const jobs = status?.jobs ? listPoolJobs(reports).filter(({ job }) => jobCovers(job.spec, host, instance)) : [];
  const [firstJob] = jobs;
  const targets = state === 'unprotected' ? [] : listJobTargets(jobs).map((target) => formatBackupTarget(pool, reports, target, i18n));
  return (
    <Card padded title={i18n.t('backups.status')} actions={<Link to={{ page: 'backups' }}>{i18n.t('backups.all')}</Link>}>
      <Facts>
        <Fact name={i18n.t('backups.column.result')}>
          <InstanceResult coverage={coverage} work={status?.work} />
        </Fact>
        {record?.taken_at !== undefined && (
          <>
            <Fact name={i18n.t('backups.column.taken')}>{formatAge(new Date(record.taken_at), new Date(now), i18n.locale)}</Fact>
            <Fact name={i18n.t('backups.column.size')} note={i18n.t('backups.added', { size: formatMib(record.added_mib, i18n.locale) })}>
              {record.size_mib ? formatMib(record.size_mib, i18n.locale) : '–'}
            </Fact>
            {record.restore_test && (
              <Fact name={i18n.t('restore_tests.column.test')}>
                <RestoreTestSummary tests={record.restore_test} now={new Date(now)} />
              </Fact>
            )}
          </>
        )}
        {jobs.map(({ job: { id, spec } }) => (
          <Fact key={id} name={i18n.t('backup_jobs.job', { name: spec.name })} note={formatRetention(spec.retention, i18n)}>
            {spec.is_paused ? i18n.t('backup_jobs.paused') : formatSchedule(spec.schedule, i18n)}
          </Fact>
        ))}
        {targets.length > 0 && <Fact name={i18n.t('backups.column.target')}>{formatNameList(targets, i18n)}</Fact>}
      </Facts>
      <ErrorNotice error={error} />
      {state === 'unprotected' && <p>{i18n.t('backups.excluded')}</p>}
      {targets.length > 0 && isOnlyOnOwnDisk(status, instance.id) && <Notice tone="warn">{i18n.t('backups.own_disk')}</Notice>}
      {status && !status.settings_problem && (
        <Actions>
          <Button small onClick={() => openDialog({ kind: 'back_up', id: instance.id })}>
            {i18n.t('backups.now')}
          </Button>
          {jobs.map(({ job }) => (
            <RunBackupButton key={job.id} hostId={host.id} job={job} label={i18n.t('backup_jobs.run.named', { name: job.spec.name })} />
          ))}
          {firstJob ? (
            <Button small onClick={() => openDialog({ kind: 'backup_job', job: firstJob.job })}>
              {i18n.t('backup_jobs.edit')}
            </Button>
          ) : (
            <AddToJobButton coverage={coverage} reports={reports} />
          )}
        </Actions>
      )}
      {targets.length > 0 && <p className={styles.note}>{i18n.t('backups.unflushed')}</p>}
    </Card>
  );
}

function RestorePointsCard({ coverage, reports }: { coverage: BackupCoverage; reports: BackupReports }) {
  const i18n = useI18n();
  const { byInstance, hostNames, loading, errors, reload } = useRestorePoints(reports);
  const error = errors.get(coverage.host.id);
  const points = byInstance.get(coverage.instance.id) ?? [];
  // Hosts outside the cluster network do not know each other's backups.
  if (points.length === 0 && coverage.host.link.state !== 'connected') return null;
  const empty = error ? (
    <>
      <ErrorNotice error={error} />
      <Button onClick={reload}>{i18n.t('backups.restore.again')}</Button>
    </>
  ) : (
    i18n.t(coverage.state === 'loading' || loading.has(coverage.host.id) ? 'backups.restore.opening' : 'backups.points.none')
  );
  return (
    <Card title={i18n.t('backups.points')}>
      <RestorePointTable label={i18n.t('backups.points')} points={points} hostNames={hostNames} empty={empty} onChange={reload} />
    </Card>
  );
}
