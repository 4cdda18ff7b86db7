import { useEffect, useRef } from 'react';

import type { InstanceBackup, RestoreTest, RestoreTestStatus } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import type { BackupCoverage, BackupReports } from '../../domain/backupCoverage';
import { jobCovers, listPoolJobs } from '../../domain/backupJobs';
import { formatDateTime, formatElapsed } from '../../domain/format';
import { findRestoreTestSchedule, isFailure } from '../../domain/restoreTests';
import { formatSchedule } from '../../i18n/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { ErrorNotice } from './ErrorNotice';
import { describeTestError, RestoreTestResult } from './RestoreTestResult';
import styles from './RestoreTests.module.css';
import { TestRestoreButton } from './TestRestoreButton';

interface RestoreTestsCardProps {
  coverage: BackupCoverage;
  record: InstanceBackup;
  reports: BackupReports;
}

/** One instance's restore tests: their schedule, what stands in their way, and their results on all hosts. */
export function RestoreTestsCard({ coverage: { host, instance }, record, reports }: RestoreTestsCardProps) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const tests = record.restore_test;
  const { data, error, reload } = useQuery('host_backups', tests && { machine: host.id, action: { kind: 'list_restore_tests', instance: instance.id } });
  const lastStartedAt = tests?.last?.started_at;
  const listedFor = useRef(lastStartedAt);
  useEffect(() => {
    if (listedFor.current !== lastStartedAt) reload();
    listedFor.current = lastStartedAt;
  }, [lastStartedAt, reload]);
  const results = data?.restore_tests ?? [];

  const jobs = listPoolJobs(reports).flatMap(({ job }) =>
    jobCovers(job.spec, host, instance) ? [{ job, schedule: findRestoreTestSchedule(job.id, reports) }] : [],
  );
  const shown = jobs.find(({ job, schedule }) => schedule && !job.spec.is_paused) ?? jobs[0];
  const time = (at: string | undefined) => (at === undefined ? '–' : formatDateTime(new Date(at), i18n.locale));
  const duration = (ms: number | undefined) => (ms === undefined ? '–' : formatElapsed(ms, i18n.locale));
  const columns: readonly Column<RestoreTest>[] = [
    { id: 'started', label: i18n.t('restore_tests.column.started'), cell: (test) => time(test.started_at) },
    { id: 'result', label: i18n.t('restore_tests.column.result'), width: 140, cell: ({ outcome }) => <RestoreTestResult state={outcome} /> },
    { id: 'backup', label: i18n.t('backups.restore.point'), optional: true, cell: (test) => time(test.backup_taken_at) },
    { id: 'restore', label: i18n.t('restore_tests.column.restore'), width: 104, align: 'end', cell: (test) => duration(test.restore_ms) },
    { id: 'boot', label: i18n.t('restore_tests.column.boot'), width: 96, align: 'end', cell: (test) => duration(test.boot_ms) },
  ];
  const empty = error ? (
    <>
      <ErrorNotice error={error} />
      <Button onClick={reload}>{i18n.t('backups.restore.again')}</Button>
    </>
  ) : (
    i18n.t(data ? 'restore_tests.none' : 'backups.state.loading')
  );
  const actions = (
    <>
      <Button
        small
        disabledReason={shown ? undefined : i18n.t('restore_tests.no_job')}
        onClick={() => shown && openDialog({ kind: 'restore_test_schedule', job: shown.job })}
      >
        {i18n.t('restore_tests.schedule.short')}
      </Button>
      <TestRestoreButton hostId={host.id} record={record} />
    </>
  );
  return (
    <Card
      title={i18n.t('restore_tests.title')}
      hint={tests?.is_scheduled && shown?.schedule ? formatSchedule(shown.schedule, i18n) : i18n.t('restore_tests.unscheduled')}
      actions={actions}
    >
      {tests && <Findings tests={tests} consoleTail={results.find((test) => test.started_at === lastStartedAt)?.console_tail} />}
      <DataTable label={i18n.t('restore_tests.title')} rows={results} rowId={(test) => test.started_at} columns={columns} empty={empty} />
    </Card>
  );
}

/** Explains everything about the tests that is not a pass. */
function Findings({ tests, consoleTail }: { tests: RestoreTestStatus; consoleTail: string | undefined }) {
  const i18n = useI18n();
  const { last, postponed } = tests;
  const outcome = last?.outcome;
  return (
    <div className={styles.findings}>
      {tests.is_running && (
        <p role="status">
          <RestoreTestResult state="running" />
        </p>
      )}
      {postponed && <Notice tone="warn">{i18n.join(i18n.t('restore_tests.postponed'), describeTestError(postponed, i18n))}</Notice>}
      {tests.is_overdue && <Notice tone="no">{i18n.t('restore_tests.overdue')}</Notice>}
      {isFailure(outcome) && (
        <Notice tone="no">{i18n.join(last?.problem && describeTestError(last.problem, i18n), i18n.t(`restore_tests.${outcome}.remedy`))}</Notice>
      )}
      {outcome === 'inconclusive' && <Notice tone="warn">{i18n.t('restore_tests.inconclusive.remedy')}</Notice>}
      {consoleTail !== undefined && (
        <Disclosure title={i18n.t('restore_tests.console')}>
          <pre className={styles.console}>{consoleTail}</pre>
        </Disclosure>
      )}
    </div>
  );
}
