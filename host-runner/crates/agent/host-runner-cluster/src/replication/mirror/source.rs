//! The owner's side of a mirror: starts it, records its state in the cluster store, and ends it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::StartMirror;
use api::client::RequestContext;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::Instrument as _;
use uuid::Uuid;

use super::gate::{self, GateControl, GateFault};
use super::rules::{can_continue_mirror, can_start_mirror, end_mirror};
use crate::hypervisor::HypervisorError;
use crate::hypervisor::qemu::{MirrorJobs, PhaseProgress};
use crate::replication::guest_socket::GuestListener;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::state::db::{InstanceRecord, Mirror, MirrorPhase};

/// How often a mirror checks its instance's record, and how soon it retries a step.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a mirror that is in sync checks that the cluster store still says so.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
/// How often it checks that QEMU and the replica's host still have it.
const VERIFY_INTERVAL: Duration = Duration::from_secs(15);

/// The tasks that supervise this host's mirrors.
#[derive(Debug, Default)]
pub struct ActiveMirrors {
    /// The control of each instance's gates.
    controls: Mutex<BTreeMap<Uuid, GateControl>>,
    tasks: TaskTracker,
}

impl ActiveMirrors {
    fn controls(&self) -> MutexGuard<'_, BTreeMap<Uuid, GateControl>> {
        self.controls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the instance's mirror has carried every write since it started.
    pub fn is_intact(&self, id: Uuid) -> bool {
        self.controls().get(&id).is_some_and(GateControl::is_intact)
    }

    /// Waits for the mirrors to end after cancellation. A guest whose mirror has not ended cannot write until the
    /// next agent starts.
    pub async fn wait_until_ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// One mirror, from its start to its removal from the instance's record.
struct MirrorSession<'a> {
    manager: &'a ReplicationManager,
    id: Uuid,
    mirror: Mirror,
    control: GateControl,
}

impl ReplicationManager {
    /// Requests a mirror to `host`, if the instance still needs one. That host must have the latest checkpoint.
    pub(in crate::replication) async fn request_mirror(&self, id: Uuid, host: Uuid) {
        let request = |record: &mut InstanceRecord| {
            if can_start_mirror(record) {
                let id = Uuid::now_v7();
                record.intent.mirror = Some(Mirror { id, host });
                record.runtime.mirror_phase = MirrorPhase::Copying;
            }
        };
        self.update_record(id, request).await;
        self.wake.notify_one();
    }

    /// Spawns a task for each mirror that has none. It starts a requested mirror, and ends one that an earlier
    /// agent left behind.
    pub(in crate::replication) fn supervise_mirrors(
        self: &Arc<Self>,
        records: &[InstanceRecord],
        cancel: &CancellationToken,
    ) {
        let mut controls = self.mirrors.controls();
        for record in records.iter().filter(|record| record.intent.mirror.is_some()) {
            if controls.contains_key(&record.id) {
                continue;
            }
            let (manager, id, cancel, control) = (
                Arc::clone(self),
                record.id,
                cancel.clone(),
                GateControl::default(),
            );
            controls.insert(id, control.clone());
            self.mirrors.tasks.spawn(async move {
                // The mirror in `records` may have ended since they were read.
                let record = manager.instances.registry.get(id).await;
                if let Some(mirror) = record.and_then(|record| record.intent.mirror) {
                    let manager = manager.as_ref();
                    let session = MirrorSession {
                        manager,
                        id,
                        mirror,
                        control,
                    };
                    let span = tracing::info_span!("instance", %id);
                    Box::pin(session.run(&cancel).instrument(span)).await;
                }
                manager.mirrors.controls().remove(&id);
                manager.wake.notify_one();
            });
        }
    }
}

