//! The per-instance worker. Each pass observes the instance, calls [`decide`](super::decide()), and performs
//! the resulting step.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, BootProgress, ErrorCode, Failure, HypervisorKind, RunState, StopInstance};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::compaction::{self, Compaction};
use super::container::{self, ContainerWatcher};
use super::creation::CreationJob;
use super::decide::stays_on;
use super::disk_move::{self, DiskMover, MoveProgress};
use super::disk_steps::{self, DiskStep, DiskStepError};
use super::failure::{GuestFailureCause, guest_failure, message_with_remedy, shutdown_timed_out};
use super::guest_network;
use super::hardware::{self, LiveHardware};
use super::image_download;
use super::launch::GuestLauncher;
use super::migration_blocker::BlockerProbe;
use super::orphan::orphan_instance;
use super::passthrough;
use super::port_forwards::PortForwarder;
use super::power_cut;
use super::rbd_access::{RbdAccess, decide_clean_exit};
use super::reset_backoff::ResetStreak;
use super::restore::{self, RequestRetrier};
use super::{
    Consoles, LastLaunch, ObservedGuest, ObservedState, OverduePolicy, ReconcileDecision, ReconcileStep,
    ReconcilerContext, StopProgress, decide, readiness_probe,
};
use crate::compute::lending::{HostMemory, has_overdue_loans};
use crate::hypervisor::cgroups::CgroupTracker;
use crate::hypervisor::console::replay::ReplayBuffer;
use crate::hypervisor::console::{BootObservation, ConsoleHub};
use crate::hypervisor::{Guest, GuestExitReason, GuestStatus, Hypervisor, HypervisorError};
use crate::state::db::{GuestCapabilities, InstanceRecord};
use crate::state::manifest::InstanceManifest;
use crate::sys::clock;

/// Delay when it is unclear whether the guest is running: an exiting process may briefly keep its lock.
const EXIT_RECHECK_DELAY: Duration = Duration::from_millis(500);
/// Compaction must fit between two backups or replications, each of which pins the layers.
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a launch waits for other guests to return lent memory. A guest that refuses must not block a failover.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay after a failed step.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Time allowed for reading the remaining console output of an exited guest.
const CONSOLE_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before a failure is recorded, in case the agent is about to learn that the host is shutting down.
const FAILURE_RECORD_DELAY: Duration = Duration::from_secs(1);

/// Tells the worker whether to run another pass.
enum PassOutcome {
    Requeue(Duration),
    Removed,
}

/// The task that reconciles one instance.
#[derive(Debug)]
pub struct InstanceWorker {
    id: Uuid,
    context: Arc<ReconcilerContext>,
    wake_up: Arc<Notify>,
    consoles: Arc<Consoles>,
    /// Stops the worker between two passes.
    cancel: CancellationToken,
    guest: Option<Box<dyn Guest>>,
    console: Option<Arc<ConsoleHub>>,
    /// Boot progress detected on the console. Only new progress wakes the worker.
    boot_progress: Option<watch::Receiver<BootObservation>>,
    container: Option<ContainerWatcher>,
    stop: StopProgress,
    resets: ResetStreak,
    cgroup: CgroupTracker,
    port_forwarder: PortForwarder,
    live_hardware: LiveHardware,
    rbd_access: RbdAccess,
    /// Why the instance cannot start yet.
    start_blocker: Option<ApiError>,
    /// Since when the launch waits for lent memory.
    reclaiming_since: Option<Instant>,
    /// Whether this worker has launched or attached to a guest, and so would have observed its exit.
    has_observed_guest: bool,
    /// When this worker started the vCPUs; `None` if a previous agent did.
    powered_on_at: Option<Instant>,
    /// The manifest last written to the instance directory.
    written_manifest: Option<InstanceManifest>,
    /// Exit status of the last guest, kept until a failure report consumes it.
    exit_status: Option<String>,
    /// Cleared when the current guest turns out not to support online disk resizing.
    can_resize_disks: bool,
    /// Whether the disks may have layers that have become mergeable.
    compaction_due: bool,
    compaction: Option<Compaction>,
    disk_mover: DiskMover,
    request_retrier: RequestRetrier,
    migration_blocker: BlockerProbe,
    /// Origin of this worker's monotonic clock.
    clock_origin: Instant,
}

/// Outcome of the disk phase of a pass.
enum DiskOutcome {
    /// There was no work, or it can wait.
    Idle,
    /// A step finished, and more may be pending.
    Progressed,
    /// A step that must precede the guest's next start cannot be completed yet.
    Blocked(ApiError),
}

