import type { ReactNode } from 'react';

import type { ApiError, InstanceBackup, PoolHost, RemoteTarget } from '../../api/generated/contract';
import { failureOf, type BackupReport, type BackupReports } from '../../domain/backupCoverage';
import { listCoveredInstances, listPoolJobs } from '../../domain/backupJobs';
import { summarizeLock } from '../../domain/backupLocks';
import { listBackupHosts } from '../../domain/backups';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { describeError } from '../../domain/errors';
import { NO_INSTANCES } from '../../domain/pool';
import { describeRestoreStall } from '../../domain/restoring';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { Disclosure } from '../../primitives/Panel';
import { useSession } from '../../session';
import { DamageItem } from './DamageItem';
import { hasRestoreTestProblem, RestoreTestProblem } from './RestoreTestProblem';
import { RunBackupButton } from './RunBackupButton';
import { useBackupAction } from './useBackupAction';
import type { RestorePoints } from './useRestorePoints';

/** Lists everything that is wrong with the hosts' backups, with cause and remedy. Renders nothing if all is well. */
export function BackupProblems({ reports, restorePoints }: { reports: BackupReports; restorePoints: RestorePoints }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const hosts = listBackupHosts(pool.hosts.values());
  const namer = createHostNamer(i18n);
  const onOwnDisk = hosts.filter(({ id }) => reports.get(id)?.status?.is_on_own_disk);

  const listProblems = (hostId: string, host: string, { status, error }: BackupReport): readonly ReactNode[] => {
    const errorItem = (key: 'unreadable' | 'settings' | 'check' | 'prune' | 'listing', cause: ApiError | undefined, actions?: ReactNode) =>
      cause && <ErrorItem key={`${hostId} ${key}`} title={i18n.t(`backups.problem.${key}`, { host })} error={cause} actions={actions} />;
    const retryListing = (
      <Button small onClick={restorePoints.reload}>
        {i18n.t('backups.restore.again')}
      </Button>
    );
    const failures = groupByCause(status?.instances ?? []);
    return [
      errorItem('unreadable', error),
      errorItem('settings', status?.settings_problem),
      ...failures.map(({ cause, names }) => (
        <ErrorItem
          key={`${hostId} ${cause.message}`}
          title={i18n.t('backups.problem.backup', { names: formatNameList(names, i18n), host })}
          error={cause}
          note={i18n.t('backups.failed')}
          actions={<RunBackupButton hostId={hostId} label={i18n.t('backups.retry')} />}
        />
      )),
      ...(status?.failed ?? []).map(({ name, problem }, index) => (
        <ErrorItem
          key={`${hostId} restore ${String(index)}`}
          title={name === '' ? i18n.t('backups.problem.restore', { host }) : i18n.t('backups.problem.restore.named', { name, host })}
          error={problem}
          actions={status?.failed && <RetryRestoreButton hostId={hostId} name={status.failed.length === 1 && name !== '' ? name : undefined} />}
        />
      )),
      status?.check?.damage && (
        <DamageItem key={`${hostId} damage`} hostId={hostId} hostName={host} damage={status.check.damage} isChecking={status.check.is_running} />
      ),
      ...(status?.instances ?? [])
        .filter(hasRestoreTestProblem)
        .map((record) => <RestoreTestProblem key={`${hostId} test ${record.instance}`} record={record} />),
      errorItem('check', status?.check?.problem),
      errorItem('prune', status?.untidy),
      errorItem('listing', restorePoints.errors.get(hostId), retryListing),
    ].filter(Boolean);
  };

  const jobs = listPoolJobs(reports);
  const listJobProblems = (host: PoolHost, { status }: BackupReport): readonly ReactNode[] => {
    const affectedJobs = jobs.map(({ job }) => job).filter(({ spec }) => listCoveredInstances(spec, pool, host).length > 0);
    return affectedJobs.flatMap(({ id, spec: { name } }) => {
      const cause = status?.jobs?.find(({ job }) => job.id === id)?.problem;
      // Once a run has failed for this reason, the failed backups report it.
      if (!cause || status.instances.some(({ problem }) => problem?.message === cause.message)) return [];
      const retry = <RunBackupButton hostId={host.id} label={i18n.t('backups.restore.again')} />;
      return [<ErrorItem key={`${host.id} ${id}`} title={i18n.t('backup_jobs.problem', { host: namer.title(host), name })} error={cause} actions={retry} />];
    });
  };

  const listOffsiteProblems = (hostId: string, host: string, { status }: BackupReport): readonly ReactNode[] =>
    (status?.jobs ?? []).flatMap(({ job: { id, spec }, offsite }) => {
      const [key, values] = [`${hostId} offsite ${id}`, { host, name: spec.name }];
      const retry = <RunBackupButton hostId={hostId} label={i18n.t('backups.restore.again')} />;
      if (offsite?.problem)
        return [
          <ErrorItem key={key} title={i18n.t('offsite.problem', values)} error={offsite.problem} note={i18n.t('offsite.problem.note')} actions={retry} />,
        ];
      if (!offsite?.is_late) return [];
      return [
        <Item key={key} icon="warning" tone="warn" title={i18n.t('offsite.late', values)}>
          {i18n.t('offsite.late.line')}
        </Item>,
      ];
    });

  const listLockProblems = (hostId: string, host: string, { status }: BackupReport): readonly ReactNode[] => {
    const item = ({ id, spec }: RemoteTarget) => {
      const [key, values] = [`${hostId} lock ${id}`, { host, name: spec.name }];
      const problem = status?.target_locks?.find(({ target }) => target === id)?.problem;
      if (problem) return [<ErrorItem key={key} title={i18n.t('backup_lock.problem', values)} error={problem} />];

      if (status?.target_locks || !summarizeLock(reports, { id })) return [];
      return [
        <Item key={key} icon="warning" tone="warn" title={i18n.t('backup_lock.late', values)}>
          {i18n.t('backup_lock.late.line')}
        </Item>,
      ];
    };
    return (status?.remote_targets ?? []).flatMap(item);
  };

  const listStalledRestores = (hostId: string): readonly ReactNode[] =>
    (pool.instances.get(hostId) ?? NO_INSTANCES).flatMap((instance) => {
      const stall = describeRestoreStall(instance);
      if (!stall) return [];
      return [
        <Item key={`${hostId} stall ${instance.id}`} icon="warning" tone="warn" title={i18n.t('problem.restore_stalled', { name: instance.spec.name })}>
          {i18n.format(stall)}
        </Item>,
      ];
    });

  const problems = hosts.flatMap((host) => {
    const report = reports.get(host.id);
    return report
      ? [
          ...listStalledRestores(host.id),
          ...listJobProblems(host, report),
          ...listProblems(host.id, namer.within(host), report),
          ...listOffsiteProblems(host.id, namer.within(host), report),
          ...listLockProblems(host.id, namer.within(host), report),
        ]
      : [];
  });
  if (problems.length + onOwnDisk.length === 0) return null;
  return (
    <Card title={i18n.t('backups.problems')}>
      <Items>
        {problems}
        {onOwnDisk.length > 0 && (
          <Item icon="warning" tone="warn" title={i18n.t('backups.problem.own_disk', { hosts: formatNameList(onOwnDisk.map(namer.within), i18n) })}>
            {i18n.t('backups.own_disk')}
          </Item>
        )}
      </Items>
    </Card>
  );
}

