//! The steps that move a disk which a guest has open.
//!
//! Either way, the immutable layers are copied first. QEMU then mirrors the top layer. For a microVM, the top
//! layer is frozen and copied in turn until it is small, and the last one is copied while the guest is paused.

use std::time::Duration;

use api::{ApiError, ErrorCode};
use tokio::time::Instant;

use super::copy::CopyKind;
use super::{MovePass, MoveProgress, SWITCH_POLL_INTERVAL, StepResult};
use crate::compute::disk_move_error::DiskMoveError;
use crate::compute::reconciler::ObservedGuest;
use crate::compute::reconciler::disk_steps::{self, run_disk_io};
use crate::hypervisor::disk_mirror::{DiskMirror, DiskMirrorStatus};
use crate::hypervisor::{GuestStatus, HypervisorError};
use crate::state::db::DiskMovePhase;
use crate::storage::disks::MAX_CHAIN_LENGTH;
use crate::storage::volume::{LiveSnapshot, RunningGuest};

/// Time that the guest may stay paused for the last of its data.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Size of a top layer that is copied while the guest is paused, rather than in another round.
const FINAL_LAYER_BYTES_MAX: u64 = 64 << 20;
const ROUNDS_MAX: u32 = 4;

impl MovePass<'_> {
    /// Returns the hypervisor's mirror, unless the disk is moved in layers. A mirror would be subject to the
    /// disk's rate limit, which in turn ensures that the layers shrink quickly.
    fn mirror(&mut self) -> Option<&mut dyn DiskMirror> {
        let disk = self.record.spec.disks.get(self.disk_move.index)?;
        let prefers_layers = !disk.limit.is_none() && self.copies.keep_layers();
        self.guest.as_mut()?.disk_mirror().filter(|_| !prefers_layers)
    }

    pub(super) async fn copy_live(&mut self) -> StepResult {
        let Some(guest) = &mut self.guest else {
            return Ok(MoveProgress::Waiting);
        };
        if self.state.rounds == 0 && disk_steps::is_switch_incomplete(&self.context.files, self.record.id) {
            // The guest may still be writing to a layer that passes for immutable.
            disk_steps::freeze_disks(self.context, self.record, guest).await?;
            self.state.rounds += 1;
            return Ok(MoveProgress::Advanced);
        }

        if !self.state.owns_mirror {
            let running = RunningGuest {
                pid: guest.pid(),
                has_block_node: guest.has_block_node(self.disk_move.index).await?,
            };
            let copies = self.copies.clone();
            if !run_disk_io(move || copies.is_source_open_in(running)).await? {
                return Ok(self.copy_offline().await);
            }
        }

        if self.mirror().is_some() {
            self.copy_by_mirror().await
        } else if self.copies.keep_layers() {
            self.copy_by_layers().await
        } else {
            Err(DiskMoveError::NeedsQemu.to_api().into())
        }
    }

    async fn copy_by_mirror(&mut self) -> StepResult {
        let (index, copies) = (self.disk_move.index, self.copies.clone());
        let (owns_mirror, is_target_ready) = (
            self.state.owns_mirror,
            self.state.copied == Some(CopyKind::Layers),
        );

        if !owns_mirror {
            // Whatever happens next, the target's top layer may no longer be empty.
            self.state.copied = None;
        }

        let Some(mirror) = self.mirror() else {
            return Ok(MoveProgress::Waiting);
        };

        // A job that this agent has not started may have missed writes, so it is removed, and the target
        // prepared anew.
        if !owns_mirror {
            if !mirror.release(index).await? {
                return Ok(MoveProgress::Waiting);
            }
            if !is_target_ready {
                return Ok(self.start_copy(CopyKind::Layers));
            }
            let target = run_disk_io(move || copies.target_backend()).await?;
            mirror.start(index, &target).await?;
            self.state.owns_mirror = true;
            return Ok(MoveProgress::Advanced);
        }

        match mirror.status(index).await? {
            Some(DiskMirrorStatus::Running {
                is_converged: true, ..
            }) => Ok(self.enter_switching().await),
            Some(DiskMirrorStatus::Running { percent, .. }) => {
                self.report(Some(percent), None);
                Ok(MoveProgress::Waiting)
            }
            Some(DiskMirrorStatus::Failed(reason)) => Err(mirror_error(&reason).into()),
            Some(DiskMirrorStatus::Completed) | None => {
                Err(mirror_error("the mirror job ended prematurely").into())
            }
        }
    }

    async fn copy_by_layers(&mut self) -> StepResult {
        if self.state.copied != Some(CopyKind::Layers) {
            return Ok(self.start_copy(CopyKind::Layers));
        }

        let copies = self.copies.clone();
        let (length, top_bytes) = run_disk_io(move || copies.measure_source()).await?;
        // The switch adds a layer too.
        let spare_layers = MAX_CHAIN_LENGTH.saturating_sub(length);
        let is_small = top_bytes <= FINAL_LAYER_BYTES_MAX;
        if spare_layers == 0 || (spare_layers == 1 && !is_small && self.state.rounds == 0) {
            return Err(DiskMoveError::TooManyLayers.to_api().into());
        }
        if is_small || spare_layers == 1 || self.state.rounds >= ROUNDS_MAX {
            return Ok(self.enter_switching().await);
        }

        if let Some(guest) = &mut self.guest {
            disk_steps::freeze_disks(self.context, self.record, guest).await?;
        }
        self.state.rounds += 1;
        Ok(self.start_copy(CopyKind::Layers))
    }

    async fn enter_switching(&mut self) -> MoveProgress {
        // Not persisted, so that a restarted agent never continues a switch with a copy whose state it does
        // not know.
        self.state.may_switch = true;
        self.enter(DiskMovePhase::Switching).await
    }

    /// Pauses the guest, copies the rest and commits the move. An interrupted switch is not continued: it is
    /// committed if it turns out to be complete, and otherwise the copying starts again.
    pub(super) async fn switch(&mut self) -> StepResult {
        let has_mirror = self.mirror().is_some();
        match self.observed {
            // The guest is paused before it can switch, so the source has every write, whatever became of the
            // target.
            ObservedGuest::Absent => self.return_to_copying().await,
            ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused) if has_mirror => {
                self.switch_mirror().await
            }
            ObservedGuest::Alive(GuestStatus::Running | GuestStatus::Paused) => self.switch_layers().await,
            ObservedGuest::Alive(_) => Ok(MoveProgress::Waiting),
        }
    }

    /// The guest must not have switched to the target.
    async fn return_to_copying(&mut self) -> StepResult {
        self.state.invalidate();
        self.resume_guest().await?;
        Ok(self.enter(DiskMovePhase::Copying).await)
    }

    async fn pause_guest(&mut self) -> Result<(), HypervisorError> {
        self.state.paused_at = Some(Instant::now());
        if let Some(guest) = &mut self.guest {
            guest.pause().await?;
            self.observed = ObservedGuest::Alive(GuestStatus::Paused);
        }
        Ok(())
    }

    /// Only a job that has ended tells which copy the guest uses, so nothing is decided before that.
    async fn switch_mirror(&mut self) -> StepResult {
        let index = self.disk_move.index;
        // Completing a job twice can crash QEMU, so only the pass that pauses the guest does it.
        let is_first_attempt = std::mem::take(&mut self.state.may_switch);
        if is_first_attempt {
            self.pause_guest().await?;
        }

        let is_overdue = self.state.paused_at.map(|at| at.elapsed() > SWITCH_TIMEOUT);
        let Some(mirror) = self.mirror() else {
            return Ok(MoveProgress::Waiting);
        };
        match (mirror.status(index).await?, is_overdue) {
            (Some(DiskMirrorStatus::Completed), _) => return Ok(self.commit(DiskMovePhase::Resuming).await),
            (Some(DiskMirrorStatus::Failed(_)), None) | (None, _) => return self.return_to_copying().await,
            (Some(DiskMirrorStatus::Failed(_)), Some(true)) => {
                return Ok(self.abort(DiskMoveError::TooBusy.to_api()).await);
            }
            (Some(DiskMirrorStatus::Failed(reason)), Some(false)) => {
                return Ok(self.abort(mirror_error(&reason)).await);
            }
            (Some(DiskMirrorStatus::Running { .. }), _) if is_first_attempt => mirror.complete(index).await?,
            (Some(DiskMirrorStatus::Running { .. }), None | Some(true)) => mirror.cancel(index).await?,
            (Some(DiskMirrorStatus::Running { .. }), Some(false)) => {}
        }

        self.state.poll_interval = Some(SWITCH_POLL_INTERVAL);
        Ok(MoveProgress::Waiting)
    }

    /// The guest stays on the source until after the commit, so any failure before it simply aborts the move.
    async fn switch_layers(&mut self) -> StepResult {
        if !std::mem::take(&mut self.state.may_switch) {
            return self.return_to_copying().await;
        }

        self.pause_guest().await?;
        Ok(match self.copy_last_layer().await {
            Ok(()) => self.commit(DiskMovePhase::Attaching).await,
            Err(error) => self.abort(error).await,
        })
    }

    async fn copy_last_layer(&mut self) -> Result<(), ApiError> {
        if let Some(guest) = &mut self.guest {
            disk_steps::freeze_disks(self.context, self.record, guest).await?;
        }

        self.start_copy(CopyKind::Layers);
        let result = match &mut self.state.copy {
            Some(copy) => copy.wait(SWITCH_TIMEOUT).await,
            None => None,
        };
        let result = result.ok_or_else(|| DiskMoveError::TooBusy.to_api())?;
        self.state.copy = None;
        result?.map(drop).ok_or_else(|| DiskMoveError::Cancelled.to_api())
    }

    /// Redirects the paused guest to the target's top layer. That layer is created anew for each attempt, so it
    /// does not matter how far an earlier one came: the guest has not written since the commit.
    pub(super) async fn attach(&mut self) -> StepResult {
        let index = self.disk_move.index;
        match (&mut self.guest, self.observed) {
            (None, _) => {}
            (Some(guest), ObservedGuest::Alive(GuestStatus::Paused)) => {
                let copies = self.copies.clone();
                let (top, backing) = run_disk_io(move || copies.renew_target_top()).await?;
                guest
                    .snapshot_disks(&[(index, LiveSnapshot::Overlay(top))], None)
                    .await?;
                if let Err(error) = guest.reopen_backing_chain(index, &backing).await {
                    tracing::warn!(%error, disk = index, "the guest keeps the source's layers open until its next snapshot");
                }
            }
            (Some(_), _) => return Ok(MoveProgress::Waiting),
        }
        Ok(self.enter(DiskMovePhase::Resuming).await)
    }
}

fn mirror_error(reason: &str) -> ApiError {
    ApiError::new(
        ErrorCode::DiskMoveFailed,
        format!("cannot copy the disk: {reason}"),
    )
}
