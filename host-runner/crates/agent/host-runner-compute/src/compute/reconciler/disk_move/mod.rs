//! Moves a disk to another storage pool, one step per pass of the instance's worker.
//!
//! ```text
//! Waiting -> Copying -> Switching -> (Attaching) -> Resuming -> CleaningUp
//!    |          |           |                                      ^
//!    +----------+-----------+------------> Aborting ---------------+
//! ```
//!
//! # Crash safety
//!
//! The spec names the storage pool that has every acknowledged write. It changes in one database transaction,
//! while nothing writes to the disk and both copies are equal. The guest runs again only once it uses the copy
//! that the spec names, and the other copy is removed last. Decision 41 has the reasons.

mod copy;
mod live;

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, TaskKind, TaskState, TaskStepKind};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::copy::{BackgroundCopy, CopyKind, DiskCopies};
use super::disk_steps::run_disk_io;
use super::{ObservedGuest, ReconcilerContext};
use crate::compute::disk_move_error::DiskMoveError;
use crate::hypervisor::{Guest, GuestStatus, HypervisorError, io_errors};
use crate::state::db::{DiskMove, DiskMovePhase, InstanceRecord};
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::fs::FileError;

/// Maximum time between passes during a move.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between passes while the guest is paused for the switch.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time between passes while the cleanup waits for a storage pool.
const STALLED_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time that a storage pool may be unavailable before the move fails. Each one is until the agent has probed it.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of failures after which the leftover copy stays until the instance is deleted.
const CLEANUP_ATTEMPTS_MAX: u32 = 60;

/// What a step has achieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveProgress {
    /// The next step can follow at once.
    Advanced,
    /// There is nothing to do for now.
    Waiting,
}

/// Why a step failed.
#[derive(Debug)]
enum StepError {
    /// The hypervisor did not respond. The next pass finds out what became of it.
    Transient(ApiError),
    /// Aborts the move if that is still possible.
    Fatal(ApiError),
}

impl From<ApiError> for StepError {
    fn from(error: ApiError) -> Self {
        Self::Fatal(error)
    }
}

impl From<FileError> for StepError {
    fn from(error: FileError) -> Self {
        Self::Fatal(error.to_api())
    }
}

impl From<HypervisorError> for StepError {
    fn from(error: HypervisorError) -> Self {
        match error {
            HypervisorError::Control { .. } | HypervisorError::TimedOut { .. } => {
                Self::Transient(error.to_api())
            }
            _ => Self::Fatal(error.to_api()),
        }
    }
}

type StepResult = Result<MoveProgress, StepError>;

/// The volatile state of an instance's disk move. Losing it only causes data to be copied again.
#[derive(Debug, Default)]
pub struct DiskMover {
    copy: Option<BackgroundCopy>,
    /// The last copy that completed, if it is still current.
    copied: Option<CopyKind>,
    /// Whether this agent saw the disk's mirror start. Any other may have missed writes.
    owns_mirror: bool,
    /// Whether this agent entered the phase `Switching`, and has not paused the guest yet.
    may_switch: bool,
    /// When this agent paused the guest.
    paused_at: Option<Instant>,
    /// Number of layers that were frozen in order to be copied.
    rounds: u32,
    /// Since when the steps have failed because a storage pool is unavailable.
    outage_since: Option<Instant>,
    cleanup_failures: u32,
    reported_phase: Option<DiskMovePhase>,
    /// Maximum time until the next pass, while there is a move.
    poll_interval: Option<Duration>,
}

impl DiskMover {
    /// Performs the next step of the instance's disk move, if it has one. No compaction may run while
    /// [`has_work`] holds. `wake_up` is notified when a background copy ends.
    pub async fn step(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        observed: ObservedGuest,
        guest: Option<&mut Box<dyn Guest>>,
        wake_up: &Arc<Notify>,
    ) -> MoveProgress {
        let Some(disk_move) = record.intent.disk_move.as_deref() else {
            *self = Self::default();
            return MoveProgress::Waiting;
        };
        self.poll_interval = Some(POLL_INTERVAL);
        let pass = MovePass {
            context,
            record,
            disk_move,
            copies: DiskCopies::new(&context.files, record, disk_move),
            observed,
            guest,
            wake_up,
            state: self,
        };
        pass.run().await
    }

