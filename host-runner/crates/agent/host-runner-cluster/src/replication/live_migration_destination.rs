//! Destination side of a live migration.
//!
//! Until the guest's complete state has arrived, the source owns the instance and it is hidden on this host.
//! Its disks are overlays on the replica sent beforehand, and revert to that replica if the migration is
//! aborted.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use api::client::{ClientError, RequestContext};
use api::cpu_compatibility::MigrationCpus;
use api::migration_rules::MIXED_ACCELERATION;
use api::{
    ErrorCode, HypervisorKind, Instance, InstanceMigration, MigrationChannel, MigrationPhase,
    MigrationReadiness, PrepareMigration, RunState,
};
use tokio::net::UnixStream;
use tokio::time::Instant;
use uuid::Uuid;

use super::adoption::{adopt_replica, inherit_replication, record_from_replica, remove_mirror_names};
use super::shared_storage::CurrentDisks;
use super::{RETRY_INTERVAL, ReplicationError, ReplicationManager, invalid_manifest};
use crate::hypervisor::qemu::MigrationDestination;
use crate::state::db::{IncomingMigration, InstanceRecord, LaunchRecord};
use crate::sys::clock::now;
use crate::sys::fs::file_error;

/// How long the hypervisor may take to start listening for the guest.
const HYPERVISOR_READY_TIMEOUT: Duration = Duration::from_secs(25);
/// How long one request waits for a memory snapshot to load. The source then repeats the request.
const MEMORY_LOAD_WAIT: Duration = Duration::from_secs(10);
/// How long an aborted incoming migration may take to be torn down.
const ABORT_TIMEOUT: Duration = Duration::from_secs(20);
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the source may be unreachable before the incoming migration is aborted.
const SOURCE_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

impl ReplicationManager {
    fn incoming_migrations(&self) -> MutexGuard<'_, BTreeMap<Uuid, MigrationDestination>> {
        self.incoming_migrations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a hypervisor to receive the guest of an instance whose replica is on this host. With `mirror`,
    /// the guest gets that mirror's disks, so the source sends none.
    ///
    /// # Errors
    /// Fails if this host cannot admit the instance, or if its replica is of a different checkpoint.
    pub async fn prepare_incoming(
        &self,
        id: Uuid,
        request: PrepareMigration,
        mirror: Option<Uuid>,
    ) -> Result<MigrationReadiness, ReplicationError> {
        if let Some(source_launch) = self.pending_memory_load(id, request.memory).await {
            return self.wait_for_memory_load(id, &source_launch).await;
        }

        // A new request replaces whatever an earlier attempt has left.
        self.abort_incoming(id).await?;

        let incompatible = |obstacle: String| {
            Ok(MigrationReadiness {
                obstacle: Some(obstacle),
                ..MigrationReadiness::default()
            })
        };
        let host_info = self.host_info.current();
        let accelerated = host_info.hardware_virtualization.available;
        if request.accelerated != accelerated {
            return incompatible(MIXED_ACCELERATION.to_owned());
        }
        if accelerated && let Some(obstacle) = self.cpu_obstacle(id, &request) {
            return incompatible(obstacle);
        }

        if request.is_question {
            return Ok(MigrationReadiness {
                takes_memory: true,
                ..MigrationReadiness::default()
            });
        }

        let source_launch = match Box::pin(self.register_incoming(id, &request, mirror)).await? {
            Ok(source_launch) => source_launch,
            Err(obstacle) => return incompatible(obstacle),
        };

        if request.memory.is_some() {
            return self.wait_for_memory_load(id, &source_launch).await;
        }
        let ready = tokio::time::timeout(
            HYPERVISOR_READY_TIMEOUT,
            self.wait_for_hypervisor(id, &source_launch, mirror.is_none()),
        )
        .await;
        let timed_out = || {
            Ok(Err(
                "the hypervisor on the destination did not respond in time".to_owned()
            ))
        };
        match ready.unwrap_or_else(|_| timed_out()) {
            Ok(Ok(destination)) => {
                if let Some(destination) = destination {
                    self.incoming_migrations().insert(id, destination);
                }
                Ok(MigrationReadiness::default())
            }
            Ok(Err(obstacle)) => {
                self.abort_incoming(id).await?;
                incompatible(obstacle)
            }
            Err(error) => {
                self.abort_incoming(id).await?;
                Err(error)
            }
        }
    }

