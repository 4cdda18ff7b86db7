import type { BackupJob } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { useBackupAction } from './useBackupAction';

interface RunBackupButtonProps {
  hostId: string;
  label: string;
  /** The job to run. Without it, the host repeats its failed backups. */
  job?: BackupJob;
}

/** Runs a job now, or repeats a host's failed backups. */
export function RunBackupButton({ hostId, label, job }: RunBackupButtonProps) {
  const session = useSession();
  const i18n = useI18n();
  const { run, isBusy } = useBackupAction(hostId, 'toast');
  const start = async () => {
    const host = session.pool.getState().pool.hosts.get(hostId);
    if (!host || !(await run(job ? { kind: 'run_job', id: job.id } : { kind: 'retry' }))) return;
    const { show } = session.toasts.getState();
    if (job) show({ kind: 'said', message: { key: 'backup_jobs.started', values: { name: job.spec.name } } });
    else show({ kind: 'said', message: { key: 'backup_jobs.retried', values: { host: createHostNamer(i18n).within(host) } } });
  };
  return (
    <Button small disabledReason={isBusy ? i18n.t('backups.busy') : undefined} onClick={() => void start()}>
      {label}
    </Button>
  );
}
