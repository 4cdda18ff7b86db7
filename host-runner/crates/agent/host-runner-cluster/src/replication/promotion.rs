//! Promotion policy: when a replica or restored backup may become the instance, and under which ownership
//! epoch.
//!
//! Covers migration handover, HA failover and manual takeover. A manual takeover first checks that the owner
//! is down and fenced.

use std::fmt::Debug;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::client::RequestContext;
use api::failover_rules::lost_writes_s;
use api::{
    Ancestor, FailoverRecord, Instance, InstanceMigration, MigrationPhase, OwnershipClaim,
    PromoteReplicaOptions, Timestamp,
};
use async_trait::async_trait;
use tokio::net::TcpStream;
use uuid::Uuid;

use super::adoption::{
    adopt_replica, check_can_adopt, inherit_replication, record_from_replica, restart_replication,
};
use super::manual_claim::StorageHeartbeats;
use super::ownership::{OwnershipSurvey, find_live_owner, find_newer_replica};
use super::replica_host::choose_replica_host;
use super::replica_metadata::ReplicaMetadata;
use super::shared_storage::{CurrentDisks, adopt_current_state};
use super::{ReplicationError, ReplicationManager, invalid_manifest};
use crate::cluster::instance_register::names::name_for_recovery;
use crate::network::GUEST_PROBE_PORT;
use crate::state::db::{InstanceRecord, Mirror};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;

const GUEST_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The HA operations that promotion needs. A trait, because HA itself depends on replication.
#[async_trait]
pub trait HaCoordinator: Debug + Send + Sync {
    /// Removes the source's entry from the cluster store, so that HA does not restart the instance on another
    /// host once it runs here.
    async fn release_for_migration(&self, id: Uuid, source: Uuid) -> Result<(), ReplicationError>;

    /// Waits until the lease of the instance's owner has expired, if it has one.
    async fn wait_until_fenced(&self, id: Uuid) -> Result<(), ReplicationError>;

    /// Allows HA to fail the instance over to `mirror`, which has every acknowledged write.
    async fn record_in_sync(&self, id: Uuid, mirror: Mirror) -> Result<(), ReplicationError>;

    /// Withdraws that permission. Only after this has succeeded may a write complete without the replica.
    async fn record_stale(&self, id: Uuid) -> Result<(), ReplicationError>;
}

/// A failover that the cluster store has assigned to this host.
#[derive(Debug, Clone, Copy)]
pub struct AssignedFailover {
    /// The host that failed.
    pub failed_host: Uuid,
    /// The latest time at which that host may still have been up.
    pub failed_at: Timestamp,
    /// The instance's ownership epoch in the cluster store.
    pub epoch: u32,
    /// Whether the failover must keep every acknowledged write.
    pub is_synchronous: bool,
    /// The mirror that has them all, according to the cluster store.
    pub in_sync: Option<Uuid>,
    /// Whether that host is up, and has given the instance up because its storage has failed.
    pub has_storage_failed: bool,
}

/// The reason for a promotion.
#[derive(Debug)]
enum Takeover {
    /// The source hands the instance over with all its writes.
    Migration { source: Uuid },
    /// HA restarts the instance after a host failure.
    Automatic(AssignedFailover),
    /// A user starts the replica or restores a backup.
    Manual {
        survey: OwnershipSurvey,
        force: bool,
        /// Present if the owner has stopped writing to the storages that it shares with this host.
        heartbeats: Option<StorageHeartbeats>,
    },
}

impl Takeover {
    /// Returns whether nothing writes to the disks on shared storage any more, so that they can be used as they are.
    fn has_owner_stopped(&self) -> bool {
        match self {
            Self::Migration { .. } => false,
            // Its lease has expired, or it has killed the guest itself.
            Self::Automatic(_) => true,
            Self::Manual { heartbeats, .. } => heartbeats.is_some(),
        }
    }
}

impl ReplicationManager {
    /// Registers the HA coordinator. Only the first call has an effect.
    pub fn set_ha_coordinator(&self, ha: Weak<dyn HaCoordinator>) {
        self.ha.get_or_init(|| ha);
    }

