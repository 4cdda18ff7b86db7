//! Takes one accepted import from the queue to a finished instance.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::client::Backoff;
use api::{AfterImport, ApiError, ErrorCode, InstanceSpec, RunState, TakeSnapshot, TaskKind, TaskStepKind};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::checkpoint::Checkpoint;
use super::error::VmImportError;
use super::request::ImportRequest;
use super::transfer::Transfer;
use super::workspace::Workspace;
use crate::compute::manager::InstanceManager;
use crate::state::db::InstanceRecord;
use crate::state::tasks::TaskKey;
use crate::sys::blocking::spawn_blocking_thread;

/// An import fails once its source has been unreachable for this long.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const RECONNECT_DELAY_MIN: Duration = Duration::from_secs(1);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(30);
/// Time limit for the reconciler to set up the instance or take its snapshot. Neither copies any data.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(120);
const RECONCILE_POLL_INTERVAL: Duration = Duration::from_millis(10);
const TEST_BOOT_SNAPSHOT: &str = "Before test boot";

/// A running import.
pub struct ImportJob<'a> {
    /// ID of the new instance.
    pub id: Uuid,
    pub request: &'a ImportRequest,
    pub instances: &'a Arc<InstanceManager>,
    pub workspace: &'a Arc<Workspace>,
    /// One permit for each import that is copying.
    pub copy_slots: &'a Semaphore,
    /// Fires when the user cancels the import or the agent shuts down.
    pub cancel: &'a CancellationToken,
}

