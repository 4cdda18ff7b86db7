//! Persistent queue of restores. They run one at a time, and resume after an agent restart.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, FailedRestore, TaskKind, TaskState, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::target::BackupTarget;
use super::{BackupError, BackupManager, lock};
use crate::compute::rehearsal::CopyOrder;
use crate::state::manifest::InstanceManifest;
use crate::state::tasks::{TaskKey, TaskOutcome};
use crate::sys::clock::now;

/// Number of agent exits after which a restore is aborted, since the restore may be causing them.
const INTERRUPTIONS_MAX: u32 = 3;
/// How long a failed restore can be retried. This also limits how long another host's repository password is
/// stored.
const RETRY_WINDOW_MS: i64 = 24 * 60 * 60 * 1000;
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// A queued, running or failed restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PendingRestore {
    /// ID of the restored instance.
    pub id: Uuid,
    /// The name that the instance gets; empty to keep the one in the backup.
    pub name: String,
    /// restic snapshot ID.
    pub backup: String,
    /// The repository to read. Release 0.4.0 has stored `None` for the host's only one.
    pub source: Option<RestoreSource>,
    /// Name of the new instance; `None` for an in-place restore.
    pub new_name: Option<String>,
    /// Present if that instance is a copy in a rehearsal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Box<CopyOrder>>,
    /// The storage pool that the user chose for the disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
    /// The storage pools that the user chose for single disks, by index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<Option<String>>,
    /// Set in the restore of a pool. The instance starts only if it was running at backup time and
    /// the host can run it.
    #[serde(rename = "as_it_was")]
    pub preserve_run_state: bool,
    /// The highest epoch among the instance's backups, if that may be above the epoch of this one.
    #[serde(default)]
    pub epoch_floor: u32,
    /// Time of the request or the last retry.
    #[serde(rename = "asked_at")]
    pub requested_at: Timestamp,
    /// Number of times that the agent has exited during this restore since `requested_at`.
    #[serde(rename = "agents")]
    pub interruptions: u32,
    /// The existing instance that this restore replaces, if any.
    #[serde(rename = "before")]
    pub displaced: Option<DisplacedInstance>,
    /// Whether the existing instance has released the ID. From then on, an instance with this ID is the
    /// restored one.
    #[serde(rename = "has_way")]
    pub is_id_released: bool,
    /// Why the restore failed. A failed restore waits for the user to retry it.
    #[serde(rename = "problem")]
    pub error: Option<ApiError>,
}

/// A repository of another host, or one that this host used earlier.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreSource {
    #[serde(rename = "shelf")]
    pub target: BackupTarget,
    pub password: String,
}

/// An instance that an in-place restore replaces.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DisplacedInstance {
    /// ID of the orphaned instance that keeps its disks.
    #[serde(rename = "beside")]
    pub orphan_id: Uuid,
    /// Its original manifest, for rollback.
    #[serde(rename = "was")]
    pub manifest: InstanceManifest,
}

impl PendingRestore {
    /// Returns the storage pool that the user chose for a disk.
    pub fn storage_of(&self, index: usize) -> Option<&str> {
        let own = self.storages.get(index).and_then(Option::as_deref);
        own.or(self.storage.as_deref())
    }

    /// Returns whether the restore is queued or running, as opposed to failed.
    pub fn is_active(&self) -> bool {
        self.error.is_none()
    }
}

/// Returns whether the `restores` were added. They are not if an active one has the same instance or name.
fn add_to_queue(queue: &mut Vec<PendingRestore>, restores: Vec<PendingRestore>) -> bool {
    let is_repeated = |queued: &PendingRestore| {
        let has_same_name = |new: &PendingRestore| !new.name.is_empty() && new.name == queued.name;
        queued.is_active()
            && restores
                .iter()
                .any(|new| new.id == queued.id || has_same_name(new))
    };
    if queue.iter().any(is_repeated) {
        return false;
    }

    queue.retain(PendingRestore::is_active);
    queue.extend(restores);
    true
}

/// Counts an agent restart against the first active restore, and fails it at the limit. The others had not
/// started.
pub fn record_interruption(queue: &mut [PendingRestore]) {
    let Some(restore) = queue.iter_mut().find(|restore| restore.is_active()) else {
        return;
    };
    restore.interruptions = restore.interruptions.saturating_add(1);
    if restore.interruptions >= INTERRUPTIONS_MAX {
        let error = BackupError::RestoreInterrupted {
            interruptions: restore.interruptions,
        };
        restore.error = Some(error.to_api());
    }
}

impl BackupManager {
    /// Adds these restores to the queue, discarding earlier failures.
    ///
    /// # Errors
    /// Fails if one of the instances or names is queued already, or if the queue cannot be persisted.
    pub(super) fn enqueue_restores(&self, restores: Vec<PendingRestore>) -> Result<(), BackupError> {
        let ids: Vec<Uuid> = restores.iter().map(|restore| restore.id).collect();
        let mut is_added = false;
        self.update_settings(|settings| is_added = add_to_queue(&mut settings.restore_queue, restores))?;
        if !is_added {
            return Err(BackupError::RestoreInProgress);
        }

        // An instance that is replaced while it is still being restored gets a new task.
        let log = &self.instances.task_log;
        for key in ids.into_iter().map(|id| TaskKey::for_id(TaskKind::Restore, id)) {
            if log
                .latest(&key)
                .is_some_and(|task| task.state == TaskState::Running)
            {
                log.finish(&key, TaskOutcome::Cancelled);
            }
        }

        self.report_restore_queue();
        self.wake_restores.notify_one();
        Ok(())
    }