    pub(super) fn ha(&self) -> Option<Arc<dyn HaCoordinator>> {
        self.ha.get()?.upgrade()
    }

    /// Starts an instance from its replica on behalf of HA.
    ///
    /// # Errors
    /// Fails if there is no replica, this host cannot run the instance, or another host has taken it over.
    pub async fn promote_for_failover(
        &self,
        id: Uuid,
        failover: AssignedFailover,
    ) -> Result<Instance, ReplicationError> {
        // A live migration from the failed host may have the replica's directory.
        self.abort_incoming(id).await?;

        // The cluster store does not learn of a manual takeover at once, so its assignment may be outdated.
        let is_third_party =
            |claim: &OwnershipClaim| ![failover.failed_host, self.host_id()].contains(&claim.host);
        let latest = self.claims.latest(id);
        if let Some(claim) = latest.filter(|claim| claim.epoch > failover.epoch && is_third_party(claim)) {
            return Err(self.stale_owner_error(claim));
        }

        Box::pin(self.promote(id, true, &Takeover::Automatic(failover))).await
    }

    /// Promotes a replica for an offline migration or at a user's request. Idempotent.
    ///
    /// # Errors
    /// Fails if there is no replica or this host cannot admit the instance. Without `force`, also fails if
    /// the owner is up or another host has a newer replica.
    pub async fn promote_replica(
        &self,
        id: Uuid,
        request: impl Into<PromoteReplicaOptions>,
    ) -> Result<Instance, ReplicationError> {
        let PromoteReplicaOptions {
            start,
            given_by,
            force,
        } = request.into();
        self.abort_incoming(id).await?;

        // A repeated request succeeds, because its sender may have missed the first response.
        if let Some(instance) = self.owned_instance(id).await {
            return Ok(instance);
        }

        if let Some(source) = given_by {
            return Box::pin(self.promote(id, start, &Takeover::Migration { source })).await;
        }

        // From here on a user has asked, and neither the source nor the cluster store vouches that the owner
        // has stopped.
        let metadata = self.find_replica(id).await?;
        let version = metadata.data_version().ok_or_else(invalid_manifest)?;
        let must_be_newest = !force && !metadata.is_backup && !metadata.is_shared();

        let check = async {
            let survey = self.survey_for_takeover(&version.claim, force).await?;
            match find_newer_replica(&version, &survey).filter(|_| must_be_newest) {
                Some(host) => Err(ReplicationError::NewerReplica {
                    host: self.host_name(host),
                }),
                None => Ok(survey),
            }
        };
        let heartbeats =
            async { Ok(StorageHeartbeats::wait_until_stopped(&self.instances.files, &metadata.offer).await) };
        let (mut survey, heartbeats) = tokio::try_join!(check, heartbeats)?;

        let reachable: Vec<Uuid> = survey.reports.keys().copied().collect();
        // The survey's hosts are also the candidates for the next replica.
        for host in self.hosts_without_ceph(&metadata.offer, &reachable).await {
            survey.reports.remove(&host);
        }
        if let Some(record) = record_from_replica(&metadata, start) {
            for host in &reachable {
                if !self.can_mirror_to(&record, *host).await {
                    survey.reports.remove(host);
                }
            }
        }

        let takeover = Takeover::Manual {
            survey,
            force,
            heartbeats,
        };
        let instance = Box::pin(self.promote(id, start, &takeover)).await?;

        // The hosts that are up hear of the claim before the response, so that the former owner can learn of
        // it even if this host fails next.
        if let Some(record) = self.instances.registry.get(id).await {
            self.announce(reachable, &[record.claim(self.host_id())]).await;
        }

        self.wake.notify_one();
        Ok(instance)
    }

    /// Fails if a reachable host owns the instance, in which case it must not be restored under the same ID.
    pub async fn ensure_no_live_owner(&self, id: Uuid) -> Result<(), ReplicationError> {
        let remote_instances = self.mesh.remote_instances();
        let Some((host, remote)) = remote_instances.iter().find(|(_, remote)| remote.id == id) else {
            return Ok(());
        };
        let claim = OwnershipClaim {
            instance: id,
            created_at: remote.created_at,
            epoch: remote.moves,
            host: *host,
        };
        self.refuse_live_owner(find_live_owner(&self.survey_after_warmup(&claim).await))
    }