impl ImportJob<'_> {
    /// Performs the steps that an earlier run has not completed.
    pub async fn run(&self) -> Result<(), VmImportError> {
        if self.instances.registry.get(self.id).await.is_none() {
            let spec = self.copy().await?;
            self.report(TaskStepKind::Import, None);
            let (dir, caller) = (self.workspace.instance_dir(self.id), self.request.caller.clone());
            Box::pin(self.instances.create_from_dir(self.id, spec, &dir, caller)).await?;
        }
        self.report(TaskStepKind::Import, None);
        let record = self
            .wait_until(|record| record.status.state != RunState::Creating)
            .await?;
        if self.request.then == AfterImport::StayStopped {
            return Ok(());
        }
        self.start(&record).await.map_err(|error| match error {
            VmImportError::Cancelled => error,
            other => VmImportError::NotStarted(other.to_api()),
        })
    }

    fn key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::VmImport, self.id)
    }

    fn report(&self, step: TaskStepKind, wait: Option<ApiError>) {
        self.instances.task_log.progress(&self.key(), step, None, wait);
    }

    /// Copies the VM, reconnecting for as long as the source may come back.
    async fn copy(&self) -> Result<InstanceSpec, VmImportError> {
        let furthest = Arc::new(AtomicU64::new(0));
        let (mut failing_since, mut backoff) = (None, Backoff::new(RECONNECT_DELAY_MIN, RECONNECT_DELAY_MAX));
        loop {
            let before = furthest.load(Ordering::Relaxed);
            let error = match self.attempt(&furthest).await {
                Err(error) if error.is_transient() => error,
                // A backup can take hours, and the source is reachable meanwhile.
                Err(error @ VmImportError::BackupRunning) => {
                    failing_since = None;
                    error
                }
                // The hypervisor's management service may be restarting, which must not cost the partial copy.
                Err(error @ VmImportError::Command(_)) if self.has_partial_copy().await? => error,
                result => return result,
            };
            if furthest.load(Ordering::Relaxed) > before {
                failing_since = None;
                backoff.after_success();
            }
            if failing_since.get_or_insert_with(Instant::now).elapsed() > RECONNECT_TIMEOUT {
                return Err(error);
            }
            tracing::info!(instance = %self.id, %error, "cannot read the source of an import; reconnecting");
            self.report(TaskStepKind::Wait, Some(error.to_api()));
            let delay = backoff.after_failure(Backoff::NO_JITTER);
            self.cancel
                .run_until_cancelled(sleep(delay))
                .await
                .ok_or(VmImportError::Cancelled)?;
        }
    }

    async fn has_partial_copy(&self) -> Result<bool, VmImportError> {
        let dir = self.workspace.instance_dir(self.id);
        Ok(spawn_blocking_thread(move || Checkpoint::load(&dir))
            .await??
            .is_some())
    }

    /// Waits for a slot and copies until done or disconnected. Raises `furthest` to the bytes copied.
    async fn attempt(&self, furthest: &Arc<AtomicU64>) -> Result<InstanceSpec, VmImportError> {
        let slot = self.cancel.run_until_cancelled(self.copy_slots.acquire()).await;
        let _slot = slot.ok_or(VmImportError::Cancelled)?;
        let (id, dir) = (self.id, self.workspace.instance_dir(self.id));
        // The imports ahead in the queue may have used up the space.
        self.instances
            .check_can_create_from_dir(id, self.request.spec.clone(), &dir)
            .await?;
        let (request, workspace, cancel) = (
            self.request.clone(),
            Arc::clone(self.workspace),
            self.cancel.clone(),
        );
        let (task_log, key, furthest) = (
            Arc::clone(&self.instances.task_log),
            self.key(),
            Arc::clone(furthest),
        );
        spawn_blocking_thread(move || {
            let on_progress = |step: TaskStepKind, done: u64, total: u64| {
                if step == TaskStepKind::CopyDisks {
                    furthest.fetch_max(done, Ordering::Relaxed);
                }
                let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
                task_log.progress(&key, step, u8::try_from(percent).ok(), None);
            };
            let transfer = Transfer {
                source: &workspace.open_source(&request.source, request.caller.uid, &cancel)?,
                vm: &request.vm,
                instance: id,
                files: &workspace.files,
                dir: &dir,
                cancel: &cancel,
                on_progress: &on_progress,
            };
            transfer.run(request.spec.clone())
        })
        .await?
    }

    async fn start(&self, record: &InstanceRecord) -> Result<(), VmImportError> {
        if self.request.then == AfterImport::TestBoot {
            self.report(TaskStepKind::Snapshot, None);
            let taken = record
                .snapshots
                .iter()
                .find(|snapshot| snapshot.info.name == TEST_BOOT_SNAPSHOT && snapshot.info.failure.is_none());
            let id = taken.map_or_else(Uuid::now_v7, |snapshot| snapshot.info.id);
            let body = TakeSnapshot {
                name: TEST_BOOT_SNAPSHOT.to_owned(),
                without_identity: false,
                memory: false,
            };
            self.instances.take_snapshot(self.id, id, body).await?;
            let outcome = |record: &InstanceRecord| {
                let snapshot = record.snapshots.iter().find(|snapshot| snapshot.info.id == id)?;
                let failure = snapshot
                    .info
                    .failure
                    .as_ref()
                    .map(|failure| failure.message.clone());
                (failure.is_some() || !snapshot.layers.is_empty()).then_some(failure)
            };
            let record = self.wait_until(|record| outcome(record).is_some()).await?;
            if let Some(Some(failure)) = outcome(&record) {
                return Err(VmImportError::Source(format!("its snapshot failed: {failure}")));
            }
        }
        self.instances.start(self.id).await?;
        Ok(())
    }

    async fn wait_until(
        &self,
        is_done: impl Fn(&InstanceRecord) -> bool,
    ) -> Result<InstanceRecord, VmImportError> {
        let deadline = Instant::now() + RECONCILE_TIMEOUT;
        while Instant::now() < deadline {
            let record = self
                .instances
                .registry
                .get(self.id)
                .await
                .ok_or(VmImportError::Cancelled)?;
            if is_done(&record) {
                return Ok(record);
            }
            self.cancel
                .run_until_cancelled(sleep(RECONCILE_POLL_INTERVAL))
                .await
                .ok_or(VmImportError::Cancelled)?;
        }
        let timed_out = ApiError::new(ErrorCode::TimedOut, "its storage is not responding");
        Err(VmImportError::NotStarted(timed_out))
    }
}
