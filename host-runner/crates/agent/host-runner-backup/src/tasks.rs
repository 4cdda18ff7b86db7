//! Reports backups and restores to the task log, and retries the restores.

use std::time::Duration;

use api::{ApiError, ErrorCode, TaskKind, TaskStepKind};
use uuid::Uuid;

use super::restore_queue::PendingRestore;
use super::{BackupError, BackupManager, lock};
use crate::state::db::InstanceRecord;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::clock::now;

const RESTORE_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Describes the backup of an instance.
pub(super) fn backup_task(record: &InstanceRecord) -> TaskSpec {
    TaskSpec::for_instance(TaskKind::Backup, record.id, &record.spec.name)
}

impl BackupManager {
    /// Queues the failed restore of one instance again.
    ///
    /// # Errors
    /// Fails if the restore has left the queue, or if the queue cannot be persisted.
    pub fn retry_restore(&self, id: Uuid) -> Result<(), ApiError> {
        if (lock(&self.settings).restore_queue.iter()).all(|restore| restore.id != id) {
            let message =
                "cannot retry the restore: its request has expired or was replaced; restore the backup again";
            return Err(ApiError::new(ErrorCode::BackupFailed, message));
        }
        let reset = |restore: &mut PendingRestore| {
            (restore.error, restore.interruptions, restore.requested_at) = (None, 0, now());
        };
        self.update_restore(id, reset).map_err(|error| error.to_api())?;
        self.report_restore_queue();
        self.wake_restores.notify_one();
        Ok(())
    }

    /// Opens a task for every queued restore, and ends those of the failed ones.
    pub(super) fn report_restore_queue(&self) {
        let log = &self.instances.task_log;
        for restore in &lock(&self.settings).restore_queue {
            let name = Some(&restore.name).filter(|name| !name.is_empty());
            let spec = TaskSpec::for_instance(TaskKind::Restore, restore.id, name.unwrap_or(&restore.backup));
            if let Some(error) = &restore.error {
                log.finish(&spec.key, TaskOutcome::Failed(error.clone()));
            } else {
                let key = spec.key.clone();
                log.start(spec);
                log.progress(&key, TaskStepKind::Wait, None, None);
            }
        }
    }

    /// Runs a restore and reports its progress.
    pub(super) async fn restore_with_progress(&self, restore: &PendingRestore) -> Result<(), BackupError> {
        let key = TaskKey::for_id(TaskKind::Restore, restore.id);
        let mut work = Box::pin(self.restore_instance(restore));
        loop {
            let percent = self.restore_progress.percent();
            (self.instances.task_log).progress(&key, TaskStepKind::CopyDisks, percent, None);
            if let Ok(result) = tokio::time::timeout(RESTORE_PROGRESS_INTERVAL, &mut work).await {
                return result;
            }
        }
    }
}