    /// Returns the instance if this host already owns it.
    pub(super) async fn owned_instance(&self, id: Uuid) -> Option<Instance> {
        let record = self.instances.registry.get(id).await?;
        (record.intent.superseded_by.is_none() && !record.is_incoming()).then(|| record.to_api())
    }

    /// Surveys the pool and, unless forced, checks that the owner is down: its agent, its guest and its
    /// lease.
    async fn survey_for_takeover(
        &self,
        claim: &OwnershipClaim,
        force: bool,
    ) -> Result<OwnershipSurvey, ReplicationError> {
        let (survey, guest_host) =
            tokio::join!(self.survey_after_warmup(claim), self.probe_guest(claim.instance));

        // `force` skips the checks but not the survey, whose claims keep the new epoch above all that are
        // known.
        if !force {
            self.refuse_live_owner(find_live_owner(&survey).or(guest_host))?;
            if let Some(ha) = self.ha() {
                ha.wait_until_fenced(claim.instance).await?;
            }
        }
        Ok(survey)
    }

    fn refuse_live_owner(&self, owner: Option<Uuid>) -> Result<(), ReplicationError> {
        match owner.map(|host| self.host_name(host)) {
            Some(host) => Err(ReplicationError::OwnerAlive { host }),
            None => Ok(()),
        }
    }

    /// Returns the instance's host if the guest responds. Guests outlive their agent, so an unreachable agent
    /// proves nothing.
    async fn probe_guest(&self, id: Uuid) -> Option<Uuid> {
        let (host, guest) = self
            .mesh
            .remote_instances()
            .into_iter()
            .find(|(_, remote)| remote.id == id)?;
        let connect = TcpStream::connect((guest.address, GUEST_PROBE_PORT));
        match tokio::time::timeout(GUEST_PROBE_TIMEOUT, connect).await.ok()? {
            Ok(_) => Some(host),
            Err(error) => (error.kind() == ErrorKind::ConnectionRefused).then_some(host),
        }
    }

    /// Confirms that the source is still handing the instance over, and releases the source's HA entry.
    pub(super) async fn accept_handover(&self, id: Uuid, source: Uuid) -> Result<(), ReplicationError> {
        // The request may have been delayed in transit.
        let source_instance = self
            .client(source)?
            .instance(&RequestContext::generate(), id)
            .await?;
        let is_handover_to_this_host = |migration: &InstanceMigration| {
            migration.machine == self.host_id() && migration.step == MigrationPhase::HandingOver
        };
        if !source_instance
            .moving
            .as_deref()
            .is_some_and(is_handover_to_this_host)
        {
            return Err(ReplicationError::HandoverWithdrawn);
        }

        // Once the entry is gone, HA cannot fail the instance over. If it has done so already, the release
        // fails.
        match self.ha().filter(|_| {
            source_instance
                .copy
                .is_some_and(|replication| replication.failover)
        }) {
            Some(ha) => ha.release_for_migration(id, source).await,
            None => Ok(()),
        }
    }

    /// Assigns a new ownership epoch and lineage term to `record`, whose data continues from `base`.
    pub(super) fn claim_ownership(&self, record: &mut InstanceRecord, base: Ancestor) {
        // The register may know an epoch that the claim table has lost or not received yet.
        let claimed = self.claims.highest_epoch(&record.claim(self.host_id()));
        let registered = self.mesh.instance_register.epoch(record.id);
        record.intent.epoch = claimed.max(registered).saturating_add(1);
        record.intent.lineage.start_term(base, Uuid::now_v7());
    }