    /// Returns why this host's CPU cannot continue the guest, if it cannot.
    fn cpu_obstacle(&self, id: Uuid, request: &PrepareMigration) -> Option<String> {
        let host = self.host_info.current();
        let runs_on_qemu = |record: &InstanceRecord| {
            (record.launch.as_ref()).is_some_and(|launch| launch.hypervisor.kind == HypervisorKind::Qemu)
        };
        let guest_model = (self.replicas.get(id))
            .filter(|metadata| metadata.offer.sealed == request.sealed)
            .and_then(|metadata| record_from_replica(&metadata, true))
            .filter(runs_on_qemu)
            .and_then(|record| record.pinned_cpu_model());
        let cpus = MigrationCpus {
            source: &request.cpu_model,
            destination: &host.cpu_model,
            guest_model: guest_model.as_deref(),
            destination_models: &(host.hardware.as_deref())
                .map_or_else(Vec::new, api::HardwareSupport::cpu_models_and_features),
        };
        cpus.obstacle()
    }

    /// Returns the source's launch record if this host is already loading the memory snapshot `memory`.
    async fn pending_memory_load(&self, id: Uuid, memory: Option<Uuid>) -> Option<LaunchRecord> {
        let record = self.instances.registry.get(id).await?;
        let is_same_request =
            record.is_incoming() && !record.intent.deleting && record.intent.resume_from == memory;
        record.launch.filter(|_| memory.is_some() && is_same_request)
    }

