//! Restores that go on while their instance runs. See decision 69.
//!
//! A restore creates its instance as soon as it has the small files and the layers' headers ([`begin`]). A [task](task)
//! then fills the layers, and serves them to the guest meanwhile. The instance's record says that one is needed, so the
//! stream outlasts the queue entry, the agent and the host's power, and rests while the instance is in the recycle bin.

mod begin;
mod copies;
mod plan;
mod site;
mod task;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::{BackupProgress, ErrorCode, Problem, RunState, TaskKind};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub use self::begin::{UnpackRequest, files_for_start, received_in, runs_on_qemu};
pub use self::site::open_disks;

use self::task::StreamTask;
use super::reading::BackupContents;
use super::target::BackupTarget;
use super::unpack::Demand;
use super::{BackupManager, lock};
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome};
use crate::sys::periodic::Periodic;

/// How soon a stream follows the deletion or the return of its instance.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What the streams of a host share.
#[derive(Debug)]
pub struct RestoreStreams {
    pub demand: Arc<Demand>,
    /// All streams serve their guests, but they fetch the rest one after the other, so that each ends as early as it can.
    turn: Semaphore,
    /// The backup that the queue has open for a stream, since a large repository takes long to open again.
    handed_over: Mutex<Option<(Uuid, Arc<BackupContents>)>>,
    pub wake: Notify,
}

impl Default for RestoreStreams {
    fn default() -> Self {
        Self {
            demand: Arc::default(),
            turn: Semaphore::new(1),
            handed_over: Mutex::default(),
            wake: Notify::new(),
        }
    }
}

impl RestoreStreams {
    pub fn hand_over(&self, open: Option<(Uuid, Arc<BackupContents>)>) {
        *lock(&self.handed_over) = open;
    }

    fn take_over(&self, id: Uuid) -> Option<Arc<BackupContents>> {
        let (_, contents) = lock(&self.handed_over).take_if(|(stream, _)| *stream == id)?;
        Some(contents)
    }
}

impl BackupManager {
    /// Keeps a task running for each instance that is being restored, until cancelled.
    pub(super) async fn run_restore_streams(self: &Arc<Self>, cancel: &CancellationToken) {
        let mut tasks = BTreeMap::new();
        let mut schedule = Periodic::fixed_delay(POLL_INTERVAL, cancel);

        while schedule.next_pass_or(self.streams.wake.notified()).await {
            let list = |records: &InstanceRecords| -> BTreeMap<Uuid, Option<Uuid>> {
                let existing = records.values().filter(|record| !record.intent.deleting);
                existing
                    .map(|record| (record.id, record.intent.restore))
                    .collect()
            };
            let restores = self.instances.registry.read(list).await;

            tasks.retain(
                |&(instance, id), task: &mut AbortOnDropHandle<()>| match restores.get(&instance) {
                    None => {
                        self.end_stream_task(instance, TaskOutcome::Cancelled);
                        false
                    }
                    // A task that has cleared the record is about to end by itself.
                    Some(restore) => restore.is_none_or(|current| current == id) && !task.is_finished(),
                },
            );

            for (instance, restore) in restores {
                let Some(id) = restore else { continue };
                tasks.entry((instance, id)).or_insert_with(|| {
                    AbortOnDropHandle::new(tokio::spawn(StreamTask::new(self, instance, id).run()))
                });
            }
        }
    }

    /// Returns whether the queue, and no stream, reports to the instance's task.
    fn is_restore_queued(&self, instance: Uuid) -> bool {
        let settings = lock(&self.settings);
        settings
            .restore_queue
            .iter()
            .any(|restore| restore.id == instance)
    }

    fn end_stream_task(&self, instance: Uuid, outcome: TaskOutcome) {
        if !self.is_restore_queued(instance) {
            let key = TaskKey::for_id(TaskKind::Restore, instance);
            self.instances.task_log.finish(&key, outcome);
        }
    }

    /// Returns the progress of the oldest stream.
    pub(super) async fn stream_progress(&self) -> Option<BackupProgress> {
        let oldest = |records: &InstanceRecords| {
            let restoring = records.values().filter(|record| record.is_restoring());
            let record = restoring.min_by_key(|record| record.intent.restore)?;
            Some(BackupProgress {
                name: record.spec.name.clone(),
                is_restore: true,
                percent: record.restore_status()?.percent,
            })
        };
        self.instances.registry.read(oldest).await
    }

    /// Returns a problem for each stream that gets no data, or not that which its guest waits for.
    pub async fn stalled_restores(&self) -> Vec<Problem> {
        let list = |records: &InstanceRecords| -> Vec<Problem> {
            let stalled = records.values().filter(|record| {
                let is_waiting = record.status.state == RunState::Paused
                    && (record.status.failure.as_ref())
                        .is_some_and(|failure| failure.code == ErrorCode::RestoreIncomplete);
                (record.restore_status()).is_some_and(|status| status.problem.is_some() || is_waiting)
            });
            let problems = stalled.map(|record| Problem::RestoreStalled {
                id: record.id,
                name: record.spec.name.clone(),
            });
            problems.collect()
        };
        self.instances.registry.read(list).await
    }

    fn source_name(&self, target: &BackupTarget) -> String {
        match target {
            BackupTarget::Directory(dir) if dir.starts_with(self.hosted.root()) => {
                self.replication.host_name(self.replication.host_id())
            }
            // The user has chosen the folder above those that the agents have created.
            BackupTarget::Directory(dir) => dir.ancestors().nth(2).unwrap_or(dir).display().to_string(),
            BackupTarget::Host { target_host, .. } => self.replication.host_name(*target_host),
            BackupTarget::Remote { target, .. } | BackupTarget::Locked { target, .. } => {
                self.targets.name(*target).unwrap_or_else(|_| target.to_string())
            }
        }
    }
}
