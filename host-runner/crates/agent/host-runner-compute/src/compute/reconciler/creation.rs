//! Creates an instance's directory and disks, which may involve downloading and copying its image.

use std::ops::ControlFlow;
use std::pin::pin;

use api::{ApiError, ErrorCode, TaskKind, TaskStepKind};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::disk_steps::next_step;
use super::{ObservedGuest, ReconcilerContext, image_download};
use crate::compute::start_checks::bind;
use crate::hypervisor::instance_dir::NewDisks;
use crate::images::ImageRef;
use crate::state::db::InstanceRecord;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::FileError;

/// A cancellable job that creates the files of one instance.
#[derive(Debug)]
pub struct CreationJob<'a> {
    pub context: &'a ReconcilerContext,
    pub record: &'a InstanceRecord,
    /// Notified when the desired state may have changed.
    pub wake_up: &'a Notify,
    /// Fires on agent shutdown. The next agent starts the job again.
    pub cancel: &'a CancellationToken,
}

impl CreationJob<'_> {
    /// Creates the files and reports the progress. Returns `Ok` early if the instance is deleted or the agent
    /// shuts down.
    ///
    /// # Errors
    /// Returns a user-facing reason why the instance cannot be created.
    pub async fn run(&self) -> Result<(), ApiError> {
        let result = self.create().await;
        let outcome = match &result {
            Ok(()) if self.context.files.is_provisioned(self.record.id) => TaskOutcome::Succeeded,
            // The next agent resumes the task.
            _ if self.cancel.is_cancelled() => return result,
            Ok(()) => TaskOutcome::Cancelled,
            Err(error) => TaskOutcome::Failed(error.clone()),
        };
        self.context.task_log.finish(&self.task_key(), outcome);
        result
    }

    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::DiskCopy, self.record.id)
    }

    fn start_task(&self) {
        let (log, record) = (&self.context.task_log, self.record);
        log.start(TaskSpec {
            started_by: record.created_by.as_ref().and_then(|user| user.name.clone()),
            ..TaskSpec::for_instance(TaskKind::DiskCopy, record.id, &record.spec.name)
        });
        log.progress(&self.task_key(), TaskStepKind::Wait, None, None);
    }

    async fn create(&self) -> Result<(), ApiError> {
        let (files, id, spec) = (&self.context.files, self.record.id, &self.record.spec);
        let resolved = tokio::select! {
            resolved = image_download::resolve_or_download(self.context, self.record) => resolved,
            () = self.cancelled() => return Ok(()),
        };

        // Staged files are already complete. Other disks start from the image and cannot be created without it.
        let needs_copy = !spec.disks.is_empty() && !files.is_staged(id);
        let boot = match &resolved {
            Err(error) if needs_copy || self.record.awaits_container_image() => return Err(error.clone()),
            resolved => resolved.as_ref().ok(),
        };

        // The binding is stored before the copy, so that finished disks never lack the record of the image
        // version they came from.
        if let Some(boot) = boot
            && self.record.container_digest().is_none()
            && ImageRef::from(self.record) != ImageRef::new(&spec.image, Some(&boot.digest))
        {
            let bound = self
                .context
                .registry
                .update(id, |record| {
                    if record.spec.image == spec.image {
                        bind(record, boot);
                    }
                })
                .await;
            bound.map_err(|error| error.to_api())?;
        }

        // A container that changes its image keeps its disks.
        if spec.is_container() && files.is_provisioned(id) {
            return Ok(());
        }

        let mut disks = NewDisks::from_image(&spec.disks, boot);
        if !files.is_staged(id) {
            tokio::select! {
                copied = Box::pin(image_download::copy_other_images(self.context, self.record)) => copied?,
                () = self.cancelled() => return Ok(()),
            }
            let images = self.context.start_checks.disk_images(spec).await;
            disks = disks.with_images(&images.map_err(|error| error.to_api())?);
        }

        if !disks.are_instant() {
            self.start_task();
        }
        // Separate limits keep an unresponsive storage pool from blocking local copies.
        let slots = match disks.first_storage_pool() {
            Some(_) => &self.context.storage_copy_slots,
            None => &self.context.local_copy_slots,
        };
        let _slot = if disks.are_instant() {
            None
        } else {
            tokio::select! {
                slot = slots.acquire() => slot.ok(),
                () = self.cancelled() => return Ok(()),
            }
        };

        let abort = self.cancel.child_token();
        match self.create_files(disks, &abort).await? {
            Err(_) if abort.is_cancelled() => return Ok(()),
            created => created.map_err(|error| error.to_api())?,
        }

        // The launch would repeat at once the download that has just failed, or that the user has cancelled.
        let launch_is_next = self.record.intent.wanted_running;
        if launch_is_next && image_download::is_needed_for_launch(self.context, self.record).await {
            resolved?;
        }
        Ok(())
    }

    async fn create_files(
        &self,
        disks: NewDisks,
        abort: &CancellationToken,
    ) -> Result<Result<(), FileError>, ApiError> {
        let (progress_tx, mut progress_rx) = watch::channel(0);
        let (files, id, thread_abort) = (self.context.files.clone(), self.record.id, abort.clone());
        let mut creating = pin!(spawn_blocking_thread(move || {
            files.provision(id, &disks, &mut |percent| {
                progress_tx.send_if_modified(|current| std::mem::replace(current, percent) != percent);
                if thread_abort.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        }));
        let mut cancelled = pin!(self.cancelled());
        loop {
            tokio::select! {
                result = &mut creating => {
                    return result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()));
                }
                Ok(()) = progress_rx.changed() => {
                    let percent = *progress_rx.borrow_and_update();
                    self.context.task_log.progress(&self.task_key(), TaskStepKind::CopyDisks, Some(percent), None);
                    self.context.registry.record_observed(id, |record| record.runtime.copied_percent = Some(percent)).await;
                }
                () = &mut cancelled, if !abort.is_cancelled() => abort.cancel(),
            }
        }
    }

    fn is_overtaken_by(&self, current: &InstanceRecord) -> bool {
        // A container that waits for another image has its disks, and their snapshots and rollbacks must not wait too.
        let has_disk_work = self.context.files.is_provisioned(current.id)
            && next_step(current, ObservedGuest::Absent, false).is_some();
        current.intent.deleting
            || current.spec.image != self.record.spec.image
            || (current.awaits_container_image() && has_disk_work)
    }

    /// Completes when a later request overtakes the job, or the agent shuts down.
    async fn cancelled(&self) {
        loop {
            tokio::select! {
                () = self.cancel.cancelled() => return,
                () = self.wake_up.notified() => {
                    let current = self.context.registry.get(self.record.id).await;
                    if current.is_none_or(|record| self.is_overtaken_by(&record)) {
                        return;
                    }
                }
            }
        }
    }
}