/** Groups failed backups, because an unavailable target fails all of them for the same reason. */
function groupByCause(records: readonly InstanceBackup[]) {
  const groups = new Map<string, { cause: ApiError; names: string[] }>();
  for (const record of records) {
    const [name, problem] = [record.name, failureOf(record)];
    if (problem) groups.set(problem.message, { cause: problem, names: [...(groups.get(problem.message)?.names ?? []), name] });
  }
  return [...groups.values()];
}

function ErrorItem({ title, error, note, actions }: { title: string; error: ApiError; note?: string; actions?: ReactNode }) {
  const i18n = useI18n();
  const { cause, remedy, details } = describeError(error, i18n);
  return (
    <Item icon="error" tone="no" title={title} trailing={actions}>
      {i18n.join(cause, remedy, note)}
      <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
    </Item>
  );
}

/** Retries all of a host's failed restores. `name` is the instance's, if there is only one. */
function RetryRestoreButton({ hostId, name }: { hostId: string; name: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const { run, isBusy } = useBackupAction(hostId, 'toast');
  const retry = async () => {
    if (await run({ kind: 'again' })) session.restores.track({ host: hostId, name });
  };
  return (
    <Button small disabledReason={isBusy ? i18n.t('backups.busy') : undefined} onClick={() => void retry()}>
      {i18n.t('backups.restore.retry')}
    </Button>
  );
}
