//! Source side of a live migration.
//!
//! The destination already has a replica of the immutable disk layers. QEMU mirrors each top layer over NBD
//! and then pre-copies memory, both through streams that the agents proxy over the cluster network. Once
//! memory converges the guest pauses, and the handover is persisted before the destination takes over.

use std::os::unix::net::UnixStream as StdStream;
use std::time::{Duration, Instant};

use api::client::{Client, GuestStream, RequestContext};
use api::migration_rules::{agent_obstacle, guest_obstacle};
use api::{HypervisorKind, MigrationChannel, MigrationPhase, PrepareMigration};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::guest_socket::GuestListener;
use super::{ReplicationError, ReplicationManager};
use crate::compute::error::InstanceError;
use crate::hypervisor::HypervisorError;
use crate::hypervisor::qemu::{MigrationSource, PhaseProgress};
use crate::state::db::{InstanceRecord, MigrationState, Mirror};
use crate::storage::disks::DiskFile;
use crate::storage::rbd::CURRENT_LAYER;
use crate::storage::volume::DiskBackend;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::FileError;

/// How long a transfer may make no progress before the connection counts as lost.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Progress beyond which only data that the guest keeps dirtying remains.
const CONVERGENCE_PERCENT: u8 = 98;
/// How long a phase may stay at or above [`CONVERGENCE_PERCENT`] without converging.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(180);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Proxy buffer size for each direction.
const PROXY_BUFFER_BYTES: usize = 1 << 20;

/// A task that proxies one connection between QEMU and the destination. Aborted on drop.
pub type StreamProxy = AbortOnDropHandle<()>;

/// Outcome of a live migration attempt.
pub enum MigrationOutcome {
    /// The guest is paused and its state is sent. Keep the proxies open until the destination has drained
    /// them.
    Transferred(Vec<StreamProxy>),
    /// The destination's replica is out of date; replicate and retry.
    ReplicaStale,
    /// The guest cannot migrate without a restart, for the given reason. It keeps running on the source.
    Unsupported(String),
    /// The request was withdrawn or changed, or must be tried again; the guest keeps running on the source.
    Cancelled,
}

/// Reason for aborting a transfer in progress.
enum MigrationAbort {
    Cancelled,
    /// The guest dirties data faster than it can be sent.
    NotConverging,
    /// The synchronous replica that the destination was to use lacks writes.
    MirrorBroken,
    Failed(ReplicationError),
}

impl<E: Into<ReplicationError>> From<E> for MigrationAbort {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Checks that the destination, which admits only the guarantee, also has the borrowed memory that the guest uses.
async fn check_can_lend(peer: &Client, record: &InstanceRecord) -> Result<(), ReplicationError> {
    let wanted = record.loan().map(|loan| loan.wanted_mib);
    let Some(needed_mib) = wanted.filter(|wanted| *wanted > record.spec.guaranteed_memory()) else {
        return Ok(());
    };
    // Another pool shows nothing of itself.
    let Ok(snapshot) = peer.snapshot(&RequestContext::generate()).await else {
        return Ok(());
    };
    let free_mib = snapshot.usage.memory_free_mib.saturating_sub(
        snapshot
            .instances
            .iter()
            .map(api::Instance::borrowed_memory)
            .sum(),
    );
    if needed_mib <= free_mib {
        return Ok(());
    }
    let refusal = planner::Refusal::InsufficientMemory { needed_mib, free_mib };
    let message = format!(
        "with the memory that it has borrowed, the instance {refusal} on the destination; choose another host, or stop it first"
    );
    Err(ReplicationError::Refused(api::ApiError::of_refusal(
        &refusal, message,
    )))
}

impl ReplicationManager {
    /// Returns why the guest could not keep using its LAN address on `destination`, if it has one.
    async fn lan_obstacle(&self, record: &InstanceRecord, destination: Uuid) -> Option<&'static str> {
        // A named network is the same LAN on every host that has it.
        let is_on_default_lan = record.spec.lans().any(|lan| lan.network.is_none());
        let is_cut_off = is_on_default_lan && !self.mesh.is_on_same_lan(destination).await;
        is_cut_off.then_some("the instance has a LAN address, and the destination is on another LAN")
    }

