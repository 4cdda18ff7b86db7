//! Failover of instances whose disks are all on shared storage: which of them this host could take over, and how HA
//! comes to protect this host's own without being asked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use api::client::RequestContext;
use api::{
    Presence, REPLICATION_MINUTES_DEFAULT, RegisteredInstance, ReplicationConfig, RunState, StorageKind,
    StorageState, StoredReplica,
};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ownership_exchange::PEER_TIMEOUT;
use super::replica_host::choose_replica_host;
use super::replica_metadata::ReplicaMetadata;
use super::shared_replica::{self, has_shared_replica, shareable_storages};
use super::{ReplicationError, ReplicationManager, check_transferable};
use crate::state::db::{InstanceRecord, ReplicationJob};
use crate::state::registry::InstanceRecords;
use crate::storage::pools::StorageStatus;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::Periodic;

const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The IDs of the storages that each peer could use when it last responded.
pub type PeerStorages = BTreeMap<Uuid, BTreeSet<Uuid>>;

/// Returns whether HA should protect an instance for which nobody has enabled replication.
///
/// Replication to a host that shares the disks sends no data. Its checkpoints keep the top layers small, which a
/// failover copies.
fn needs_standby(record: &InstanceRecord, storages: &[StorageStatus]) -> bool {
    // On SMB, a running guest's disk cannot get a checkpoint.
    let takes_checkpoints = |storage: &&StorageStatus| storage.backend.kind() != StorageKind::Smb;
    let is_shared =
        shareable_storages(record, storages).is_some_and(|found| found.iter().all(takes_checkpoints));

    let is_undecided = record.intent.replication.is_none() && !record.intent.declines_replication;
    let is_standalone = record.has_own_data() && record.spec.placement.service.is_none();
    let is_ready = record.status.state == RunState::Running && check_transferable(record).is_ok();

    is_shared && is_undecided && is_standalone && is_ready && record.is_resident()
}

impl ReplicationManager {
    /// Lists the replicas that this host stores, and the shared replicas of the hosts that are down or gone.
    pub async fn list_replicas(&self) -> Result<Vec<StoredReplica>, ReplicationError> {
        let store = self.replicas.clone();
        let mut replicas = spawn_blocking_thread(move || store.list()).await?;
        replicas.retain(|replica| !self.is_arriving(replica.id));

        if (self.instances.files.storages().list().iter()).all(|storage| storage.is_local) {
            return Ok(replicas);
        }

        let down = self.mesh.unresponsive_peers().await;
        let mut stranded = self.mesh.registered_instances();
        stranded.retain(|entry| {
            let is_stranded =
                entry.presence == Presence::Lost || down.iter().any(|host| host.id == entry.host);
            is_stranded && replicas.iter().all(|replica| replica.id != entry.id)
        });

        let shared = self.find_shared_replicas(stranded).await?;
        replicas.extend(shared.iter().filter_map(ReplicaMetadata::to_api));
        replicas.sort_by(|left, right| (&left.spec.name, left.id).cmp(&(&right.spec.name, right.id)));
        Ok(replicas)
    }

    /// Returns the replica from which this host could start an instance: the one that it stores, or else a shared one.
    pub(super) async fn find_replica(&self, id: Uuid) -> Result<ReplicaMetadata, ReplicationError> {
        // The disks of an arrival belong to another pool, where the instance may be running.
        if let Some(stored) = self.replicas.get(id).filter(|_| !self.is_arriving(id)) {
            return Ok(stored);
        }

        let mut entries = self.mesh.registered_instances();
        entries.retain(|entry| entry.id == id && !self.is_arriving(id));
        let shared = self.find_shared_replicas(entries).await?.pop();
        shared.ok_or(ReplicationError::NoReplica { id })
    }

    /// Returns at most one shared replica for each of `entries`.
    async fn find_shared_replicas(
        &self,
        entries: Vec<RegisteredInstance>,
    ) -> Result<Vec<ReplicaMetadata>, ReplicationError> {
        // The register also keeps out the instances of another pool that uses the same storage.
        let existing = entries
            .into_iter()
            .filter(|entry| entry.presence != Presence::Deleted);
        let owners: BTreeMap<Uuid, Uuid> = existing.map(|entry| (entry.id, entry.host)).collect();
        if owners.is_empty() {
            return Ok(Vec::new());
        }

        let (files, ids) = (self.instances.files.clone(), owners.clone());
        let found =
            spawn_blocking_thread(move || shared_replica::list(&files, |id| ids.contains_key(&id))).await?;

        // A former owner's disks remain on the storage, but lack the writes since.
        let mut latest = BTreeMap::new();
        for metadata in found {
            let Some(claim) = metadata.data_version().map(|version| version.claim) else {
                continue;
            };
            let is_outdated = self.claims.highest_epoch(&claim) > claim.epoch;
            if owners.get(&claim.instance) == Some(&claim.host) && !is_outdated {
                latest.insert(claim.instance, metadata);
            }
        }
        Ok(latest.into_values().collect())
    }