    /// Retries all failed restores.
    ///
    /// # Errors
    /// Fails if the queue is empty or cannot be persisted.
    pub fn retry_restores(&self) -> Result<(), BackupError> {
        if lock(&self.settings).restore_queue.is_empty() {
            return Err(BackupError::NoBackups);
        }
        self.update_settings(|settings| {
            for restore in &mut settings.restore_queue {
                (restore.error, restore.interruptions, restore.requested_at) = (None, 0, now());
            }
        })?;
        self.report_restore_queue();
        self.wake_restores.notify_one();
        Ok(())
    }

    pub(super) fn failed_restores(&self) -> Vec<FailedRestore> {
        let settings = lock(&self.settings);
        let to_failure = |restore: &PendingRestore| {
            Some(FailedRestore {
                name: restore.name.clone(),
                problem: restore.error.clone()?,
            })
        };
        settings.restore_queue.iter().filter_map(to_failure).collect()
    }

    /// Processes the restore queue. Never returns.
    pub(super) async fn run_restore_queue(self: &Arc<Self>) {
        loop {
            self.report_restore_queue();
            let next = lock(&self.settings)
                .restore_queue
                .iter()
                .find(|restore| restore.is_active())
                .cloned();
            let Some(next) = next else {
                self.drop_expired_restores();
                tokio::select! {
                    () = self.wake_restores.notified() => {}
                    () = tokio::time::sleep(EXPIRY_POLL_INTERVAL) => {}
                }
                continue;
            };
            let (manager, id) = (Arc::clone(self), next.id);
            // Use a separate task, so that agent shutdown does not cancel the restore between two steps.
            let result = tokio::spawn(async move { manager.restore_with_progress(&next).await });
            let result = result
                .await
                .unwrap_or(Err(crate::sys::blocking::BlockingTaskError.into()));
            if let Err(error) = &result {
                tracing::warn!(instance = %id, error = error as &dyn std::error::Error, "restore failed");
            }
            let failure = result.as_ref().err().map(BackupError::to_api);
            self.update_settings_or_log(|settings| match result {
                Ok(()) => settings.restore_queue.retain(|restore| restore.id != id),
                Err(error) => {
                    for restore in settings
                        .restore_queue
                        .iter_mut()
                        .filter(|restore| restore.id == id)
                    {
                        restore.error = Some(error.to_api());
                        (restore.displaced, restore.is_id_released) = (None, false);
                    }
                }
            });

            // A stream takes over the task. It looks at the queue after it has changed the record, so one of the two
            // ends the task. A failure cannot wait for the next report, because a new request discards its entry.
            let task = TaskKey::for_id(TaskKind::Restore, id);
            if let Some(error) = failure {
                self.instances.task_log.finish(&task, TaskOutcome::Failed(error));
            } else if !(self.instances.registry.get(id).await).is_some_and(|record| record.is_restoring()) {
                self.instances.task_log.finish(&task, TaskOutcome::Succeeded);
            }

            // The instance may be the first here that a job selects.
            self.wake_backups.notify_one();
        }
    }

    /// Drops the restores whose retry window has passed.
    fn drop_expired_restores(&self) {
        let is_expired = |restore: &PendingRestore| {
            !restore.is_active() && (now().unix_ms() - restore.requested_at.unix_ms()).abs() > RETRY_WINDOW_MS
        };
        if lock(&self.settings).restore_queue.iter().any(is_expired) {
            self.update_settings_or_log(|settings| {
                settings.restore_queue.retain(|restore| !is_expired(restore));
            });
        }
    }

    /// Updates a queue entry and persists it, so that the change is durable before the next step.
    pub(super) fn update_restore(
        &self,
        id: Uuid,
        change: impl FnOnce(&mut PendingRestore),
    ) -> Result<(), BackupError> {
        self.update_settings(|settings| {
            if let Some(restore) = settings.restore_queue.iter_mut().find(|restore| restore.id == id) {
                change(restore);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restore(name: &str) -> PendingRestore {
        PendingRestore {
            epoch_floor: 0,
            id: Uuid::now_v7(),
            name: name.to_owned(),
            backup: "c0ffee".to_owned(),
            source: None,
            new_name: None,
            rehearsal: None,
            storage: None,
            storages: Vec::new(),
            preserve_run_state: false,
            requested_at: now(),
            interruptions: 0,
            displaced: None,
            is_id_released: false,
            error: None,
        }
    }

    #[test]
    fn restore_waits_behind_others_unless_it_repeats_one() {
        let (web, mut failed) = (restore("web"), restore("db"));
        failed.error = Some(BackupError::NoBackups.to_api());
        let mut queue = vec![failed, web.clone()];

        let same_instance = PendingRestore {
            id: web.id,
            ..restore("")
        };
        assert!(!add_to_queue(&mut queue, vec![same_instance]));
        assert!(!add_to_queue(&mut queue, vec![restore("web")]));
        assert_eq!(queue.len(), 2);

        let again = restore("db");
        assert!(add_to_queue(&mut queue, vec![again.clone()]));
        assert_eq!(queue, [web, again]);
    }

    #[test]
    fn repeatedly_interrupted_restore_is_aborted() {
        let mut queue = [restore("web"), restore("db")];
        for _ in 1..INTERRUPTIONS_MAX {
            record_interruption(&mut queue);
            assert!(queue[0].is_active());
        }
        record_interruption(&mut queue);
        assert!(!queue[0].is_active());
        assert_eq!(queue[1].interruptions, 0, "the second restore never started");
    }
}