    /// Sends the running guest to the host that has a replica of its disks.
    ///
    /// # Errors
    /// Fails if the transfer fails; the guest then keeps running on this host.
    pub(super) async fn migrate_live(
        &self,
        record: &InstanceRecord,
        migration: &MigrationState,
    ) -> Result<MigrationOutcome, ReplicationError> {
        let id = record.id;
        let unsupported = |reason: &str| Ok(MigrationOutcome::Unsupported(reason.to_owned()));
        if let Some(obstacle) = guest_obstacle(&record.to_api()) {
            return unsupported(obstacle);
        }
        if let Some(obstacle) = self.lan_obstacle(record, migration.destination).await {
            return unsupported(obstacle);
        }

        let hypervisor = record.launch.as_ref().map(|launch| launch.hypervisor.kind);
        if hypervisor == Some(HypervisorKind::Microvm) {
            return self.migrate_suspended(record, migration).await;
        }

        // Only the top layers are sent live, so the destination must have exactly the layers below them.
        let mirror = record.mirror_to(migration.destination);
        let layers = match mirror {
            Some(_) => record
                .replicated_checkpoint()
                .map(|checkpoint| checkpoint.layers.clone()),
            None if record.intent.mirror.is_some() => {
                // The mirror is ending, and its jobs still occupy the disks.
                tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
                return Ok(MigrationOutcome::Cancelled);
            }
            None => self.replicated_backing_layers(record).await?,
        };
        let Some(layers) = layers else {
            return Ok(MigrationOutcome::ReplicaStale);
        };

        let Some(mut source) = MigrationSource::prepare(&self.instances.files, id).await? else {
            return unsupported("an older agent started the guest");
        };
        if let Some(obstacle) = source.blocker().await? {
            return unsupported(obstacle.describe());
        }

        let client = self.client(migration.destination)?;
        // The destination gets the present manifest, which may be newer than its replica's.
        let destination = client.snapshot(&RequestContext::generate()).await?.host;
        self.check_host_keeps(&destination, record)?;
        if let Some(obstacle) = agent_obstacle(&record.to_api(), &destination) {
            return Ok(MigrationOutcome::Unsupported(obstacle));
        }
        check_can_lend(&client, record).await?;

        // This request starts a hypervisor on the destination, which ends it by itself if this host gives up.
        let request = self.build_prepare_request(record, layers).await?;
        let context = RequestContext::generate();
        let readiness = match mirror {
            Some(mirror) => {
                client
                    .prepare_mirrored_migration(&context, id, mirror.id, &request)
                    .await
            }
            None => client.prepare_incoming_migration(&context, id, &request).await,
        };
        if let Some(obstacle) = readiness?.obstacle {
            return Ok(MigrationOutcome::Unsupported(obstacle));
        }

        let reason = match self
            .transfer_guest(&client, record, (migration, mirror), &mut source)
            .await
        {
            Ok(proxies) => return Ok(MigrationOutcome::Transferred(proxies)),
            Err(reason) => reason,
        };

        // First, because a handover that stayed on record could later complete with the state from before the guest
        // continued. If this cannot be written, the guest stays paused.
        self.withdraw_handover(id, migration).await?;

        // The destination has not been asked to take over, so the guest can continue here.
        if let Err(error) = source.cancel().await {
            // The instance's reconciler resumes the guest once QMP responds again.
            tracing::warn!(instance = %id, %error, "cannot cancel the live migration; the guest may still be paused");
        }

        match reason {
            MigrationAbort::Cancelled => Ok(MigrationOutcome::Cancelled),
            MigrationAbort::MirrorBroken => Ok(MigrationOutcome::ReplicaStale),
            MigrationAbort::NotConverging => {
                unsupported("the guest writes faster than the network can transfer")
            }
            MigrationAbort::Failed(error) => Err(error),
        }
    }

    /// Builds the request that prepares the destination for this guest.
    pub(super) async fn build_prepare_request(
        &self,
        record: &InstanceRecord,
        layers: Vec<String>,
    ) -> Result<PrepareMigration, ReplicationError> {
        let image = self.instances.admission.images.describe(record).await;
        let host_info = self.host_info.current();
        Ok(PrepareMigration {
            sealed: layers,
            accelerated: host_info.hardware_virtualization.available,
            cpu_model: host_info.cpu_model.clone(),
            image: image.map_err(InstanceError::from)?.digest,
            is_question: false,
            memory: None,
        })
    }

