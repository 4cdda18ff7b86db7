import type { OpenDialog } from '../../session/view';
import { BackUpDialog } from './BackUpDialog';
import { DeleteJobDialog } from './DeleteJobDialog';
import { BackupFilesDialog } from './files/BackupFilesDialog';
import { JobDialog } from './JobDialog';
import { GiveUpDialog } from './LostInstances';
import { OffsiteCopyDialog } from './OffsiteCopyDialog';
import { PoolRestoreDialog, PoolRestoreProblemsDialog } from './PoolRestoreDialog';
import { RecoveryKeyDialog } from './RecoveryKeyDialog';
import { DeleteRemoteTargetDialog, RemoteTargetDialog } from './RemoteTargetDialog';
import { ReplaceKeyDialog } from './ReplaceKeyDialog';
import { RestoreDialog } from './RestoreDialog';
import { RestoreTestScheduleDialog } from './RestoreTestScheduleDialog';
import { DeleteRestorePointDialog, ExpiryDialog } from './RetentionDialogs';
import { RunHistoryDialog } from './RunHistoryDialog';
import { TargetLockDialog } from './TargetLockDialog';

type BackupDialog = Extract<
  OpenDialog,
  {
    kind:
      | 'back_up'
      | 'backup_job'
      | 'delete_backup_job'
      | 'backup_target'
      | 'delete_backup_target'
      | 'backup_target_lock'
      | 'offsite_copy'
      | 'backup_files'
      | 'backup_expiry'
      | 'delete_restore_point'
      | 'give_up_instance'
      | 'backup_runs'
      | 'restore'
      | 'pool_restore'
      | 'pool_restore_problems'
      | 'restore_test_schedule'
      | 'replace_recovery_key'
      | 'recovery_key';
  }
>;

/** The backup dialogs load together, so that a new recovery key replaces the form that requested it without a gap. */
export function BackupDialogs({ dialog }: { dialog: BackupDialog }) {
  switch (dialog.kind) {
    case 'back_up':
      return <BackUpDialog key={dialog.id} id={dialog.id} />;
    case 'backup_job':
      return <JobDialog key={dialog.job?.id} job={dialog.job} />;
    case 'delete_backup_job':
      return <DeleteJobDialog job={dialog.job} hostId={dialog.host} />;
    case 'backup_files':
      return <BackupFilesDialog key={dialog.backup.backup} request={dialog} />;
    case 'backup_target':
      return <RemoteTargetDialog key={dialog.target?.id} hostId={dialog.host} target={dialog.target} />;
    case 'delete_backup_target':
      return <DeleteRemoteTargetDialog hostId={dialog.host} target={dialog.target} />;
    case 'backup_target_lock':
      return <TargetLockDialog key={dialog.target.id} hostId={dialog.host} target={dialog.target} days={dialog.days} />;
    case 'offsite_copy':
      return <OffsiteCopyDialog key={dialog.job.id} hostId={dialog.host} job={dialog.job} copy={dialog.copy} />;
    case 'backup_expiry':
      return <ExpiryDialog request={dialog} />;
    case 'delete_restore_point':
      return <DeleteRestorePointDialog hostId={dialog.host} point={dialog.point} />;
    case 'give_up_instance':
      return <GiveUpDialog hostId={dialog.host} instance={dialog.instance} />;
    case 'backup_runs':
      return <RunHistoryDialog key={dialog.job} jobId={dialog.job} name={dialog.name} />;
    case 'restore':
      return <RestoreDialog request={dialog} />;
    case 'pool_restore':
      return <PoolRestoreDialog hostId={dialog.host} place={dialog.place} />;
    case 'pool_restore_problems':
      return <PoolRestoreProblemsDialog problems={dialog.problems} />;
    case 'restore_test_schedule':
      return <RestoreTestScheduleDialog key={dialog.job.id} job={dialog.job} />;
    case 'replace_recovery_key':
      return <ReplaceKeyDialog hostId={dialog.host} />;
    case 'recovery_key':
      return <RecoveryKeyDialog hostId={dialog.host} recoveryKey={dialog.key} problem={dialog.problem} otherOutcomes={dialog.others ?? []} />;
  }
}