    fn peer_storages(&self) -> MutexGuard<'_, PeerStorages> {
        self.peer_storages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the peers that reach all of an instance's disks. They are known only with HA.
    pub(super) fn hosts_sharing_disks(&self, record: &InstanceRecord) -> Vec<Uuid> {
        let storages = self.instances.files.storages().list();
        let Some(needed) = shareable_storages(record, &storages) else {
            return Vec::new();
        };

        let peers = self.peer_storages();
        let sharing = peers
            .iter()
            .filter(|(_, available)| needed.iter().all(|storage| available.contains(&storage.id)));
        sharing.map(|(host, _)| *host).collect()
    }

    /// Returns the peers that could start an instance from its shared replica.
    pub fn hosts_with_shared_replica(&self, record: &InstanceRecord) -> Vec<Uuid> {
        if has_shared_replica(record, &self.instances.files.storages().list()) {
            self.hosts_sharing_disks(record)
        } else {
            Vec::new()
        }
    }

    /// Follows which hosts share this host's storages, and has HA protect the instances on those, until cancelled.
    pub(super) async fn run_standby_upkeep(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(UPKEEP_INTERVAL, cancel);
        while schedule.next_pass().await {
            cancel.run_until_cancelled(Box::pin(self.assign_standbys())).await;
        }
    }

    async fn assign_standbys(&self) {
        let storages = self.instances.files.storages().list();
        if !self.has_quorum() || storages.iter().all(|storage| storage.is_local) {
            return;
        }
        self.survey_peer_storages().await;

        let unprotected = |records: &InstanceRecords| {
            let found = records.values().filter(|record| needs_standby(record, &storages));
            found.cloned().collect::<Vec<_>>()
        };
        for record in self.instances.registry.read(unprotected).await {
            if let Err(error) = Box::pin(self.assign_standby(&record, &storages)).await {
                tracing::warn!(instance = %record.id, %error, "cannot enable HA for an instance on shared storage");
            }
        }
    }

    async fn survey_peer_storages(&self) {
        let survey = async |(host, client): (Uuid, api::client::Client)| {
            let (client, context) = (client.for_host(host), RequestContext::generate());
            let listed = tokio::time::timeout(PEER_TIMEOUT, client.storages(&context)).await;

            let storages = listed.ok()?.ok()?.into_iter();
            let available = storages.filter(|storage| storage.state == StorageState::Ready);
            Some((host, available.map(|storage| storage.id).collect()))
        };
        let surveyed = join_all(self.mesh.reachable_peers().into_iter().map(survey)).await;

        let members = self.peers();
        let mut known = self.peer_storages();
        known.extend(surveyed.into_iter().flatten());
        known.retain(|host, _| members.iter().any(|(member, _)| member == host));
    }

    async fn assign_standby(
        &self,
        record: &InstanceRecord,
        storages: &[StorageStatus],
    ) -> Result<(), ReplicationError> {
        let settings = |machine| ReplicationConfig {
            machine,
            every_minutes: REPLICATION_MINUTES_DEFAULT,
            failover: true,
        };
        let candidates = self.hosts_sharing_disks(record);
        let survey = self.survey_replica_hosts(record, settings(Uuid::nil()), &candidates);
        let Some(host) = choose_replica_host(&Box::pin(survey).await) else {
            return Ok(());
        };

        // What a user has asked for during the survey comes first.
        let enable = self.instances.update_intent(record.id, |current, _| {
            Ok(needs_standby(current, storages).then(|| {
                tracing::info!(instance = %current.id, %host, "enabling HA for an instance on shared storage");
                let mut record = current.clone();
                record.intent.replication = Some(ReplicationJob::new(settings(host)));
                record
            }))
        });
        enable.await?;

        self.wake.notify_one();
        Ok(())
    }
}