    /// Returns the layer beneath each disk's top layer, or `None` if the destination does not have them.
    pub(super) async fn replicated_backing_layers(
        &self,
        record: &InstanceRecord,
    ) -> Result<Option<Vec<String>>, ReplicationError> {
        let (files, id, disks) = (self.instances.files.clone(), record.id, record.spec.disks.clone());
        let backing = spawn_blocking_thread(move || {
            let backing = files.volumes(id, &disks)?.into_iter().map(|volume| {
                Ok::<_, FileError>(match volume.backend()? {
                    DiskBackend::Files(chain) => chain.get(1).map(DiskFile::name),
                    DiskBackend::Restoring(_) => None,
                    DiskBackend::Rbd(_) => Some(CURRENT_LAYER.to_owned()),
                })
            });
            backing.collect::<Result<Option<Vec<String>>, _>>()
        });
        let backing = backing.await??;
        let replicated = record
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.is_replicated && !snapshot.deleting);
        let is_replicated = |backing: &Vec<String>| {
            backing.is_empty() || replicated.clone().any(|snapshot| snapshot.layers == *backing)
        };
        Ok(backing.filter(is_replicated))
    }

    /// Mirrors the disks, transfers memory and device state, and records the handover. The disks need no
    /// transfer if the destination has them through synchronous replication's `mirror`.
    async fn transfer_guest(
        &self,
        client: &Client,
        record: &InstanceRecord,
        (migration, mirror): (&MigrationState, Option<Mirror>),
        source: &mut MigrationSource,
    ) -> Result<Vec<StreamProxy>, MigrationAbort> {
        let (id, context) = (record.id, RequestContext::generate());
        let mut proxies = Vec::new();
        let mirrored = if mirror.is_some() {
            Vec::new()
        } else {
            source.disks_to_mirror(&self.file_disk_indexes(record)).await?
        };

        // The disks come first, because their mirrors keep up with the guest while its memory is sent.
        for index in mirrored.iter().copied() {
            let remote = client
                .open_migration_stream(&context, id, MigrationChannel::Disk)
                .await?;
            let listener = GuestListener::bind(source.pid)?;
            let name = listener.name().to_owned();
            proxies.push(spawn_listener_proxy(listener, remote));
            source.start_disk_mirror(index, &name).await?;
        }

        let (disks, memory) = ProgressRange::for_disks_and_memory(!mirrored.is_empty());
        self.wait_for_convergence(id, migration, source, disks, async |source| {
            source.disk_progress().await
        })
        .await?;
        let remote = client
            .open_migration_stream(&context, id, MigrationChannel::Memory)
            .await?;

        let socket_pair = || {
            let (local, qemu_end) = StdStream::pair()?;
            local.set_nonblocking(true)?;
            std::io::Result::Ok((UnixStream::from_std(local)?, qemu_end))
        };
        let (local, qemu_end) =
            socket_pair().map_err(|err| qemu_control_error("create a socket for the memory stream", err))?;
        proxies.push(spawn_proxy(local, remote));
        source.start_memory_transfer(&qemu_end).await?;
        drop(qemu_end);
        self.wait_for_convergence(id, migration, source, memory, async |source| {
            source.memory_progress().await
        })
        .await?;

        // Downtime starts here: the guest is paused. It writes no more, so a mirror that is intact now has
        // every write.
        if mirror.is_some() && !self.mirrors.is_intact(id) {
            return Err(MigrationAbort::MirrorBroken);
        }

        // The handover is persisted while the mirrors complete, to shorten the pause. That is safe, because
        // the destination refuses to take over without the rest of the guest's state.
        let handover = self.record_handover(id, migration, None);
        let (mirrors_completed, is_handed_over) = tokio::join!(source.complete_disk_mirrors(), handover);
        let is_handed_over = is_handed_over?;
        if let Err(error) = mirrors_completed {
            tracing::warn!(instance = %id, %error, "disk mirrors were not in sync when the guest paused");
            return Err(MigrationAbort::NotConverging);
        }
        if !is_handed_over {
            return Err(MigrationAbort::Cancelled);
        }

        // The rest is sent only now, so a destination that has all of it also has complete disks.
        source.finish().await?;
        Ok(proxies)
    }

    /// Returns a migration whose handover is recorded, but was never sent, to its earlier phase.
    async fn withdraw_handover(&self, id: Uuid, migration: &MigrationState) -> Result<(), ReplicationError> {
        let is_recorded = |current: &MigrationState| current.step == MigrationPhase::HandingOver;
        let record = self.instances.registry.get(id).await;
        if !record.is_some_and(|record| record.intent.migration.as_ref().is_some_and(is_recorded)) {
            return Ok(());
        }

        let withdraw = |record: &mut InstanceRecord| {
            if let Some(current) = record
                .intent
                .migration
                .as_mut()
                .filter(|current| is_recorded(current))
            {
                current.step = migration.step;
            }
        };
        Ok(self.instances.registry.update(id, withdraw).await?)
    }

    /// Persists the handover; the destination is notified only afterwards.
    ///
    /// Returns `false` if the migration was cancelled or changed, or if the guest's suspend snapshot no
    /// longer matches `suspended_to`.
    pub(super) async fn record_handover(
        &self,
        id: Uuid,
        migration: &MigrationState,
        suspended_to: Option<Uuid>,
    ) -> Result<bool, ReplicationError> {
        let mut is_handed_over = false;
        let hand_over = |record: &mut InstanceRecord| {
            let is_still_wanted = record.intent.wanted_running && record.intent.suspended_to == suspended_to;
            let mut current = record.intent.migration.as_mut();
            if let Some(current) = current.take_if(|current| is_still_wanted && **current == *migration) {
                current.step = MigrationPhase::HandingOver;
                record.runtime.sent_percent = None;
                is_handed_over = true;
            }
        };
        self.instances.registry.update(id, hand_over).await?;
        Ok(is_handed_over)
    }

    /// Reports progress until the phase converges, so that only new writes remain to be sent.
    async fn wait_for_convergence(
        &self,
        id: Uuid,
        migration: &MigrationState,
        source: &mut MigrationSource,
        mut range: ProgressRange,
        mut poll_progress: impl AsyncFnMut(&mut MigrationSource) -> Result<PhaseProgress, HypervisorError>,
    ) -> Result<(), MigrationAbort> {
        let (mut last_bytes, mut last_progress_at) = (None, Instant::now());
        let mut converging_since = None;
        loop {
            let progress = poll_progress(source).await?;
            if progress.is_converged {
                return Ok(());
            }

            if progress.percent >= CONVERGENCE_PERCENT
                && converging_since.get_or_insert_with(Instant::now).elapsed() > CONVERGENCE_TIMEOUT
            {
                return Err(MigrationAbort::NotConverging);
            }

            // Progress is measured in bytes, because the percentage stands still while a busy guest is being
            // sent.
            if last_bytes.replace(progress.bytes) != Some(progress.bytes) {
                last_progress_at = Instant::now();
            } else if last_progress_at.elapsed() > STALL_TIMEOUT {
                return Err(ReplicationError::MigrationStalled.into());
            }

            let mut is_still_wanted = false;
            let report_progress = |record: &mut InstanceRecord| {
                is_still_wanted =
                    record.intent.migration.as_ref() == Some(migration) && record.intent.wanted_running;
                record.runtime.sent_percent = Some(range.advance(progress.percent));
            };
            self.instances.registry.record_observed(id, report_progress).await;
            if !is_still_wanted {
                return Err(MigrationAbort::Cancelled);
            }

            tokio::select! {
                () = source.next_event() => {}
                () = tokio::time::sleep(PROGRESS_POLL_INTERVAL) => {}
            }
        }
    }
}