    /// Turns the replica into an instance owned by this host.
    async fn promote(
        &self,
        id: Uuid,
        start: bool,
        takeover: &Takeover,
    ) -> Result<Instance, ReplicationError> {
        // The lock keeps offers, compaction and garbage collection away until the directory is the
        // instance's.
        let lock = self.replicas.lock_replica(id).await;
        if let Some(instance) = self.owned_instance(id).await {
            // A retry of a request that already succeeded.
            return Ok(instance);
        }

        let metadata = self.find_replica(id).await?;
        let version = metadata.data_version().ok_or_else(invalid_manifest)?;
        let mut record = record_from_replica(&metadata, start).ok_or_else(invalid_manifest)?;

        // Disks on shared storage are newer than the replica, but can be copied only while nothing writes to
        // them.
        let mut current = CurrentDisks::default();
        if takeover.has_owner_stopped() {
            let (files, metadata) = (self.instances.files.clone(), metadata.clone());
            let adopt =
                move || adopt_current_state(&files, &metadata, &mut record).map(|current| (record, current));
            (record, current) = spawn_blocking_thread(adopt).await??;
        }

        if metadata.is_shared() {
            self.stage_shared_replica(id, &metadata, takeover, &current)
                .await?;
        }

        // The mirror stops before it is used. With that, an owner that still runs can get no further write
        // confirmed through it.
        self.choose_mirror(id, &metadata, takeover, &mut current).await?;

        let assigned_epoch = match takeover {
            Takeover::Automatic(failover) => Some(failover.epoch),
            Takeover::Manual { .. } | Takeover::Migration { .. } => None,
        };

        // The guest of an offline migration has exited, so there is nothing to fence.
        if !matches!(takeover, Takeover::Migration { .. }) {
            Box::pin(self.fence_ceph_disks(&mut record, (&metadata, &mut current), assigned_epoch)).await?;
        }

        self.apply_takeover(&mut record, &metadata, takeover, current.is_complete);

        // The source is asked as late as possible, so that a handover which it has withdrawn meanwhile is not
        // completed.
        if let Takeover::Migration { source } = takeover {
            self.accept_handover(id, *source).await?;
        }

        // The lineage decides what becomes of the former owner's disks: a source deletes them only if its
        // whole term is included.
        let base = Ancestor {
            checkpoint: version.checkpoint,
            is_complete: current.is_complete || matches!(takeover, Takeover::Migration { .. }),
        };
        self.claim_ownership(&mut record, base);

        // This is the commit. A failure before it leaves the replica in the store.
        let record = Box::pin(self.commit_takeover((&metadata, current), record, start, takeover)).await?;

        drop(lock);
        tracing::info!(instance = %id, name = record.spec.name, epoch = record.intent.epoch, taken_at = %metadata.offer.taken_at, "promoted a replica");
        self.instances.reconciler.wake(id);
        self.network.request_reconcile();
        self.wake.notify_one();
        Ok(record.to_api())
    }

    async fn stage_shared_replica(
        &self,
        id: Uuid,
        metadata: &ReplicaMetadata,
        takeover: &Takeover,
        current: &CurrentDisks,
    ) -> Result<(), ReplicationError> {
        // There are no older disks to fall back on.
        if !takeover.has_owner_stopped() {
            let host = self.host_name(metadata.offer.from);
            return Err(ReplicationError::OwnerWrites { host });
        }
        if current.dirs.len() < metadata.offer.sealed.len() {
            return Err(ReplicationError::NoReplica { id });
        }

        let (store, metadata) = (self.replicas.clone(), metadata.clone());
        let local_files = self.local_image_files().await?;
        spawn_blocking_thread(move || {
            store.stage_shared(id, &metadata.offer, &metadata.storages, &local_files)
        })
        .await?
    }

    /// Registers `record`. If a user takes disks on shared storage, no lease keeps others from them, so a claim does.
    async fn commit_takeover(
        &self,
        (metadata, current): (&ReplicaMetadata, CurrentDisks),
        record: InstanceRecord,
        start: bool,
        takeover: &Takeover,
    ) -> Result<InstanceRecord, ReplicationError> {
        let (instances, replicas) = (&self.instances, &self.replicas);
        let (claim, owner_dir) = (record.claim(self.host_id()), current.dirs.get(&0).cloned());
        let adoption = Box::pin(adopt_replica(
            instances,
            replicas,
            (metadata, current),
            record.clone(),
            start,
        ));

        let (
            Some(owner_dir),
            Takeover::Manual {
                force,
                heartbeats: Some(heartbeats),
                ..
            },
        ) = (owner_dir, takeover)
        else {
            return adoption.await;
        };

        // An owner that sees the claim gives the instance up, so the claim must not be in vain.
        check_can_adopt(instances, replicas, metadata, record).await?;
        self.with_claim_on_disks((owner_dir, heartbeats), (claim, *force), adoption)
            .await
    }