impl InstanceWorker {
    pub fn new(
        id: Uuid,
        context: Arc<ReconcilerContext>,
        wake_up: Arc<Notify>,
        consoles: Arc<Consoles>,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            id,
            context,
            wake_up,
            consoles,
            cancel,
            guest: None,
            console: None,
            boot_progress: None,
            container: None,
            stop: StopProgress::default(),
            resets: ResetStreak::default(),
            cgroup: CgroupTracker::default(),
            port_forwarder: PortForwarder::default(),
            live_hardware: LiveHardware::default(),
            rbd_access: RbdAccess::default(),
            start_blocker: None,
            reclaiming_since: None,
            has_observed_guest: false,
            powered_on_at: None,
            written_manifest: None,
            exit_status: None,
            can_resize_disks: true,
            compaction_due: true,
            compaction: None,
            disk_mover: DiskMover::default(),
            request_retrier: RequestRetrier::default(),
            migration_blocker: BlockerProbe::default(),
            clock_origin: Instant::now(),
        }
    }

    /// Runs until the instance is removed or the worker is cancelled. Cancellation takes effect between
    /// passes and leaves the guest running.
    #[tracing::instrument(name = "instance", skip_all, fields(id = %self.id))]
    pub async fn run(mut self) {
        power_cut::import_marker(&self.context, self.id).await;
        while !self.cancel.is_cancelled() {
            let PassOutcome::Requeue(delay) = self.reconcile().await else {
                return;
            };
            if delay.is_zero() {
                // Let other tasks run between steps.
                tokio::task::yield_now().await;
                continue;
            }

            tokio::select! {
                () = self.cancel.cancelled() => {}
                () = self.wake_up.notified() => {}
                () = guest_changed(self.guest.as_mut()) => {}
                () = boot_progressed(self.boot_progress.as_mut()) => {}
                () = tokio::time::sleep(self.disk_mover.limit_delay(delay)) => {}
            }
        }
    }

    async fn reconcile(&mut self) -> PassOutcome {
        let Some(record) = self.context.registry.get(self.id).await else {
            return PassOutcome::Removed;
        };

        // The record is a copy, which a request can outdate during the pass. The launch and the status
        // therefore check it again under the registry's lock.
        self.sync_manifest(&record).await;
        let (mut observed, record) = match self.observe(record).await {
            Ok(observed) => observed,
            Err(error) => {
                // The guest's state is unknown, so do nothing. Above all, it must not be started twice.
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "cannot determine whether the guest is running"
                );
                return PassOutcome::Requeue(EXIT_RECHECK_DELAY);
            }
        };

        // A disk move comes first, because it may hold the guest paused.
        if self.move_disk(&record, observed.guest).await == MoveProgress::Advanced {
            return PassOutcome::Requeue(Duration::ZERO);
        }

        if self.follow_restore(&record, observed.guest).await {
            return PassOutcome::Requeue(Duration::ZERO);
        }

        // The disks change hands only once no guest writes to them.
        if record.intent.superseded_by.is_some()
            && observed.guest == ObservedGuest::Absent
            && !record.intent.deleting
        {
            return self.orphan(&record).await;
        }

        // No disk step may touch an image on Ceph that another host can still write to.
        let access = self.secure_rbd_access(&record, &observed).await;
        let disk_outcome = match access.clone() {
            Ok(()) => self.reconcile_disks(&record, &observed).await,
            Err(error) => DiskOutcome::Blocked(error),
        };
        let mut obstacle = match disk_outcome {
            DiskOutcome::Progressed => return PassOutcome::Requeue(Duration::ZERO),
            DiskOutcome::Blocked(error) => Some(error),
            DiskOutcome::Idle => None,
        };

        // Only the launch waits for the label. It follows the disk steps, because a write to Ceph can hang.
        if access.is_ok()
            && let Err(error) = self
                .rbd_access
                .label_container(&self.context, &record, &observed)
                .await
        {
            tracing::warn!(%error, "cannot label the container's disk on Ceph");
            obstacle.get_or_insert(error);
        }

        if let Some(delay) = self.reconcile_settings(&record, observed.guest).await {
            return PassOutcome::Requeue(delay);
        }

        // The disk steps above do not need the image.
        observed.files_ready &= !record.awaits_container_image();

        // The state machine knows nothing of leases, ownership or Ceph. What follows only ever turns its step
        // into a wait.
        let now = self.clock_origin.elapsed();
        let mut decision = decide_clean_exit(&self.context, &record, &observed, now)
            .unwrap_or_else(|| decide(&record.intent, &observed, now));
        self.start_blocker = None;
        // A launched guest's vCPUs must not run before its Ceph clients are recorded, or no other host could
        // fence it.
        if access.is_err() && matches!(decision.step, ReconcileStep::PowerOn | ReconcileStep::Resume) {
            self.start_blocker = obstacle;
            decision = ReconcileDecision::start_blocked();
        } else if decision.step != ReconcileStep::Launch {
            self.context.boot_order.withdraw(self.id);
            self.reclaiming_since = None;
        } else if let Some(wait) = self.postpone_launch(&record, obstacle).await {
            decision = wait;
        }

        // Release first, so that a device is free by the time that its instance is reported as stopped.
        if observed.guest == ObservedGuest::Absent && decision.step != ReconcileStep::Launch {
            self.release_devices().await;
        }

        let is_overdue = stays_on(&record.intent, &observed, now);
        if is_overdue {
            // From here on the record says so, until a new request clears it and starts a new deadline.
            self.stop = StopProgress::default();
        }
        self.update_status(&record, &observed, decision, is_overdue).await;

        if decision.step == ReconcileStep::Idle {
            self.read_io_counters(observed.guest).await;
            self.start_compaction(&record, &observed);

            // A helper process can briefly outlive the guest (networking exits last), so removing the cgroup
            // may need a retry.
            let cgroup_remains =
                observed.guest == ObservedGuest::Absent && !self.cgroup.remove(&self.context.limits, self.id);
            return PassOutcome::Requeue(if cgroup_remains {
                EXIT_RECHECK_DELAY
            } else if self.compaction.as_ref().is_some_and(Compaction::needs_polling) {
                decision.requeue_after.min(COMPACTION_POLL_INTERVAL)
            } else {
                decision.requeue_after
            });
        }

        tracing::debug!(step = ?decision.step, state = ?decision.state, "performing step");
        power_cut::record_step(&self.context, &record, observed.guest, decision.step).await;

        // A compaction of stopped disks relies on there being no guest, and any compaction needs its files to
        // stay.
        if matches!(decision.step, ReconcileStep::Launch | ReconcileStep::Remove) {
            self.stop_compaction().await;
        }
        match self.perform(decision.step, &record).await {
            Ok(pass) => pass,
            Err(error) => {
                tracing::warn!(step = ?decision.step, code = ?error.code, %error, "reconcile step failed");
                PassOutcome::Requeue(RETRY_DELAY)
            }
        }
    }

    /// Returns how to wait if the guest must not be launched yet, and records the reason for the user. `obstacle`
    /// is a problem with its disks.
    async fn postpone_launch(
        &mut self,
        record: &InstanceRecord,
        obstacle: Option<ApiError>,
    ) -> Option<ReconcileDecision> {
        let mut wait = ReconcileDecision::start_blocked();
        let obstacle = obstacle.or_else(|| restore::launch_blocker(record));
        if let Some(obstacle) = obstacle.or_else(|| self.context.permits.start_blocker(record)) {
            self.start_blocker = Some(obstacle);
        } else if record.intent.mirror.is_some() || record.is_switching_disk() {
            // HA could otherwise fail over to a replica that lacks the new guest's writes, and a disk move could
            // discard them.
        } else if record.needs_ownership_check(&self.context.boot_id) {
            let blocker = record.runtime.start_blocker.as_deref().cloned();
            self.start_blocker = Some(blocker.unwrap_or_else(ownership_check_pending));
        } else if let Some(remaining) = self.context.boot_order.remaining_wait(self.id) {
            wait.requeue_after = remaining;
        } else if let Err(refusal) = self.context.start_checks.admit(record).await {
            self.start_blocker = Some(refusal.to_api());
        } else {
            wait.requeue_after = self.awaits_lent_memory().await.then_some(EXIT_RECHECK_DELAY)?;
        }
        Some(wait)
    }

    /// Returns whether to give other guests more time to return the memory that this one has been guaranteed.
    async fn awaits_lent_memory(&mut self) -> bool {
        let host = HostMemory::measure(&self.context.start_checks.facts.current());
        let is_overdue = self
            .context
            .registry
            .read(|records| has_overdue_loans(records, host))
            .await;
        let since = *self.reclaiming_since.get_or_insert_with(Instant::now);
        is_overdue && since.elapsed() < RECLAIM_TIMEOUT
    }

    /// Secures the disks on Ceph. An incoming guest that could not be fenced must not be handed over.
    async fn secure_rbd_access(
        &mut self,
        record: &InstanceRecord,
        observed: &ObservedState,
    ) -> Result<(), ApiError> {
        let secured = (self.rbd_access)
            .sync(&self.context, record, observed, self.guest.as_mut())
            .await;
        if let Err(error) = &secured {
            tracing::warn!(%error, "cannot secure the disks on Ceph");
            if record.is_incoming() {
                self.fail(record, error).await;
            }
        }
        secured
    }

    /// Applies changed hardware and port forwards. Returns when to start a new pass if this one must end,
    /// because the record has changed.
    async fn reconcile_settings(
        &mut self,
        record: &InstanceRecord,
        observed: ObservedGuest,
    ) -> Option<Duration> {
        if observed == ObservedGuest::Absent && hardware::is_pending_due(record) {
            return Some(match hardware::apply_pending(&self.context, record).await {
                Ok(()) => Duration::ZERO,
                Err(error) => {
                    tracing::warn!(%error, "cannot apply the pending hardware changes");
                    RETRY_DELAY
                }
            });
        }

        // A full disk must not keep the rest of the pass from running. The CD is then bound later.
        match Box::pin(hardware::bind_cds(&self.context, record)).await {
            Ok(true) => return Some(Duration::ZERO),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "cannot record the versions of the CDs"),
        }

        let guest = self
            .guest
            .as_mut()
            .filter(|_| observed == ObservedGuest::Alive(GuestStatus::Running))?;
        self.live_hardware
            .sync(&self.context, record, guest.as_mut())
            .await;
        self.migration_blocker.refresh(record, guest.as_mut()).await;
        let has_changed = self
            .port_forwarder
            .step(&self.context, record, guest.as_mut())
            .await;
        has_changed.then_some(Duration::ZERO)
    }

    /// Returns the devices of an exited guest to the host, and whether the instance has none left.
    async fn release_devices(&self) -> bool {
        let released = passthrough::release(&self.context, self.id).await;
        released
            .inspect_err(|error| tracing::warn!(%error, "cannot release the guest's devices"))
            .is_ok()
    }

    /// Reads the I/O counters of a running guest. One that is unresponsive would only delay the next pass.
    async fn read_io_counters(&mut self, observed: ObservedGuest) {
        if observed == ObservedGuest::Alive(GuestStatus::Running)
            && let Some(guest) = &mut self.guest
        {
            self.context.io_readings.refresh(self.id, guest.as_mut()).await;
        }
    }

    /// Does the guest's part in a restore. Returns whether the record has changed.
    async fn follow_restore(&mut self, record: &InstanceRecord, observed: ObservedGuest) -> bool {
        if let Some(guest) = &mut self.guest {
            (self.request_retrier)
                .step(record, guest.as_mut(), Instant::now())
                .await;
        }

        let detached = Box::pin(restore::detach(
            &self.context,
            record,
            observed,
            self.guest.as_mut(),
        ))
        .await;
        detached.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot switch the guest to its restored disks");
            false
        })
    }

    /// Performs the next step of a disk move, if there is one.
    async fn move_disk(&mut self, record: &InstanceRecord, observed: ObservedGuest) -> MoveProgress {
        if disk_move::has_work(&self.context, record) {
            self.stop_compaction().await;
            self.compaction_due = true;
        }
        let guest = self.guest.as_mut();
        Box::pin(
            self.disk_mover
                .step(&self.context, record, observed, guest, &self.wake_up),
        )
        .await
    }

    /// Performs the next pending disk step, if any.
    async fn reconcile_disks(&mut self, record: &InstanceRecord, observed: &ObservedState) -> DiskOutcome {
        let Some(step) = disk_steps::next_step(record, observed.guest, self.can_resize_disks)
            .filter(|_| observed.files_ready)
        else {
            return DiskOutcome::Idle;
        };

        if self.awaits_compaction(step, record, observed).await {
            let message = "waiting for the disks' layers to be merged, to make room for a snapshot";
            return DiskOutcome::Blocked(
                ApiError::new(ErrorCode::WrongState, message).with("action", "start"),
            );
        }

        // A compaction has fixed the layers to retain at its start, and a step may change them.
        self.stop_compaction().await;
        let context = Arc::clone(&self.context);
        match disk_steps::perform(&context, record, step, self.guest.as_mut()).await {
            Ok(()) => {
                self.compaction_due = true;
                DiskOutcome::Progressed
            }

            Err(DiskStepError { error, is_partial }) => {
                tracing::warn!(?step, %error, is_partial, "disk step failed");
                let is_stopped = observed.guest == ObservedGuest::Absent;

                // An unavailable storage pool is expected to recover.
                let should_retry = is_partial || error.code == ErrorCode::StorageLost;
                match step {
                    // Some disks may be rolled back already, so the request must stay until all are.
                    DiskStep::RollBack(_) if should_retry => return DiskOutcome::Blocked(error),
                    DiskStep::Resize if should_retry && is_stopped && record.intent.wanted_running => {
                        return DiskOutcome::Blocked(error);
                    }
                    DiskStep::RollBack(_) => {
                        // Drop the request and fail, so that the guest does not boot the state that it was
                        // meant to discard.
                        let cancel_rollback = |record: &mut InstanceRecord| record.intent.rollback_to = None;
                        context.registry.record_observed(self.id, cancel_rollback).await;
                    }
                    // The guest must not start without the disks that its spec promises.
                    DiskStep::Resize if is_stopped && record.intent.wanted_running => {}
                    // Defer the resize until the guest is stopped.
                    DiskStep::Resize => {
                        self.can_resize_disks = is_stopped;
                        return DiskOutcome::Idle;
                    }
                    DiskStep::TakeSnapshot(_) | DiskStep::DeleteSnapshot(_) => {
                        // A start would overwrite what a pending safety snapshot is to keep. A pending rollback
                        // would follow at the next stop, and discard all that the guest has written until then.
                        let awaits_safety_snapshot = (record.snapshots.iter())
                            .any(|snapshot| snapshot.info.safety && snapshot.is_pending());
                        return if awaits_safety_snapshot || record.intent.rollback_to.is_some() {
                            DiskOutcome::Blocked(error)
                        } else {
                            DiskOutcome::Idle
                        };
                    }
                }
                self.fail(record, &error).await;
                DiskOutcome::Progressed
            }
        }
    }

    async fn flush_before_rollback(&mut self, record: &InstanceRecord) {
        if record.intent.rollback_to.is_none() || record.intent.deleting {
            return;
        }

        self.stop_compaction().await;
        if let Some(guest) = &mut self.guest {
            disk_steps::flush_before_rollback(&self.context, record, guest).await;
        }
    }

    /// Returns whether `step` must wait for a compaction, which this starts if necessary.
    async fn awaits_compaction(
        &mut self,
        step: DiskStep,
        record: &InstanceRecord,
        observed: &ObservedState,
    ) -> bool {
        // Deletions wait too, because a checkpoint that times out is deleted, and would interrupt every long merge.
        let is_snapshot_step = matches!(step, DiskStep::TakeSnapshot(_) | DiskStep::DeleteSnapshot(_));
        // A guest that is paused for its migration must not stay so for the length of a merge.
        let is_paused = observed.guest == ObservedGuest::Alive(GuestStatus::Paused);
        if !is_snapshot_step || (is_paused && record.active_migration().is_some()) {
            return false;
        }

        let is_awaited = self.compaction.as_ref().is_some_and(|running| running.is_awaited);
        if !is_awaited && !compaction::is_urgent(&self.context.files, record).await {
            return false;
        }

        // None starts after one has run to its end, so the wait also ends if nothing can be merged.
        self.start_compaction(record, observed);
        let Some(compaction) = &mut self.compaction else {
            return false;
        };
        compaction.is_awaited = true;
        !compaction.is_finished()
    }

    /// Starts background compaction of the disks if it may find layers to merge.
    fn start_compaction(&mut self, record: &InstanceRecord, observed: &ObservedState) {
        let is_busy = self
            .compaction
            .as_ref()
            .is_some_and(|compaction| !compaction.is_finished());
        let is_busy = is_busy || record.is_restoring() || disk_move::has_work(&self.context, record);
        let is_unpinned = || {
            self.compaction
                .as_ref()
                .is_some_and(Compaction::has_outlived_pins)
        };
        if is_busy || !observed.files_ready || !(self.compaction_due || is_unpinned()) {
            return;
        }

        self.compaction_due = false;
        if record.spec.disks.is_empty() || record.is_incoming() {
            return;
        }

        let offline = observed.guest == ObservedGuest::Absent && !record.intent.wanted_running;
        let Ok(disks) = self.context.files.volumes(self.id, &record.spec.disks) else {
            return;
        };
        self.compaction = Compaction::start(&self.context.files, disks, record, offline);
    }

    async fn stop_compaction(&mut self) {
        if let Some(compaction) = self.compaction.take() {
            compaction.stop().await;
            // Restart the interrupted compaction later.
            self.compaction_due = true;
        }
    }

    /// Rewrites the instance manifest if the record has changed. A failed write is not retried until the next
    /// change.
    async fn sync_manifest(&mut self, record: &InstanceRecord) {
        let manifest = InstanceManifest::from_record(record);
        if record.intent.deleting || self.written_manifest.as_ref() == Some(&manifest) {
            return;
        }
        if !self.context.files.is_provisioned(self.id) {
            return;
        }

        let (dir, to_write) = (self.context.files.state_dir(self.id), manifest.clone());
        let written = tokio::task::spawn_blocking(move || to_write.write(&dir)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot write the instance manifest"
            );
        }
        self.written_manifest = Some(manifest);
    }

    /// Observes the instance. An exited guest is recorded as such, which releases its allocations.
    async fn observe(
        &mut self,
        record: InstanceRecord,
    ) -> Result<(ObservedState, InstanceRecord), HypervisorError> {
        // A guest outlives its agent, so the lack of a handle does not mean that there is none.
        let status = match &mut self.guest {
            Some(guest) => guest.status().await,
            None => match self.hypervisor(&record).find(self.id).await? {
                Some(guest) => self.guest.insert(guest).status().await,
                None => None,
            },
        };

        let mut record = record;
        self.follow_container(status, &mut record).await;
        if let Some(status) = status {
            self.has_observed_guest = true;
            if let Some(guest) = &self.guest {
                self.cgroup
                    .record_running(&self.context.limits, self.id, guest.pid());
            }
            self.attach_console(status, &record).await;
        } else {
            let uptime = self.powered_on_at.map(|at| at.elapsed());
            let has_exited = self.detach_guest().await;
            if has_exited && self.hypervisor(&record).exit_reason(self.id) == GuestExitReason::Reset {
                self.resets
                    .record(record.intent.run, uptime, self.clock_origin.elapsed());
            }

            // The second condition covers a guest that has exited while no agent was running.
            if has_exited || record.may_be_running() {
                self.context.registry.record_observed(self.id, mark_exited).await;
                mark_exited(&mut record);
            }
        }

        // The first pass after an agent's crash learns from this how far the last launch has come.
        let launch = record.launch.as_ref().map(|launch| LastLaunch {
            run: launch.run,
            same_boot: launch.boot_id == self.context.boot_id,
            spawned: self.hypervisor(&record).was_spawned(self.id),
            exit: match status {
                Some(_) => GuestExitReason::Unknown,
                None => self.hypervisor(&record).exit_reason(self.id),
            },
            exited_unobserved: (!self.has_observed_guest && self.context.previous_exit_was_requested)
                || self.context.permits.was_fenced(self.id),
        });

        let observed = ObservedState {
            files_ready: self.context.files.is_provisioned(self.id),
            guest: status.map_or(ObservedGuest::Absent, ObservedGuest::Alive),
            launch,
            failed: record.status.state == RunState::Failed,
            stop: StopProgress {
                is_overdue: record.is_shutdown_overdue(),
                ..self.stop
            },
            overdue_policy: OverduePolicy::of(&record),
            resets: self.resets,
        };
        Ok((observed, record))
    }

    /// Watches the container of a running guest, and records its status. The last one may arrive with the guest's exit.
    async fn follow_container(&mut self, guest: Option<GuestStatus>, record: &mut InstanceRecord) {
        if record.spec.is_container() && guest == Some(GuestStatus::Running) && self.container.is_none() {
            let (init, dir) = (
                self.hypervisor(record).container_init(self.id),
                self.context.files.state_dir(self.id),
            );
            self.container = init.map(|init| ContainerWatcher::start(init, &dir, Arc::clone(&self.wake_up)));
        }
        if let Some(status) = self.container.as_ref().and_then(ContainerWatcher::status)
            && record.record_container_status(&status)
        {
            let apply = |record: &mut InstanceRecord| _ = record.record_container_status(&status);
            self.context.registry.record_observed(self.id, apply).await;
        }
    }

    /// Returns the hypervisor of the last launch. A guest stays on it until it exits, even if another would
    /// be chosen now.
    fn hypervisor(&self, record: &InstanceRecord) -> &dyn Hypervisor {
        let kind = record
            .launch
            .as_ref()
            .map_or(HypervisorKind::Qemu, |launch| launch.hypervisor.kind);
        self.context.hypervisors.get(kind)
    }

    /// Drops the state of an exited guest, except for its exit status. Returns whether there was a guest.
    async fn detach_guest(&mut self) -> bool {
        self.consoles.remove(self.id);
        self.context.io_readings.remove(self.id);
        self.context.lender.remove(self.id);
        if let Some(console) = self.console.take() {
            // The last console lines explain the exit. They are complete once the process has exited.
            let _in_time = tokio::time::timeout(CONSOLE_DRAIN_TIMEOUT, console.closed()).await;
        }
        (self.boot_progress, self.container) = (None, None);
        self.stop = StopProgress::default();
        self.powered_on_at = None;
        self.port_forwarder = PortForwarder::default();
        self.live_hardware = LiveHardware::default();
        self.migration_blocker = BlockerProbe::default();
        match self.guest.take() {
            None => false,
            Some(mut guest) => {
                (self.compaction_due, self.can_resize_disks) = (true, true);
                let exit_status = guest.exit_description();
                tracing::info!(pid = guest.pid(), exit_status, "the guest has exited");
                self.exit_status = Some(exit_status);
                true
            }
        }
    }

    /// Attaches to the guest's serial console unless already attached.
    async fn attach_console(&mut self, status: GuestStatus, record: &InstanceRecord) {
        if self.console.as_ref().is_some_and(|console| !console.is_closed()) {
            return;
        }
        let Some(guest) = &self.guest else { return };
        let runtime_dir = self.context.files.runtime_dir(self.id);
        // Keep the scrollback across a reset, so that users can see what caused it. Also keep it for a guest
        // resumed from memory, which prints no new login prompt.
        let keeps_scrollback = status == GuestStatus::Prelaunch
            && (self.resets.has_reset_during(record.intent.run) || record.intent.resume_from.is_some());
        let replay = if !keeps_scrollback && (status == GuestStatus::Prelaunch || guest.console_replays()) {
            ReplayBuffer::start(&runtime_dir)
        } else {
            ReplayBuffer::resume(&runtime_dir)
        };
        let stream = guest.connect_console().await;
        match (stream, replay) {
            (Ok(stream), Ok(replay)) => {
                let progress = record
                    .launch
                    .as_ref()
                    .map_or(BootProgress::PoweredOn, |launch| launch.progress);
                let console = Arc::new(ConsoleHub::start(stream, replay, progress));
                self.boot_progress = Some(console.watch_boot_progress());
                self.consoles.insert(self.id, Arc::clone(&console));
                self.console = Some(console);
            }
            (Err(error), _) => tracing::warn!(%error, "cannot connect to the guest's console"),
            (_, Err(error)) => tracing::warn!(%error, "cannot open the console scrollback"),
        }
    }

    /// Updates the status that the API reports.
    async fn update_status(
        &mut self,
        record: &InstanceRecord,
        observed: &ObservedState,
        decision: ReconcileDecision,
        is_overdue: bool,
    ) {
        let alive = matches!(observed.guest, ObservedGuest::Alive(_));
        let pid = self.guest.as_ref().map(|guest| guest.pid());
        let capabilities = self.guest.as_ref().map(|guest| GuestCapabilities {
            has_screen: guest.has_display(),
            can_hotplug_disks: guest.can_hotplug_disk(),
        });
        let milestone = self
            .boot_progress
            .as_mut()
            .map(|boot_progress| *boot_progress.borrow_and_update());
        let report = self
            .guest
            .as_ref()
            .map(|guest| guest.report())
            .unwrap_or_default();
        let milestone = match &self.container {
            Some(container) => Some(container.boot_progress()),
            None => BootObservation::or_ready(milestone, report.ready_at),
        };
        let boot_ms = milestone.and_then(|milestone| self.boot_ms(milestone));
        let is_serving = match &record.launch {
            Some(launch)
                if observed.guest == ObservedGuest::Alive(GuestStatus::Running)
                    && self.container.is_none() =>
            {
                readiness_probe::accepts_connections(launch, clock::now()).await
            }
            _ => false,
        };
        let first_boot = self
            .console
            .as_ref()
            .and_then(|console| console.first_boot_result());
        let migration_blocker = self.migration_blocker.reason();
        let problem = self.current_problem(decision.state, record, is_overdue);
        let has_container_failed =
            decision.state == RunState::Stopped && container::problem(record, decision.state, None).is_some();
        let apply = |current: &mut InstanceRecord| {
            // If the desired state changed during this pass, leave the run state to the next one.
            if current.intent == record.intent
                && current.is_shutdown_overdue() == record.is_shutdown_overdue()
            {
                current.status.state = if has_container_failed {
                    RunState::Failed
                } else {
                    decision.state
                };
                if decision.state != RunState::Failed {
                    current.status.failure.clone_from(&problem);
                }
            }
            let record = current;
            record.runtime.pid = pid;
            record.runtime.migration_blocker = migration_blocker;
            record.runtime.capabilities = capabilities.unwrap_or_default();
            record.runtime.awaits_admission &= !alive;
            record.runtime.is_unreachable =
                observed.guest == ObservedGuest::Alive(GuestStatus::ControlSocketLost);
            if !alive {
                record.runtime.usage = None;
            }
            if let (Some(launch), Some(milestone)) = (&mut record.launch, milestone) {
                launch.progress = launch.progress.max(milestone.progress);
                launch.boot_ms = launch.boot_ms.or(boot_ms);
            }
            if let Some(launch) = record.launch.as_mut().filter(|_| is_serving) {
                launch.progress = BootProgress::Ready;
            }
            if let Some(launch) = &mut record.launch
                && launch.first_boot.is_some()
                && first_boot.is_some()
            {
                launch.first_boot.clone_from(&first_boot);
            }
            if let (Some(launch), Some(status)) = (&mut record.launch, &report.status) {
                launch.guest_status = Some(status.clone()).filter(|status| !status.is_empty());
            }
        };
        // The failure step sets the status itself, together with the reason.
        if decision.step == ReconcileStep::RecordFailure {
            return;
        }
        let mut updated = record.clone();
        apply(&mut updated);
        if updated != *record {
            self.context.registry.record_observed(self.id, &apply).await;
        }
    }

    /// Returns why the instance cannot start, or what is wrong with its running guest. A problem that is
    /// already reported keeps its timestamp.
    fn current_problem(&self, state: RunState, record: &InstanceRecord, is_overdue: bool) -> Option<Failure> {
        let reported = record.status.failure.as_ref();
        let (code, message) = if let Some(error) = &self.start_blocker {
            let message = format!(
                "{}; the instance will start as soon as this is resolved",
                message_with_remedy(error)
            );
            (error.code, message)
        } else if is_overdue {
            let error = shutdown_timed_out(&record.intent);
            (error.code, error.message)
        } else {
            let error = self
                .guest_problem(state)
                .map(|fault| restore::explain(record, &fault));
            let error = error
                .or_else(|| container::problem(record, state, self.container.as_ref()))
                .or_else(|| self.settings_warning(state, record))?;
            (error.code, error.message)
        };
        Some(Failure {
            code,
            message,
            log: String::new(),
            at: reported
                .filter(|reported| reported.code == code)
                .map_or_else(clock::now, |reported| reported.at),
        })
    }

    fn settings_warning(&self, state: RunState, record: &InstanceRecord) -> Option<ApiError> {
        if !matches!(state, RunState::Running | RunState::Paused) {
            return None;
        }
        (self.context.network.firewall_problem(record))
            .or_else(|| self.port_forwarder.problem().cloned())
            .or_else(|| guest_network::user_mode_warning(record, &self.context.start_checks.facts.current()))
            .or_else(|| self.live_hardware.problem().cloned())
    }

    fn guest_problem(&self, state: RunState) -> Option<HypervisorError> {
        let has_panicked = self
            .console
            .as_ref()
            .is_some_and(|console| console.has_panicked());
        let error =
            (self.guest.as_ref()?.fault()).or(has_panicked.then_some(HypervisorError::GuestPanicked))?;
        let is_relevant = match state {
            RunState::Running | RunState::Paused => true,
            // While the guest is stopping, the only relevant problem is that the request cannot reach it.
            RunState::Stopping => matches!(error, HypervisorError::ControlSocketLost),
            _ => false,
        };
        is_relevant.then_some(error)
    }

    fn boot_ms(&self, milestone: BootObservation) -> Option<u32> {
        let powered_on_at = self
            .powered_on_at
            .filter(|_| milestone.progress == BootProgress::Ready)?;
        u32::try_from(milestone.at.saturating_duration_since(powered_on_at).as_millis()).ok()
    }

    async fn perform(
        &mut self,
        step: ReconcileStep,
        record: &InstanceRecord,
    ) -> Result<PassOutcome, ApiError> {
        let now = self.clock_origin.elapsed();
        match step {
            ReconcileStep::Idle => {}
            ReconcileStep::CreateFiles => self.create_files(record).await,
            ReconcileStep::Launch if image_download::is_needed_for_launch(&self.context, record).await => {
                self.download_image(record).await;
            }
            ReconcileStep::Launch => self.launch(record).await?,
            ReconcileStep::PowerOn => self.power_on(record).await?,
            ReconcileStep::Resume => self.resume(record).await?,
            ReconcileStep::PressPowerButton | ReconcileStep::Quit | ReconcileStep::Kill => {
                self.container.iter().for_each(ContainerWatcher::expect_stop);
                if step == ReconcileStep::Kill && self.stop.killed_at.is_none() {
                    self.flush_before_rollback(record).await;
                }
                if let Some(guest) = &mut self.guest {
                    let result = self.stop.perform(step, guest.as_mut(), now).await;
                    result.map_err(|error| error.to_api())?;
                }
            }
            ReconcileStep::RecordPowerOff => self.record_power_off(record).await?,
            ReconcileStep::RecordFailure => {
                let error = self.unexpected_exit_error(record);
                self.fail(record, &error).await;
            }
            ReconcileStep::Remove => return self.remove(record).await,
        }
        Ok(PassOutcome::Requeue(Duration::ZERO))
    }

    async fn create_files(&self, record: &InstanceRecord) {
        let job = CreationJob {
            context: &self.context,
            record,
            wake_up: &self.wake_up,
            cancel: &self.cancel,
        };
        if let Err(error) = job.run().await {
            self.fail(record, &error).await;
        }
    }

    /// Downloads the image that the launch lacks. The next pass checks the instance against it, and launches it.
    async fn download_image(&self, record: &InstanceRecord) {
        let start_withdrawn = async {
            loop {
                self.wake_up.notified().await;
                let current = self.context.registry.get(self.id).await;
                let is_wanted = current.is_some_and(|current| {
                    current.intent.wanted_running
                        && !current.intent.deleting
                        && current.spec.image == record.spec.image
                });
                if !is_wanted {
                    return;
                }
            }
        };

        let downloaded = tokio::select! {
            downloaded = image_download::resolve_or_download(&self.context, record) => downloaded,
            () = start_withdrawn => return,
            () = self.cancel.cancelled() => return,
        };
        if let Err(error) = downloaded {
            self.fail(record, &error).await;
        }
    }

    async fn launch(&mut self, record: &InstanceRecord) -> Result<(), ApiError> {
        // An offline copy of a disk would lack what the new guest writes.
        self.disk_mover.invalidate();
        let context = Arc::clone(&self.context);
        let slot = context.launch_slots.acquire();
        // The semaphore is never closed.
        let Some(Ok(_slot)) = self.cancel.run_until_cancelled(slot).await else {
            return Ok(());
        };

        self.has_observed_guest = true;
        let launcher = GuestLauncher {
            context: &context,
            record,
            cgroup: &mut self.cgroup,
        };

        match launcher.run().await {
            Ok(Some(guest)) => {
                self.context.boot_order.mark_started(self.id);
                self.guest = Some(guest);
                self.stop = StopProgress::default();
                Ok(())
            }
            Ok(None) => {
                tracing::info!("the launch was cancelled");
                Ok(())
            }
            Err(error) => {
                self.fail(record, &error).await;
                Ok(())
            }
        }
    }

    /// Arms fencing for an HA-protected guest, so that it stops before the pool can restart it on another
    /// host.
    async fn arm_fencing(&self, record: &InstanceRecord) -> Result<(), ApiError> {
        let Some(guest) = self.guest.as_ref().filter(|_| record.intent.ha_protected) else {
            return Ok(());
        };

        // The lease is checked again, because it may have expired since the launch.
        let permits = &self.context.permits;
        if let Some(obstacle) = permits.start_blocker(record) {
            return Err(obstacle);
        }
        let armed = permits.ensure_guard(self.id, guest.pid()).await;
        armed.map_err(|error| error.to_api())
    }

    async fn power_on(&mut self, record: &InstanceRecord) -> Result<(), ApiError> {
        // The guard must be in place before the first instruction runs.
        self.arm_fencing(record).await?;
        let Some(guest) = &mut self.guest else {
            return Ok(());
        };
        self.live_hardware.before_run(record, guest.as_mut()).await?;
        if let Err(error) = passthrough::sync_usb(&self.context, record, guest.as_mut()).await {
            tracing::info!(%error, "starting the guest without one of its USB devices");
        }

        // Record the time first: a crash in between then leaves a slightly early timestamp rather than none.
        let started_at = clock::now();
        self.context
            .registry
            .record_observed(self.id, |record| {
                if let Some(launch) = &mut record.launch {
                    launch.started_at = Some(started_at);
                }
            })
            .await;

        let at = Instant::now();
        guest.power_on().await.map_err(|error| error.to_api())?;
        self.powered_on_at = Some(at);
        Ok(())
    }

    /// Resumes a guest that was paused for a migration or restored from saved memory.
    async fn resume(&mut self, record: &InstanceRecord) -> Result<(), ApiError> {
        // A guest that has been paused may have lost its lease meanwhile.
        self.arm_fencing(record).await?;

        // The source has the instance's address until the handover, so the network is connected only now.
        let has_migrated = record.intent.incoming_migration.is_some();
        if has_migrated && let Err(error) = self.context.network.connect(self.id).await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot connect the migrated instance to the network yet"
            );
        }

        self.spend_saved_memory(record).await?;

        // The record changes after the guest has resumed. If the agent exits in between, the next pass
        // resumes it again.
        if let Some(guest) = &mut self.guest {
            self.live_hardware.before_run(record, guest.as_mut()).await?;
            guest.resume().await.map_err(|error| error.to_api())?;
        }
        tracing::info!(has_migrated, "resumed the guest");

        if has_migrated {
            let finish = |record: &mut InstanceRecord| {
                record.intent.incoming_migration = None;
                if let Some(launch) = &mut record.launch {
                    launch.started_at.get_or_insert_with(clock::now);
                }
            };
            let finished = self.context.registry.update(self.id, finish).await;
            finished.map_err(|error| error.to_api())?;
        }
        if has_migrated || record.intent.resume_from.is_some() {
            self.context.network.request_reconcile();
        }
        Ok(())
    }

    /// Records that no launch may load the guest's saved memory again.
    ///
    /// This must be on disk before the guest runs. From its first write the memory no longer matches the disks, and
    /// loading it after a power cut would corrupt their file systems.
    async fn spend_saved_memory(&self, record: &InstanceRecord) -> Result<(), ApiError> {
        let intent = &record.intent;
        if intent.suspended_to.is_none() && intent.resume_from.is_none() {
            return Ok(());
        }

        let spend = |record: &mut InstanceRecord| {
            (record.intent.suspended_to, record.intent.resume_from) = (None, None);
            if let Some(launch) = &mut record.launch {
                launch.started_at.get_or_insert_with(clock::now);
            }
        };
        let spent = self.context.registry.update(self.id, spend).await;
        spent.map_err(|error| error.to_api())?;

        let is_of_snapshot = |memory: &Uuid| {
            record
                .snapshots
                .iter()
                .any(|snapshot| snapshot.info.id == *memory)
        };
        if let Some(memory) = intent.resume_from.filter(|memory| !is_of_snapshot(memory)) {
            // The memory file is that of a guest that was suspended for its migration.
            let (files, id) = (self.context.files.clone(), self.id);
            let removed = disk_steps::run_disk_io(move || files.remove_memory(id, memory)).await;
            removed.unwrap_or_else(|error| tracing::warn!(%error, "cannot remove the migrated memory file"));
        }
        Ok(())
    }

    async fn record_power_off(&self, record: &InstanceRecord) -> Result<(), ApiError> {
        let run = record.intent.run;
        tracing::info!("the guest powered itself off");
        self.context
            .registry
            .update(self.id, |record| {
                // Do not override a newer start request.
                if record.intent.run == run {
                    record.intent.wanted_running = false;
                    record.intent.stop = StopInstance::graceful();
                }
            })
            .await
            .map_err(|error| error.to_api())
    }

    fn unexpected_exit_error(&mut self, record: &InstanceRecord) -> ApiError {
        let exit_status = self.exit_status.take();
        let hypervisor = self.hypervisor(record);
        let (kind, log) = (hypervisor.descriptor().kind, hypervisor.log_tail(self.id));
        let cause = if hypervisor.exit_reason(self.id) == GuestExitReason::Reset {
            GuestFailureCause::ResetLoop
        } else if self.cgroup.was_oom_killed(&self.context.limits, self.id) {
            GuestFailureCause::OutOfMemory
        } else {
            GuestFailureCause::Exited(exit_status.unwrap_or_else(|| "cause unknown".to_owned()))
        };
        guest_failure(kind, &cause, log)
    }

    /// Marks the current power-on as failed. The reason is recorded, and nothing is retried until the next
    /// start request.
    ///
    /// A logout or host shutdown terminates the hypervisor and the agent together, and the hypervisor may
    /// exit first. Recording is therefore delayed briefly. If the agent is asked to stop in that time,
    /// nothing is recorded and the instance restarts after the reboot.
    async fn fail(&self, record: &InstanceRecord, error: &ApiError) {
        if self
            .cancel
            .run_until_cancelled(tokio::time::sleep(FAILURE_RECORD_DELAY))
            .await
            .is_none()
        {
            tracing::info!(%error, "the guest exited during agent shutdown; not recording a failure");
            return;
        }

        tracing::warn!(code = ?error.code, %error, "the instance failed");
        let log = match error.details.get("log") {
            Some(api::DetailValue::Text(log)) => log.clone(),
            _ => String::new(),
        };
        let failure = Failure {
            code: error.code,
            message: message_with_remedy(error),
            log,
            at: clock::now(),
        };

        let run = record.intent.run;
        self.context
            .registry
            .record_observed(self.id, |record| {
                // A newer start request has not failed yet, and a deletion takes precedence.
                if record.intent.run == run && !record.intent.deleting {
                    record.intent.wanted_running = false;
                    record.status.state = RunState::Failed;
                    record.status.failure = Some(failure);
                }
                mark_exited(record);
            })
            .await;
    }

    /// Orphans the local disks of a superseded instance whose guest has exited.
    async fn orphan(&mut self, record: &InstanceRecord) -> PassOutcome {
        // A merge must not outlive the directory, which the orphan takes over.
        self.stop_compaction().await;
        if !self.release_devices().await || !self.cgroup.remove(&self.context.limits, self.id) {
            return PassOutcome::Requeue(EXIT_RECHECK_DELAY);
        }
        match orphan_instance(&self.context, record).await {
            Ok(()) => PassOutcome::Removed,
            Err(error) => {
                tracing::error!(%error, "cannot orphan the superseded instance");
                PassOutcome::Requeue(RETRY_DELAY)
            }
        }
    }

    async fn remove(&mut self, record: &InstanceRecord) -> Result<PassOutcome, ApiError> {
        // Every step here can be repeated. The record goes last, so that a crash leaves a deletion to resume,
        // and never files without an instance.
        if !self.release_devices().await {
            return Ok(PassOutcome::Requeue(RETRY_DELAY));
        }

        if let Some(launch) = &record.launch {
            self.context.released_ports.record(&record.spec, &launch.ports);
        }

        let (recycle_bin, manifest) = (
            Arc::clone(&self.context.recycle_bin),
            InstanceManifest::for_deleted(record),
        );
        let (files, id) = (self.context.files.clone(), self.id);

        // An instance that has left for another pool goes to the recycle bin, like a deleted one.
        let has_migrated = record.has_migrated();

        // Stateless service members skip the recycle bin, unless they have volumes: a tag can gain one after its
        // service was checked, and earlier releases checked nothing.
        let placement = &record.spec.placement;
        let is_stateless = placement.service.is_some() && !placement.keeps_data;
        let has_data = !is_stateless || container::has_volumes(&self.context.images, record).await;
        let should_recycle = has_data && !has_migrated && record.intent.rehearsal.is_none();
        let replica_dir = record.is_incoming().then(|| files.replica_dir(id));

        // Deleting a large disk can take a while.
        let dispose = move || {
            if let Some(replica_dir) = replica_dir {
                // The incoming migration did not complete, so its disks become a replica again.
                files.undo_adopt(id, &replica_dir)
            } else if should_recycle {
                recycle_bin.insert(&manifest)
            } else if has_migrated {
                files.remove_migrated(id)
            } else {
                files.remove(id)
            }
        };
        tokio::task::spawn_blocking(dispose)
            .await
            .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
            .map_err(|error| error.to_api())?;

        if !self.cgroup.remove(&self.context.limits, self.id) {
            return Ok(PassOutcome::Requeue(EXIT_RECHECK_DELAY));
        }

        let host = self.context.start_checks.facts.current().id;
        self.context.network.addresses().hand_over(record, host).await;
        self.context
            .registry
            .remove(self.id)
            .await
            .map_err(|error| error.to_api())?;
        Ok(PassOutcome::Removed)
    }
}

fn ownership_check_pending() -> ApiError {
    let message = "checking whether another host has taken over this instance";
    ApiError::new(ErrorCode::MayRunElsewhere, message)
}

fn mark_exited(record: &mut InstanceRecord) {
    if let Some(launch) = &mut record.launch {
        launch.ended = true;
    }
    record.runtime = crate::state::db::RuntimeState {
        restore: record.runtime.restore.take(),
        ..Default::default()
    };
}

async fn guest_changed(guest: Option<&mut Box<dyn Guest>>) {
    match guest {
        Some(guest) => guest.changed().await,
        None => std::future::pending().await,
    }
}

async fn boot_progressed(boot_progress: Option<&mut watch::Receiver<BootObservation>>) {
    let Some(boot_progress) = boot_progress else {
        return std::future::pending().await;
    };
    if boot_progress.changed().await.is_err() {
        // The console closed. The guest has probably exited too, which another branch of the select detects.
        std::future::pending::<()>().await;
    }
}