/// The range of the overall progress percentage that one phase fills.
///
/// The hypervisor counts each phase from 0, and its figure drops whenever the guest writes.
#[derive(Debug)]
struct ProgressRange {
    start: u8,
    end: u8,
    reached: u8,
}

impl ProgressRange {
    fn for_disks_and_memory(has_disks: bool) -> (Self, Self) {
        let boundary = if has_disks { 50 } else { 0 };
        let range = |start, end| Self {
            start,
            end,
            reached: start,
        };
        (range(0, boundary), range(boundary, 100))
    }

    /// Maps the phase's `percent` to overall progress, which never decreases.
    fn advance(&mut self, percent: u8) -> u8 {
        let overall = u16::from(self.start) + u16::from(self.end - self.start) * u16::from(percent) / 100;
        self.reached = u8::try_from(overall)
            .unwrap_or(self.end)
            .clamp(self.reached, self.end);
        self.reached
    }
}

fn qemu_control_error(operation: &'static str, err: std::io::Error) -> HypervisorError {
    HypervisorError::Control {
        hypervisor: HypervisorKind::Qemu,
        operation,
        err,
    }
}

/// Proxies QEMU's first connection to the destination.
fn spawn_listener_proxy(listener: GuestListener, remote: GuestStream) -> StreamProxy {
    AbortOnDropHandle::new(tokio::spawn(async move {
        if let Some(local) = listener.accept().await {
            drop(listener);
            proxy(local, remote).await;
        }
    }))
}

fn spawn_proxy(local: UnixStream, remote: GuestStream) -> StreamProxy {
    AbortOnDropHandle::new(tokio::spawn(proxy(local, remote)))
}

async fn proxy(mut local: UnixStream, mut remote: GuestStream) {
    if let Err(error) =
        copy_bidirectional_with_sizes(&mut local, &mut remote, PROXY_BUFFER_BYTES, PROXY_BUFFER_BYTES).await
    {
        tracing::debug!(%error, "migration stream closed with an error");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_decreases_across_phases() {
        let (mut disks, mut memory) = ProgressRange::for_disks_and_memory(true);
        assert_eq!(
            [0, 50, 40, 100].map(|percent| disks.advance(percent)),
            [0, 25, 25, 50]
        );
        assert_eq!(
            [3, 80, 60, 100].map(|percent| memory.advance(percent)),
            [51, 90, 90, 100]
        );
        let (_, mut memory_only) = ProgressRange::for_disks_and_memory(false);
        assert_eq!(memory_only.advance(3), 3);
    }
}
