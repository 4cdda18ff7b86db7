import type { RemoteTarget } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import type { BackupReports } from '../../domain/backupCoverage';
import { listPoolJobs } from '../../domain/backupJobs';
import { summarizeLock } from '../../domain/backupLocks';
import { chooseTargetHost, formatRemoteLocation, listJobsUsing, listRemoteTargets } from '../../domain/backupTargets';
import { formatNameList } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, Status } from '../../primitives/Page';
import { useSession } from '../../session';
import styles from './Backups.module.css';
import { TruncatedText } from './TruncatedText';

const LOCK_TONES = { proven: 'ok', unproven: 'warn', failing: 'no' } as const;

/** The pool's S3 and SFTP targets. */
export function RemoteTargetTable({ reports }: { reports: BackupReports }) {
  const session = useSession();
  const i18n = useI18n();
  const { openDialog } = session.view.getState();
  const hosts = session.pool((state) => state.pool.hosts);
  const host = chooseTargetHost({ hosts }, reports)?.id;
  const noHostReason = host === undefined ? i18n.t('backup_targets.no_host') : undefined;
  const jobs = listPoolJobs(reports).map(({ job }) => job);
  const usersOf = (target: RemoteTarget) => {
    const names = listJobsUsing(target, jobs, reports).map(({ spec }) => spec.name);
    return names.length === 0 ? undefined : formatNameList(names, i18n);
  };
  const open = (target?: RemoteTarget) => openDialog(host === undefined ? undefined : { kind: 'backup_target', host, ...(target && { target }) });

  const findLockObstacle = ({ spec }: RemoteTarget) => (spec.s3 ? noHostReason : i18n.t('backup_lock.only_s3'));
  const lockCell = (target: RemoteTarget) => {
    const lock = summarizeLock(reports, target);
    return lock ? (
      <Status tone={LOCK_TONES[lock.state]}>{i18n.t(`backup_lock.state.${lock.state}`, { count: lock.days })}</Status>
    ) : (
      i18n.t('backup_lock.state.none')
    );
  };

  const menu = (target: RemoteTarget) => {
    const users = usersOf(target);
    return (
      <div className={styles.rowActions}>
        <MenuButton
          compact
          label={i18n.t('backup_targets.more', { name: target.spec.name })}
          actions={[
            { label: i18n.t('backup_targets.edit'), disabledReason: noHostReason, run: () => open(target) },
            {
              label: i18n.t('backup_lock.open'),
              disabledReason: findLockObstacle(target),
              run: () => openDialog(host === undefined ? undefined : { kind: 'backup_target_lock', host, target, days: summarizeLock(reports, target)?.days }),
            },
            {
              label: i18n.t('backup_targets.delete'),
              isDanger: true,
              separated: true,
              disabledReason: users === undefined ? noHostReason : i18n.t('backup_targets.in_use', { jobs: users }),
              run: () => openDialog(host === undefined ? undefined : { kind: 'delete_backup_target', host, target }),
            },
          ]}
        />
      </div>
    );
  };
  const columns: readonly Column<RemoteTarget>[] = [
    { id: 'name', label: i18n.t('backups.column.target'), sortKey: ({ spec }) => spec.name, cell: ({ spec }) => <TruncatedText text={spec.name} /> },
    { id: 'kind', label: i18n.t('backup_targets.kind'), width: 80, cell: ({ spec }) => (spec.s3 ? 'S3' : 'SFTP') },
    { id: 'location', label: i18n.t('backup_targets.location'), cell: ({ spec }) => <TruncatedText text={formatRemoteLocation(spec)} /> },
    { id: 'lock', label: i18n.t('backup_lock.column'), width: 170, cell: lockCell },
    {
      id: 'jobs',
      label: i18n.t('backup_targets.used_by'),
      optional: true,
      cell: (target) => <TruncatedText text={usersOf(target) ?? i18n.t('backups.host.disabled')} />,
    },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 56, cell: menu },
  ];
  const add = (
    <Button small icon="plus" disabledReason={noHostReason} onClick={() => open()}>
      {i18n.t('backup_targets.add')}
    </Button>
  );
  return (
    <Card title={i18n.t('backup_targets.title')} actions={add}>
      <DataTable
        label={i18n.t('backup_targets.title')}
        rows={listRemoteTargets(reports)}
        rowId={({ id }) => id}
        columns={columns}
        empty={i18n.t('backup_targets.none')}
      />
    </Card>
  );
}
