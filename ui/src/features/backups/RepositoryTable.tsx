import type { BackupDestination, BackupProgress, BackupStatus, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { summarizeBackups, type BackupCoverage, type BackupReport, type BackupReports, type BackupSummary } from '../../domain/backupCoverage';
import { backupTargetOf, chooseRestoreHost, formatBackupTarget, listBackupHosts, listRepositories } from '../../domain/backups';
import { createHostNamer } from '../../domain/displayNames';
import { formatAge } from '../../domain/format';
import { isRestoreStalled } from '../../domain/restoring';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, Status } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { SummaryResult, WorkStatus } from './BackupResult';
import styles from './Backups.module.css';
import { TruncatedText } from './TruncatedText';
import { useBackupAction } from './useBackupAction';

interface HostRow {
  readonly host: PoolHost;
  readonly report: BackupReport | undefined;
  readonly summary: BackupSummary;
  /** Undefined in the only row of a host without a repository. */
  readonly repository: { readonly target: BackupDestination; readonly check: BackupStatus['check'] } | undefined;
}

/** Each host's backup repositories, with their targets and last checks, and what the host is writing. */
export function RepositoryTable({ coverage, reports }: { coverage: readonly BackupCoverage[]; reports: BackupReports }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const namer = createHostNamer(i18n);
  const rows = listBackupHosts(pool.hosts.values()).flatMap((host): HostRow[] => {
    const report = reports.get(host.id);
    const summary = summarizeBackups(coverage.filter((entry) => entry.host.id === host.id));
    const [first, ...others] = listRepositories(report?.status);
    return [first, ...others].map((repository) => ({ host, report, summary, repository }));
  });
  const renderTarget = ({ repository }: HostRow) => repository && <TruncatedText text={formatBackupTarget(pool, reports, repository.target, i18n)} />;
  const rowId = ({ host, repository }: HostRow) => [host.id, repository?.target.machine, repository?.target.folder].join(' ');
  const columns: readonly Column<HostRow>[] = [
    {
      id: 'host',
      label: i18n.t('backups.column.host'),
      sortKey: ({ host }) => namer.title(host),
      cell: ({ host }) => (
        <Link kind="name" to={{ page: 'host', id: host.id }}>
          {namer.title(host)}
        </Link>
      ),
    },
    {
      id: 'result',
      label: i18n.t('backups.column.result'),
      sortKey: ({ summary }) => summary.failed + summary.blocked + summary.overdue,
      descendingFirst: true,
      cell: (row) => <HostResult row={row} />,
    },
    { id: 'target', label: i18n.t('backups.column.target'), cell: renderTarget },
    { id: 'check', label: i18n.t('backups.column.check'), width: 124, optional: true, cell: ({ repository }) => <CheckResult check={repository?.check} /> },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 160, cell: (row) => <HostActions row={row} /> },
  ];
  return (
    <Card title={i18n.t('backup_jobs.repositories')}>
      <DataTable label={i18n.t('backup_jobs.repositories')} rows={rows} rowId={rowId} columns={columns} empty={i18n.t('backups.no_host')} />
    </Card>
  );
}

function describeWork({ name, is_restore: isRestore }: BackupProgress, i18n: I18n): string {
  if (!isRestore) return i18n.t('backups.work', { name });
  return name === '' ? i18n.t('backups.work.restore') : i18n.t('backups.work.restore.named', { name });
}

function HostResult({ row: { host, report, summary } }: { row: HostRow }) {
  const i18n = useI18n();
  const stalledName = useSession().pool((state) => state.pool.instances.get(host.id)?.find(isRestoreStalled)?.spec.name);
  if (host.link.state !== 'connected') return <Status tone="warn">{i18n.t('backups.host.unreachable')}</Status>;
  if (!report) return <Status tone="plain">{i18n.t('backups.state.loading')}</Status>;
  const { status } = report;
  if (!status) return <Status tone="warn">{i18n.t('backups.state.unknown')}</Status>;
  if (stalledName !== undefined) return <Status tone="warn">{i18n.t('problem.restore_stalled', { name: stalledName })}</Status>;
  if (status.work) return <WorkStatus work={status.work} text={describeWork(status.work, i18n)} />;
  if (status.settings_problem) return <Status tone="no">{i18n.t('backups.host.suspended')}</Status>;
  if (summary.scheduled === 0 && !backupTargetOf(status))
    return <Status tone={summary.unprotected > 0 ? 'warn' : 'plain'}>{i18n.t('backups.host.disabled')}</Status>;
  return summary.scheduled === 0 ? <Status tone="plain">{i18n.t('backups.host.idle')}</Status> : <SummaryResult summary={summary} />;
}

function CheckResult({ check }: { check: BackupStatus['check'] }) {
  const i18n = useI18n();
  const now = useNow(10_000);
  if (!check) return null;
  if (check.is_running) return <Status tone="accent">{i18n.t('backups.check.state.running')}</Status>;
  if (check.damage) return <Status tone="no">{i18n.t('backups.check.state.damaged')}</Status>;
  if (check.problem) return <Status tone="warn">{i18n.t('backups.check.state.failed')}</Status>;
  return check.checked_at === undefined ? i18n.t('backups.check.state.never') : formatAge(new Date(check.checked_at), new Date(now), i18n.locale);
}

function HostActions({ row: { host, report } }: { row: HostRow }) {
  const session = useSession();
  const i18n = useI18n();
  const { run, isBusy } = useBackupAction(host.id, 'toast');
  const restoreHostId = session.pool((state) => chooseRestoreHost(state.pool.hosts.values())?.id);
  const { openDialog } = session.view.getState();
  const hostName = createHostNamer(i18n).within(host);
  if (host.link.state !== 'connected') {
    return (
      <div className={styles.rowActions}>
        <Button
          small
          disabledReason={restoreHostId === undefined ? i18n.t('backups.no_host') : undefined}
          onClick={() => openDialog({ kind: 'restore', host: restoreHostId ?? '', fromOtherHost: true })}
        >
          {i18n.t('backups.restore.lost')}
        </Button>
      </div>
    );
  }
  const status = report?.status;
  const suspendedReason = status?.settings_problem && i18n.t('problem.backup_settings_unreadable');
  const manageReason = !backupTargetOf(status) ? i18n.t('backups.unset', { host: hostName }) : isBusy ? i18n.t('backups.busy') : undefined;
  return (
    <div className={styles.rowActions}>
      <MenuButton
        compact
        label={i18n.t('backups.more', { host: hostName })}
        actions={[
          { label: i18n.t('backups.restore'), disabledReason: suspendedReason, run: () => openDialog({ kind: 'restore', host: host.id }) },
          {
            label: i18n.t('backups.check.now'),
            disabledReason: manageReason ?? (status?.check?.is_running ? i18n.t('backups.check.running') : undefined),
            run: () => void run({ kind: 'check' }),
          },
        ]}
      />
    </div>
  );
}