    /// Limits the delay before the worker's next pass.
    pub fn limit_delay(&self, delay: Duration) -> Duration {
        self.poll_interval.map_or(delay, |interval| interval.min(delay))
    }

    /// Discards what was copied on the assumption that no guest runs. Call it before each launch.
    pub fn invalidate(&mut self) {
        if let Some(copy) = &self.copy {
            copy.cancel();
        }
        (self.copied, self.owns_mirror, self.may_switch, self.paused_at) = (None, false, false, None);
    }
}

/// Returns whether the instance has a disk move that can make progress.
pub fn has_work(context: &ReconcilerContext, record: &InstanceRecord) -> bool {
    record.intent.disk_move.as_deref().is_some_and(|disk_move| {
        let copies = DiskCopies::new(&context.files, record, disk_move);
        record.is_moving_disk() || copies.check_available(disk_move.leftover()).is_ok()
    })
}

/// One step of a move.
struct MovePass<'a> {
    context: &'a ReconcilerContext,
    record: &'a InstanceRecord,
    disk_move: &'a DiskMove,
    copies: DiskCopies,
    observed: ObservedGuest,
    guest: Option<&'a mut Box<dyn Guest>>,
    wake_up: &'a Arc<Notify>,
    state: &'a mut DiskMover,
}