    /// Stops the replica's mirror from changing, and decides whether the instance starts from it.
    async fn choose_mirror(
        &self,
        id: Uuid,
        metadata: &ReplicaMetadata,
        takeover: &Takeover,
        current: &mut CurrentDisks,
    ) -> Result<(), ReplicationError> {
        self.exports.stop(id).await?;
        let mirror = metadata.complete_mirror();
        // The last checkpoint of an offline migration has every write, whereas the mirror may have broken earlier.
        current.uses_mirror = mirror.is_some() && !matches!(takeover, Takeover::Migration { .. });

        // The replica may have a complete mirror other than the one that the cluster store names, which lacks
        // writes.
        if let Takeover::Automatic(failover) = takeover
            && failover.is_synchronous
        {
            if mirror.is_none() || mirror != failover.in_sync {
                return Err(ReplicationError::StaleReplica);
            }
            current.is_complete = true;
        }
        Ok(())
    }

    /// Sets the fields of `record` that depend on the kind of takeover.
    fn apply_takeover(
        &self,
        record: &mut InstanceRecord,
        metadata: &ReplicaMetadata,
        takeover: &Takeover,
        has_all_writes: bool,
    ) {
        let (this_host, former_owner) = (self.host_id(), metadata.offer.from);
        let data_time = self.replicas.data_time(record.id, metadata);
        let failover_record = |from, failed_at| {
            let at = now();
            let replicated_at = if has_all_writes { at } else { data_time };
            FailoverRecord {
                from,
                at,
                copied_at: replicated_at,
                lost_s: Some(lost_writes_s(replicated_at, at.min(failed_at))),
                is_reset: false,
                has_storage_failed: matches!(takeover, Takeover::Automatic(failover) if failover.has_storage_failed),
            }
        };
        // After a forced takeover, the guest starts only once the ownership check has seen the old owner
        // stop.
        record.runtime.is_ownership_confirmed = !matches!(takeover, Takeover::Manual { force: true, .. });
        record.intent.may_reassign_ports = record.intent.wanted_running;
        match takeover {
            Takeover::Migration { source } => {
                record.intent.may_reassign_ports = false;
                inherit_replication(record, metadata, this_host, *source);
            }
            Takeover::Automatic(failover) => {
                record.intent.epoch = record.intent.epoch.max(failover.epoch);
                record.intent.recovered = Some(failover_record(failover.failed_host, failover.failed_at));
                record.intent.ha_protected = true;
                restart_replication(record, &[this_host, former_owner], None);
            }
            Takeover::Manual { survey, .. } => {
                // With no other host up, replication resumes when the former owner returns.
                let fallback = Some(former_owner).filter(|host| *host != this_host);
                restart_replication(
                    record,
                    &[this_host, former_owner],
                    choose_replica_host(&survey.reports).or(fallback),
                );
                // A restore has named its instance already.
                if !metadata.is_backup {
                    // A service finds its stateful members by name.
                    let name = name_for_recovery(&self.mesh.registered_instances(), record.id);
                    if let Some(name) = name.filter(|_| !record.spec.placement.keeps_data) {
                        record.spec.name = name;
                    }

                    let failed_at = self.mesh.last_alive(former_owner).unwrap_or_else(now);
                    record.intent.recovered = Some(failover_record(former_owner, failed_at));
                }
            }
        }
    }

    pub(super) fn stale_owner_error(&self, claim: OwnershipClaim) -> ReplicationError {
        ReplicationError::StaleOwner {
            host: self.host_name(claim.host),
            epoch: claim.epoch,
        }
    }
}