impl MirrorSession<'_> {
    async fn record(&self) -> Option<InstanceRecord> {
        self.manager.instances.registry.get(self.id).await
    }

    async fn update(&self, change: impl FnOnce(&mut InstanceRecord)) {
        self.manager
            .instances
            .registry
            .record_observed(self.id, change)
            .await;
    }

    async fn run(&self, cancel: &CancellationToken) {
        // The gates must outlive the jobs, because QEMU holds its writes once a connection is closed.
        let mut gates = Vec::new();
        let outcome = self.replicate(&mut gates, cancel).await;

        let mut is_expected = true;
        let deactivate = |record: &mut InstanceRecord| {
            // The destination of a migration closes the exports when it takes over.
            is_expected = record.is_in_handover() || !can_continue_mirror(record, self.mirror);
            record.runtime.mirror_phase = MirrorPhase::Inactive;
        };
        self.update(deactivate).await;

        // The order is the invariant: the gates confirm writes without the replica only once HA can no longer
        // fail over to it.
        self.record_stale().await;
        self.control.release();

        match outcome {
            Err(ReplicationError::MirrorBroken(GateFault::GuestClosed)) => {}
            Err(error) if !is_expected => {
                tracing::warn!(error = %error.to_api(), "synchronous replica is stale; the guest continues without it");
                self.manager.record_failure(self.id, &error).await;
            }
            _ => tracing::info!("mirror ended"),
        }

        // The mirror leaves the record last. Until then no guest is launched, and the next agent would end
        // the mirror again.
        self.remove_jobs(gates).await;
        self.update(end_mirror).await;
        self.manager.instances.reconciler.wake(self.id);
    }

    /// Mirrors the guest's writes until that fails or is no longer wanted.
    async fn replicate(
        &self,
        gates: &mut Vec<AbortOnDropHandle<()>>,
        cancel: &CancellationToken,
    ) -> Result<(), ReplicationError> {
        // The phase is not persisted, so a mirror of an earlier agent ends here: it may have a gap.
        let record = self.record().await;
        let Some(record) = record.filter(|record| can_continue_mirror(record, self.mirror)) else {
            return Ok(());
        };

        let Some(layers) = self.manager.replicated_backing_layers(&record).await? else {
            // A snapshot was taken after the checkpoint.
            return Ok(());
        };
        {
            // The start is never interrupted, because it may have paused the guest.
            let mut start = pin!(self.start_jobs(layers, gates));
            tokio::select! {
                started = &mut start => started?,
                fault = self.control.fault() => {
                    // The cluster store does not know this mirror yet, and QEMU may be waiting for the writes.
                    self.control.release();
                    let _failed = start.await;
                    return Err(fault.into());
                }
            }
        }

        // A fault takes precedence, so that a broken mirror is not recorded as in sync.
        tokio::select! {
            biased;
            fault = self.control.fault() => Err(fault.into()),
            () = cancel.cancelled() => Ok(()),
            () = self.wait_until_obsolete() => Ok(()),
            Err(error) = self.keep_in_sync(gates.len()) => Err(error),
        }
    }

    /// Starts a gate and a job for each disk that the guest has open.
    async fn start_jobs(
        &self,
        layers: Vec<String>,
        gates: &mut Vec<AbortOnDropHandle<()>>,
    ) -> Result<(), ReplicationError> {
        let (client, context) = (self.manager.client(self.mirror.host)?, RequestContext::generate());
        let (disk_count, from) = (layers.len(), self.manager.host_id());
        let request = StartMirror { from, layers };
        client
            .start_mirror(&context, self.id, self.mirror.id, &request)
            .await?;

        let mut jobs = MirrorJobs::connect(&self.manager.instances.files, self.id).await?;
        for index in 0..disk_count {
            let Some(node) = jobs.prepare_disk(index).await? else {
                continue;
            };

            let replica = client
                .open_mirror_stream(&context, self.id, self.mirror.id, index)
                .await?;
            let (listener, control) = (Arc::new(self.listen(index, jobs.pid)?), self.control.clone());
            let gate_listener = Arc::clone(&listener);

            // The gate listens before the job starts, because QEMU connects as part of that command.
            gates.push(AbortOnDropHandle::new(tokio::spawn(async move {
                if let Some(guest) = gate_listener.accept().await {
                    gate::run(guest, replica, control).await;
                }
            })));
            jobs.start(index, &node, (listener.name(), listener.as_fd()))
                .await?;
        }
        Ok(())
    }

    async fn wait_until_obsolete(&self) {
        let registry = &self.manager.instances.registry;
        let can_continue = |record: &InstanceRecord| can_continue_mirror(record, self.mirror);
        while registry
            .read(|records| records.get(&self.id).is_some_and(can_continue))
            .await
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the jobs to catch up, and then keeps the mirror recorded as in sync.
    async fn keep_in_sync(&self, job_count: usize) -> Result<Infallible, ReplicationError> {
        loop {
            if let Some(progress) = self.job_progress(job_count).await? {
                if progress.is_converged {
                    break;
                }
                self.update(|record| record.runtime.sent_percent = Some(progress.percent))
                    .await;
            }
            sleep(POLL_INTERVAL).await;
        }
        self.update(|record| record.runtime.sent_percent = None).await;

        // The replica is told first, so that the cluster store never names a mirror that the replica's host
        // would refuse to start.
        self.complete_on_replica().await?;
        while let Err(error) = self.record_in_sync().await {
            tracing::debug!(%error, "cannot record the replica as in sync yet");
            sleep(CONFIRM_INTERVAL / 4).await;
        }
        tracing::info!("synchronous replica is in sync");
        self.manager.statuses().entry(self.id).or_default().failure = None;
        let activate = |record: &mut InstanceRecord| {
            if record.runtime.mirror_phase == MirrorPhase::Copying {
                record.runtime.mirror_phase = MirrorPhase::InSync;
            }
        };
        self.update(activate).await;

        let mut verified_at = Instant::now();
        loop {
            sleep(CONFIRM_INTERVAL).await;
            // The HA entry is created anew when HA is disabled and enabled again.
            if let Err(error) = self.record_in_sync().await {
                tracing::debug!(%error, "cannot confirm that the replica is in sync");
            }

            if verified_at.elapsed() >= VERIFY_INTERVAL {
                self.verify(job_count).await?;
                verified_at = Instant::now();
            }
        }
    }

    /// Returns the jobs' progress, or `None` if QEMU is too busy to respond.
    async fn job_progress(&self, job_count: usize) -> Result<Option<PhaseProgress>, ReplicationError> {
        let files = &self.manager.instances.files;
        match async {
            MirrorJobs::connect(files, self.id)
                .await?
                .progress(job_count)
                .await
        }
        .await
        {
            Err(HypervisorError::TimedOut { .. }) => Ok(None),
            progress => Ok(Some(progress?)),
        }
    }

    async fn complete_on_replica(&self) -> Result<(), ReplicationError> {
        let (client, context) = (self.manager.client(self.mirror.host)?, RequestContext::generate());
        Ok(client.complete_mirror(&context, self.id, self.mirror.id).await?)
    }

    /// Detects what the gates cannot: a job that has failed by itself, or a replica that was deleted or is short of space.
    async fn verify(&self, job_count: usize) -> Result<(), ReplicationError> {
        // A migration occupies the QMP socket, and turns the replica into an incoming instance.
        let is_migrating = async || {
            self.record()
                .await
                .is_some_and(|record| record.active_migration().is_some())
        };
        if is_migrating().await {
            return Ok(());
        }
        self.job_progress(job_count).await?;
        match self.complete_on_replica().await {
            Err(error) if !error.is_unreachable() && !is_migrating().await => Err(error),
            _ => Ok(()),
        }
    }

    async fn record_in_sync(&self) -> Result<(), ReplicationError> {
        match self.manager.ha() {
            Some(ha) => ha.record_in_sync(self.id, self.mirror).await,
            None => Ok(()),
        }
    }

    /// Returns once HA can no longer fail the instance over to this mirror. Without quorum, the guest's lease ends
    /// first.
    async fn record_stale(&self) {
        let mut has_warned = false;
        // An instance has an HA entry only while it is marked as protected.
        while self
            .record()
            .await
            .is_some_and(|record| record.intent.ha_protected)
        {
            if let Some(ha) = self.manager.ha() {
                let Err(error) = ha.record_stale(self.id).await else {
                    return;
                };
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "cannot record the replica as stale yet; holding the guest's writes");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn listen(&self, index: usize, pid: u32) -> Result<GuestListener, HypervisorError> {
        GuestListener::bind_to(format!("millpond-mirror-{}-{index}", self.mirror.id), pid)
    }

    /// Removes the jobs from QEMU, retrying for as long as the guest runs. The `gates` must be released.
    async fn remove_jobs(&self, mut gates: Vec<AbortOnDropHandle<()>>) {
        let files = &self.manager.instances.files;
        // Without gates, the mirror may be an earlier agent's.
        let (is_inherited, mut replaced) = (gates.is_empty(), 0);
        while let Some(record) = self.record().await.filter(|_| files.may_be_running(self.id)) {
            let disk_count = record.spec.disks.len();
            let removed = async {
                let mut jobs = MirrorJobs::connect(files, self.id).await?;
                while is_inherited && replaced < disk_count {
                    gates.extend(self.replace_gate(&mut jobs, replaced).await?);
                    replaced += 1;
                }
                jobs.remove(disk_count).await
            };
            let Err(error) = removed.await else { return };
            tracing::debug!(%error, "cannot remove the mirror jobs yet");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Puts a released gate in the place of one that exited with an earlier agent. A job cannot end safely
    /// before QEMU has reconnected and completed its held writes.
    async fn replace_gate(
        &self,
        jobs: &mut MirrorJobs,
        index: usize,
    ) -> Result<Option<AbortOnDropHandle<()>>, HypervisorError> {
        jobs.close_listener(index).await?;
        let Ok(listener) = self.listen(index, jobs.pid) else {
            return Ok(None);
        };
        Ok(Some(AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(guest) = listener.accept().await {
                if let Err(error) = gate::run_released(guest).await {
                    tracing::debug!(%error, "mirror connection closed with an error");
                }
            }
        }))))
    }
}