impl MovePass<'_> {
    async fn run(mut self) -> MoveProgress {
        self.open_task();
        let phase = Some(self.disk_move.phase);
        if std::mem::replace(&mut self.state.reported_phase, phase) != phase {
            self.report(None, None);
        }

        let result = match self.disk_move.phase {
            DiskMovePhase::Waiting | DiskMovePhase::Copying if self.is_leaving() => {
                Err(DiskMoveError::Cancelled.to_api().into())
            }
            DiskMovePhase::Waiting => self.begin().await,
            DiskMovePhase::Copying => self.copy().await,
            DiskMovePhase::Switching => self.switch().await,
            DiskMovePhase::Attaching => self.attach().await,
            DiskMovePhase::Resuming | DiskMovePhase::Aborting => self.release().await,
            DiskMovePhase::CleaningUp => self.clean_up().await,
        };

        // Past `Copying`, an error alone does not abort the move: the guest may be using the target already.
        let is_outage =
            matches!(&result, Err(StepError::Fatal(error)) if error.code == ErrorCode::StorageLost);
        let since = self.state.outage_since.unwrap_or_else(Instant::now);
        self.state.outage_since = is_outage.then_some(since);
        let may_recover = is_outage && since.elapsed() < OUTAGE_TIMEOUT;
        match result {
            Ok(progress) => progress,
            Err(StepError::Fatal(error)) if self.disk_move.is_cancellable() && !may_recover => {
                self.abort(error).await
            }
            Err(StepError::Fatal(error) | StepError::Transient(error)) => self.wait_because(error),
        }
    }

    /// Returns whether the instance is about to be removed from this host.
    fn is_leaving(&self) -> bool {
        self.record.intent.deleting || self.record.intent.superseded_by.is_some()
    }

    /// Waits for earlier operations on the disks, then clears the target.
    async fn begin(&mut self) -> StepResult {
        // The mirror of synchronous replication ends by itself once a move is requested.
        let mut snapshots = self.record.snapshots.iter();
        if snapshots.any(|snapshot| snapshot.deleting || snapshot.is_pending())
            || self.record.intent.mirror.is_some()
        {
            return Ok(MoveProgress::Waiting);
        }

        let copies = self.copies.clone();
        if !run_disk_io(move || copies.prepare_target()).await? {
            return Ok(MoveProgress::Waiting);
        }
        Ok(self.enter(DiskMovePhase::Copying).await)
    }

    async fn copy(&mut self) -> StepResult {
        for storage in self.disk_move.storages() {
            self.copies.check_available(Some(storage))?;
        }

        if let Some(copy) = &mut self.state.copy {
            let Some(result) = copy.poll() else {
                return Ok(MoveProgress::Waiting);
            };
            self.state.copy = None;
            self.state.copied = result?;
        }

        match self.observed {
            ObservedGuest::Absent => Ok(self.copy_offline().await),
            ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused) => self.copy_live().await,
            ObservedGuest::Alive(_) => Ok(MoveProgress::Waiting),
        }
    }

    /// Copies a disk that no guest has open, and commits the move.
    async fn copy_offline(&mut self) -> MoveProgress {
        // Each launch clears `copied`, so no guest has written since this copy began.
        if self.state.copied == Some(CopyKind::Everything) {
            return self.commit(DiskMovePhase::CleaningUp).await;
        }
        self.start_copy(CopyKind::Everything)
    }

    fn start_copy(&mut self, kind: CopyKind) -> MoveProgress {
        let (log, key) = (Arc::clone(&self.context.task_log), self.task_key());
        let report = move |percent| log.progress(&key, TaskStepKind::CopyDisks, Some(percent), None);
        self.report(None, None);
        let copy = BackgroundCopy::start(self.copies.clone(), kind, report, Arc::clone(self.wake_up));
        (self.state.copy, self.state.copied) = (Some(copy), None);
        MoveProgress::Waiting
    }

    /// Resumes the guest on the copy that the spec names, and makes it close the other one.
    async fn release(&mut self) -> StepResult {
        self.state.invalidate();

        let is_ready = matches!(
            self.observed,
            ObservedGuest::Absent | ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused)
        );
        if !is_ready {
            return Ok(MoveProgress::Waiting);
        }

        // The guest runs before its mirror is released, so that the release adds nothing to the pause.
        self.resume_guest().await?;
        let mirror = self.guest.as_mut().and_then(|guest| guest.disk_mirror());
        if let Some(mirror) = mirror
            && !mirror.release(self.disk_move.index).await?
        {
            return Ok(MoveProgress::Waiting);
        }
        Ok(self.enter(DiskMovePhase::CleaningUp).await)
    }

    async fn resume_guest(&mut self) -> Result<(), HypervisorError> {
        match &mut self.guest {
            Some(guest) if self.observed == ObservedGuest::Alive(GuestStatus::Paused) => guest.resume().await,
            _ => Ok(()),
        }
    }

    /// Removes the copy that the spec does not name, and ends the move.
    async fn clean_up(&mut self) -> StepResult {
        let leftover = self.disk_move.leftover().map(str::to_owned);
        // A copy that is still running could create files again.
        let is_copy_stuck = match &mut self.state.copy {
            Some(copy) => !copy.stop().await,
            None => false,
        };
        if is_copy_stuck || self.copies.check_available(leftover.as_deref()).is_err() {
            // The outcome is known, and the storage pool may never return.
            self.finish_task();
            self.state.poll_interval = Some(STALLED_POLL_INTERVAL);
            return Ok(MoveProgress::Waiting);
        }

        let copies = self.copies.clone();
        if let Err(error) = run_disk_io(move || copies.remove(leftover.as_deref())).await {
            self.state.cleanup_failures += 1;
            if self.state.cleanup_failures < CLEANUP_ATTEMPTS_MAX && !self.is_leaving() {
                return Err(error.into());
            }
            tracing::warn!(%error, "cannot remove the leftover copy of a disk; it stays until the instance is deleted");
        }

        // The move leaves the record last, so that the next agent repeats an interrupted cleanup.
        let progress = self.update(|record| record.intent.disk_move = None).await;
        if progress == MoveProgress::Advanced {
            self.finish_task();
            *self.state = DiskMover::default();
        }
        Ok(progress)
    }

    /// Makes the target the disk's location. Both copies must be equal and have no writer.
    async fn commit(&self, next: DiskMovePhase) -> MoveProgress {
        let (DiskMove { index, target, .. }, keeps_snapshots) = (self.disk_move, self.copies.keep_layers());
        // The errors would otherwise be blamed on the target.
        io_errors::clear(&self.context.files.runtime_dir(self.record.id), *index);

        self.update(|record| {
            if let Some(disk) = record.spec.disks.get_mut(*index) {
                disk.storage.clone_from(target);
            }
            record.generation = record.generation.saturating_add(1);
            for snapshot in &mut record.snapshots {
                // Snapshots do not survive a move to or from Ceph, which has no layer files.
                snapshot.deleting |= !keeps_snapshots;
            }
            if let Some(replication) = &mut record.intent.replication {
                replication.is_due = true;
            }
            set_phase(record, next);
        })
        .await
    }

    async fn enter(&self, phase: DiskMovePhase) -> MoveProgress {
        self.update(|record| set_phase(record, phase)).await
    }

    async fn abort(&self, error: ApiError) -> MoveProgress {
        if error.code != ErrorCode::Cancelled {
            tracing::warn!(%error, disk = self.disk_move.index, "cannot move the disk");
        }
        self.update(|record| {
            if let Some(disk_move) = &mut record.intent.disk_move {
                disk_move.abort(error);
            }
        })
        .await
    }

    /// Durably applies `change`, unless the move was cancelled during this pass.
    async fn update(&self, change: impl FnOnce(&mut InstanceRecord)) -> MoveProgress {
        let expected = &self.record.intent.disk_move;
        let updated = self.context.registry.update(self.record.id, |record| {
            if record.intent.disk_move == *expected {
                change(record);
            }
        });
        match updated.await {
            Ok(()) => MoveProgress::Advanced,
            Err(error) => self.wait_because(error.to_api()),
        }
    }

    fn wait_because(&self, error: ApiError) -> MoveProgress {
        tracing::warn!(%error, phase = ?self.disk_move.phase, "disk move step failed; retrying");
        self.report(None, Some(error));
        MoveProgress::Waiting
    }

    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::DiskMove, self.record.id)
    }

    /// Starts or resumes the move's task. A delayed cleanup does not get a new one.
    fn open_task(&self) {
        let log = &self.context.task_log;
        let is_interrupted =
            || (log.latest(&self.task_key())).is_some_and(|task| task.state == TaskState::Interrupted);
        if self.record.is_moving_disk() || is_interrupted() {
            log.start(TaskSpec::for_instance(
                TaskKind::DiskMove,
                self.record.id,
                &self.record.spec.name,
            ));
        }
    }

    fn report(&self, percent: Option<u8>, wait: Option<ApiError>) {
        let step = match self.disk_move.phase {
            // The task fails at the step that it has reached.
            _ if self.disk_move.error.is_some() => return,
            DiskMovePhase::Waiting => TaskStepKind::Wait,
            DiskMovePhase::Copying => TaskStepKind::CopyDisks,
            DiskMovePhase::Switching | DiskMovePhase::Attaching | DiskMovePhase::Resuming => {
                TaskStepKind::SwitchDisk
            }
            DiskMovePhase::Aborting | DiskMovePhase::CleaningUp => TaskStepKind::RemoveCopy,
        };
        self.context
            .task_log
            .progress(&self.task_key(), step, percent, wait);
    }

    fn finish_task(&self) {
        let outcome = TaskOutcome::from(self.disk_move.error.clone().map_or(Ok(()), Err));
        self.context.task_log.finish(&self.task_key(), outcome);
    }
}

fn set_phase(record: &mut InstanceRecord, phase: DiskMovePhase) {
    if let Some(disk_move) = &mut record.intent.disk_move {
        disk_move.phase = phase;
    }
}