    /// Waits up to [`MEMORY_LOAD_WAIT`] for the hypervisor to load the guest's memory snapshot.
    async fn wait_for_memory_load(
        &self,
        id: Uuid,
        source_launch: &LaunchRecord,
    ) -> Result<MigrationReadiness, ReplicationError> {
        let obstacle = match tokio::time::timeout(
            MEMORY_LOAD_WAIT,
            self.wait_for_hypervisor(id, source_launch, false),
        )
        .await
        {
            Ok(Ok(Ok(_))) => return Ok(MigrationReadiness::default()),
            Ok(Ok(Err(obstacle))) => obstacle,
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                return Ok(MigrationReadiness {
                    is_starting: true,
                    ..MigrationReadiness::default()
                });
            }
        };
        self.abort_incoming(id).await?;
        Ok(MigrationReadiness {
            obstacle: Some(obstacle),
            ..MigrationReadiness::default()
        })
    }

    /// Registers the replica as an incoming instance. Returns the source's launch record, or the reason the
    /// guest cannot be migrated live.
    async fn register_incoming(
        &self,
        id: Uuid,
        request: &PrepareMigration,
        mirror: Option<Uuid>,
    ) -> Result<Result<LaunchRecord, String>, ReplicationError> {
        let lock = self.replicas.lock_replica(id).await;
        // The source sends only what is above these layers, so any other checkpoint would give a corrupt
        // disk.
        let metadata = self
            .replicas
            .get(id)
            .filter(|metadata| metadata.offer.sealed == request.sealed);
        let metadata = metadata.ok_or(ReplicationError::NoReplica { id })?;

        if mirror.is_some() && mirror != metadata.complete_mirror() {
            return Err(ReplicationError::MirrorReplaced);
        }
        let current = CurrentDisks {
            uses_mirror: mirror.is_some(),
            ..CurrentDisks::default()
        };

        let mut record = record_from_replica(&metadata, true).ok_or_else(invalid_manifest)?;
        let Some(source_launch) = record.launch.clone() else {
            return Ok(Err("the replica has no launch record".to_owned()));
        };
        let image = self.instances.admission.images.describe(&record).await;
        if !image.is_ok_and(|image| image.digest == request.image) {
            return Ok(Err(
                "the destination has a different version of the instance's image".to_owned(),
            ));
        }

        record.intent.resume_from = metadata.memory_snapshot();
        // The record stays hidden and claims no epoch until the commit.
        record.intent.incoming_migration = Some(IncomingMigration {
            source: metadata.offer.from,
            is_committed: false,
        });
        inherit_replication(&mut record, &metadata, self.host_id(), metadata.offer.from);
        record.runtime.is_ownership_confirmed = true;

        let macs = record.macs.clone();
        let adopted = adopt_replica(
            &self.instances,
            &self.replicas,
            (&metadata, current),
            record,
            true,
        )
        .await?;
        drop(lock);

        // The guest's memory has its MAC addresses, so it cannot continue with others.
        if adopted.macs != macs {
            self.abort_incoming(id).await?;
            return Ok(Err(
                "another instance on the destination has the same MAC address".to_owned(),
            ));
        }

        self.instances.reconciler.wake(id);
        Ok(Ok(source_launch))
    }

    /// Waits for the hypervisor to start, then makes it listen for the guest. Returns no listener for a guest
    /// that resumes from a memory snapshot.
    async fn wait_for_hypervisor(
        &self,
        id: Uuid,
        source_launch: &LaunchRecord,
        receives_disks: bool,
    ) -> Result<Result<Option<MigrationDestination>, String>, ReplicationError> {
        loop {
            let record = self.instances.registry.get(id).await;
            let record = record.ok_or(ReplicationError::NoReplica { id })?;
            if record.status.state == RunState::Failed || !record.intent.wanted_running {
                let failure = record.status.failure.map(|failure| failure.message);
                return Ok(Err(failure.unwrap_or_else(|| {
                    "the hypervisor on the destination failed to start".to_owned()
                })));
            }
            let local_launch = record.launch.as_ref().filter(|_| record.runtime.pid.is_some());
            if let Some(local_launch) = local_launch {
                let address_of = |launch: &LaunchRecord| launch.address.filter(|_| launch.has_port);
                if address_of(local_launch) != address_of(source_launch) {
                    return Ok(Err(
                        "the instance would get a different IP address on the destination".to_owned(),
                    ));
                }
                if record.intent.resume_from.is_some() {
                    return Ok(Ok(None));
                }
                let disks = if receives_disks {
                    self.file_disk_indexes(&record)
                } else {
                    Vec::new()
                };
                return Ok(Ok(Some(
                    MigrationDestination::listen(&self.instances.files, id, &disks).await?,
                )));
            }
            tokio::time::sleep(STATE_POLL_INTERVAL).await;
        }
    }

    /// Aborts an incoming migration, if any, and turns its instance back into a replica.
    ///
    /// # Errors
    /// Fails if the hypervisor does not exit in time.
    pub async fn abort_incoming(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.incoming_migrations().remove(&id);
        let is_incoming = async || {
            let record = self.instances.registry.get(id).await;
            record.is_some_and(|record| record.is_incoming())
        };

        if !is_incoming().await {
            return Ok(());
        }

        // Checked again under the registry's lock, so that an abort never deletes an instance that has just
        // been committed.
        let mark_deleting = |record: &mut InstanceRecord| {
            if record.is_incoming() {
                record.intent.deleting = true;
                record.intent.wanted_running = false;
            }
        };
        self.update_record(id, mark_deleting).await;

        // The caller needs the replica, which is back in the store only once the record is gone.
        let removed = async {
            while is_incoming().await {
                tokio::time::sleep(STATE_POLL_INTERVAL).await;
            }
        };
        let removed = tokio::time::timeout(ABORT_TIMEOUT, removed).await;
        removed.map_err(|_| ReplicationError::StopTimeout)
    }

    /// Returns a stream to the waiting hypervisor for the given migration channel.
    ///
    /// # Errors
    /// Fails if no hypervisor is waiting for this instance.
    pub async fn open_migration_stream(
        &self,
        id: Uuid,
        channel: MigrationChannel,
    ) -> Result<UnixStream, ReplicationError> {
        let (memory, disks) = match (self.incoming_migrations().get_mut(&id), channel) {
            (Some(destination), MigrationChannel::Memory) => (destination.take_memory_stream(), None),
            (Some(destination), MigrationChannel::Disk) => (None, Some(destination.nbd_socket())),
            (None, _) => (None, None),
        };
        match (memory, disks) {
            (Some(memory), _) => Ok(memory),
            (None, Some(path)) => Ok(UnixStream::connect(&path)
                .await
                .map_err(file_error("connect to", &path))?),
            (None, None) => Err(ReplicationError::IncompleteGuestState),
        }
    }

    /// Takes ownership of a fully received guest and resumes it. Idempotent.
    ///
    /// # Errors
    /// If the guest's state is incomplete, aborts the migration so that the guest resumes on the source.
    pub async fn complete_incoming(&self, id: Uuid) -> Result<Instance, ReplicationError> {
        // A repeated request waits for the outcome of the first.
        let _lock = self.replicas.lock_replica(id).await;
        let record = self.instances.registry.get(id).await;
        let incoming = record
            .as_ref()
            .and_then(|record| record.intent.incoming_migration);

        let has_memory =
            |record: &InstanceRecord| record.intent.resume_from.is_some() && record.runtime.pid.is_some();
        let has_memory = record.as_ref().is_some_and(has_memory);

        if let Some(instance) = self.owned_instance(id).await {
            // A retry of a request that already succeeded.
            return Ok(instance);
        }

        // The source must still be waiting. Its HA entry is released before the guest can run here.
        if let Some(incoming) = incoming {
            self.accept_handover(id, incoming.source).await?;
        }

        // The listener does not survive a restart of this agent. Without it, a QEMU guest counts as
        // incomplete, and stays with the source.
        let destination = self.incoming_migrations().remove(&id);
        let is_complete = match destination {
            Some(mut destination) => destination.is_complete().await.unwrap_or(false),
            None => has_memory,
        };
        // The guest is about to write to the files that a mirror's exports have open.
        if !is_complete || self.exports.stop(id).await.is_err() {
            self.abort_incoming(id).await?;
            return Err(ReplicationError::IncompleteGuestState);
        }

        // This write is the commit: it claims the instance, and lets the reconciler resume the guest.
        let committed = self.instances.registry.transact(id, |records| {
            let is_incoming = |record: &&InstanceRecord| record.is_incoming() && !record.intent.deleting;
            let pending = records.get(&id).filter(is_incoming);
            let mut record = pending.cloned().ok_or(ReplicationError::IncompleteGuestState)?;
            let base = record.complete_term(now());
            self.claim_ownership(&mut record, base);
            if let Some(incoming) = &mut record.intent.incoming_migration {
                incoming.is_committed = true;
            }
            Ok::<_, ReplicationError>(Some(record))
        });
        let record = committed.await?.ok_or(ReplicationError::IncompleteGuestState)?;

        self.instances.reconciler.wake(id);
        remove_mirror_names(&self.instances.files, &record).await;
        self.wake.notify_one();
        tracing::info!(instance = %id, name = record.spec.name, "incoming live migration completed");
        Ok(record.to_api())
    }

    /// Polls the source until the incoming migration finishes, and aborts it if the source stops sending.
    pub(super) async fn monitor_incoming(&self, id: Uuid, incoming: IncomingMigration) {
        let mut last_response_at = Instant::now();
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let record = self.instances.registry.get(id).await;
            if !record.is_some_and(|record| record.is_incoming()) {
                return;
            }

            let response = match self.mesh.client(incoming.source) {
                Some(client) => client.instance(&RequestContext::generate(), id).await.map(Some),
                None => Ok(None),
            };
            let is_sending_here = |migration: &InstanceMigration| {
                migration.machine == self.host_id()
                    && matches!(
                        migration.step,
                        MigrationPhase::Carrying | MigrationPhase::HandingOver
                    )
            };

            let is_active = match response {
                Ok(Some(source_instance)) => source_instance.moving.as_deref().is_some_and(is_sending_here),
                Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => false,
                Ok(None) | Err(_) if last_response_at.elapsed() < SOURCE_UNREACHABLE_TIMEOUT => continue,
                Ok(None) | Err(_) => false,
            };

            last_response_at = Instant::now();
            // Aborting is safe even during a handover, because a guest that is not committed here can only
            // continue on the source.
            if !is_active {
                tracing::info!(instance = %id, "source has stopped sending the guest; aborting the incoming migration");
                if let Err(error) = self.abort_incoming(id).await {
                    tracing::warn!(instance = %id, %error, "cannot abort the incoming migration");
                }
            }
        }
    }
}
