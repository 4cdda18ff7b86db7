import { useEffect, useState } from 'react';

import type { BackupRun } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { listJobHosts, mergeRuns, RESULT_STATES, resultStateOf, type PoolRun, type RunResult } from '../../domain/backupJobs';
import { listBackupHosts } from '../../domain/backups';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatDateTime, formatMib } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Card, Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useCloseDialog } from '../../session/useCloseDialog';
import { RunSummary } from './BackupResult';
import styles from './Backups.module.css';
import { ErrorNotice } from './ErrorNotice';

const RESULT_TONES = { failed: 'no', queued: 'accent', succeeded: 'ok' } as const;

/** Fetches each host's part of a job's runs, again whenever a report changes. A host that fails has no entry. */
function useRunParts(jobId: string): ReadonlyMap<string, readonly BackupRun[]> | undefined {
  const session = useSession();
  const reports = useBackupReports('foreground');
  const [parts, setParts] = useState<ReadonlyMap<string, readonly BackupRun[]>>();
  useEffect(() => {
    let isCurrent = true;
    const requests = listJobHosts(session.pool.getState().pool, reports).map(({ id }) =>
      session.platform.call('host_backups', { machine: id, action: { kind: 'list_runs', id: jobId } }).then(
        ({ runs = [] }) => [[id, runs] as const],
        () => [],
      ),
    );
    void Promise.all(requests).then((responses) => {
      if (isCurrent) setParts(new Map(responses.flat()));
    });
    return () => {
      isCurrent = false;
    };
  }, [session, reports, jobId]);
  return parts;
}

/** The runs of a job on all hosts, with the result for each instance. */
export function RunHistoryDialog({ jobId, name }: { jobId: string; name: string }) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const parts = useRunParts(jobId);
  const [openRunId, setOpenRunId] = useState<string | undefined>(undefined);
  const close = useCloseDialog();
  const runs = mergeRuns(parts ?? []);
  // A host's own job has the ID of its agent, and runs nowhere else.
  const owners = [...hosts.values()].filter(({ host }) => host?.id === jobId);
  const missing = (owners.length > 0 ? owners : listBackupHosts(hosts.values())).filter(({ id }) => parts && !parts.has(id));
  return (
    <Dialog sheet wide title={i18n.t('backup_jobs.history.of', { name })} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <div className={styles.runs}>
        {missing.length > 0 && (
          <Notice tone="warn">{i18n.t('backup_jobs.history.missing', { hosts: formatNameList(missing.map(createHostNamer(i18n).within), i18n) })}</Notice>
        )}
        {runs.length === 0 && <p>{i18n.t(parts ? 'backup_jobs.history.none' : 'backups.state.loading')}</p>}
        {runs.map((run, index) => {
          const isOpen = openRunId === undefined ? index === 0 : openRunId === run.id;
          return (
            <Card key={run.id}>
              <button type="button" className={styles.run} aria-expanded={isOpen} onClick={() => setOpenRunId(isOpen ? '' : run.id)}>
                <b>{formatDateTime(new Date(run.scheduledAt), i18n.locale)}</b>
                <RunNotes run={run} />
                <RunSummary run={run} />
              </button>
              {isOpen && <RunResults results={run.results} />}
            </Card>
          );
        })}
      </div>
    </Dialog>
  );
}

/** Says what the run's summary alone would hide: a run stays open until the next one, for retries and new instances. */
function RunNotes({ run: { isManual, results } }: { run: PoolRun }) {
  const i18n = useI18n();
  const added = results.filter((result) => result.is_added_later).length;
  const retried = results.filter((result) => result.earlier_problem).length;

  const notes = [
    isManual && i18n.t('backup_jobs.run.manual'),
    added > 0 && i18n.t('backup_jobs.run.added_later', { number: added }),
    retried > 0 && i18n.t('backup_jobs.run.retried', { number: retried }),
  ];
  return <small>{notes.filter(Boolean).join(' · ')}</small>;
}

function RunResults({ results }: { results: readonly RunResult[] }) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const hostName = ({ hostId }: RunResult) => {
    const host = hosts.get(hostId);
    return host && createHostNamer(i18n).title(host);
  };
  const columns: readonly Column<RunResult>[] = [
    {
      id: 'name',
      label: i18n.t('backups.restore.instance'),
      sortKey: ({ name }) => name,
      cell: (result) => (
        <>
          {result.name} <small>{[hostName(result), result.is_added_later && i18n.t('backup_jobs.result.added_later')].filter(Boolean).join(' · ')}</small>
        </>
      ),
    },
    {
      id: 'result',
      label: i18n.t('backup_jobs.column.result'),
      width: 112,
      sortKey: (result) => RESULT_STATES.indexOf(resultStateOf(result)),
      cell: (result) => <Status tone={RESULT_TONES[resultStateOf(result)]}>{i18n.t(`backups.state.${resultStateOf(result)}`)}</Status>,
    },
    {
      id: 'finished',
      label: i18n.t('backup_jobs.column.finished'),
      width: 160,
      cell: ({ finished_at: at }) => (at === undefined ? '–' : formatDateTime(new Date(at), i18n.locale)),
    },
    {
      id: 'added',
      label: i18n.t('backups.column.added'),
      width: 92,
      align: 'end',
      cell: (result) => (resultStateOf(result) === 'succeeded' ? formatMib(result.added_mib, i18n.locale) : '–'),
    },
  ];
  const problemOf = (result: RunResult) => result.problem ?? result.earlier_problem;
  const problems = results.flatMap((result) => problemOf(result) ?? []);
  const causes = new Map(problems.map((problem) => [problem.message, problem]));
  const namesWith = (message: string) =>
    results
      .filter((result) => problemOf(result)?.message === message)
      .map(({ name, problem }) => (problem ? name : i18n.t('backup_jobs.result.retried', { name })));
  return (
    <>
      {[...causes].map(([message, error]) => (
        <div key={message} className={styles.runError}>
          <ErrorNotice error={error} title={formatNameList(namesWith(message), i18n)} />
        </div>
      ))}
      <DataTable
        label={i18n.t('backup_jobs.results')}
        rows={results}
        rowId={({ instance }) => instance}
        columns={columns}
        initialSort={{ column: 'result', descending: false }}
        empty={null}
      />
    </>
  );
}
