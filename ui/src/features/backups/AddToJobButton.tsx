import type { BackupCoverage, BackupReports } from '../../domain/backupCoverage';
import { listPoolJobs, runsOn } from '../../domain/backupJobs';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import type { OpenDialog } from '../../session/view';

/** Opens the form that can get an instance backed up: an existing job with the instance added, or a new job. */
export function AddToJobButton({ coverage: { host, instance }, reports }: { coverage: BackupCoverage; reports: BackupReports }) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const chooseDialog = (): OpenDialog => {
    const job = listPoolJobs(reports).find(({ job: { spec } }) => spec.selection && !spec.is_paused && runsOn(spec, host.host?.id))?.job;
    if (!job?.spec.selection) return { kind: 'backup_job' };
    const selection = { ...job.spec.selection, instances: [...job.spec.selection.instances, instance.id] };
    return { kind: 'backup_job', job: { ...job, spec: { ...job.spec, selection } } };
  };
  return (
    <Button small onClick={() => openDialog(chooseDialog())}>
      {i18n.t('backup_jobs.add')}
    </Button>
  );
}
