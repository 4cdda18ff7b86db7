//! Garbage collection of replicas.
//!
//! The host that stores a replica decides, after querying the owner, so a stale owner cannot delete anything.

use std::sync::Arc;
use std::time::Duration;

use api::client::RequestContext;
use api::{InstancePresence, Presence, StoredReplica};
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::adoption::{adopt_replica, record_from_replica};
use super::ownership::{ReplicaVerdict, evaluate_replica};
use super::replica_metadata::ReplicaMetadata;
use super::shared_storage::CurrentDisks;
use super::{ReplicationError, ReplicationManager, invalid_manifest};
use crate::compute::recycle_bin::RETENTION_PERIOD;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::steady_clock::has_elapsed;

const GC_INTERVAL: Duration = Duration::from_secs(30);

impl ReplicationManager {
    /// Collects obsolete replicas until cancelled.
    pub fn run_replica_gc(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut schedule = Periodic::fixed_delay(GC_INTERVAL, &cancel).delay_first_pass();
            while schedule.next_pass().await {
                let _result = cancel.run_until_cancelled(self.collect_replicas()).await;
            }
        })
    }

    async fn collect_replicas(self: &Arc<Self>) {
        let store = self.replicas.clone();
        let Ok(replicas) = spawn_blocking_thread(move || store.list()).await else {
            return;
        };

        for replica in replicas
            .into_iter()
            .filter(|replica| !self.is_arriving(replica.id))
        {
            let (this, id) = (Arc::clone(self), replica.id);
            // Spawned, because turning a replica into an instance must not be cancelled.
            let collected = tokio::spawn(async move {
                // Age alone never removes a replica: the whole pool must also confirm that the instance is
                // gone.
                let received_at = this.replicas.received_at(id);
                let is_past_retention = received_at.is_some_and(|at| has_elapsed(at, RETENTION_PERIOD));
                if is_past_retention && this.is_absent_from_pool(&replica).await {
                    tracing::info!(instance = %id, name = replica.spec.name, "removing the replica of a deleted instance");
                    return this.replicas.remove(id).await;
                }
                this.collect_replica(id).await
            });
            if let Ok(Err(error)) = collected.await
                && !error.is_unreachable()
            {
                tracing::warn!(instance = %id, %error, "cannot collect a replica");
            }
        }
    }

    /// Deletes a replica at a user's request. Ending its mirror makes the owner record it as stale at once.
    pub async fn delete_replica(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.abort_incoming(id).await?;
        let lock = self.replicas.lock_replica(id).await;
        self.exports.stop(id).await?;
        self.replicas.remove_locked(id, lock).await
    }

    /// Handles the owner's notice that this host's replica, complete or partial, is no longer needed.
    ///
    /// # Errors
    /// Fails if the owner is unreachable or a file cannot be removed.
    pub async fn release_replica(&self, id: Uuid) -> Result<(), ReplicationError> {
        self.abort_incoming(id).await?;
        let lock = self.replicas.lock_replica(id).await;
        // Without readable metadata, nothing here can be promoted. Usually these are the files of an
        // unfinished transfer.
        if self.replicas.get(id).is_none() {
            return self.replicas.remove_locked(id, lock).await;
        }

        // The notice is only a hint: it may come from a former owner, or be outdated by now.
        drop(lock);
        self.collect_replica(id).await
    }

    async fn collect_replica(&self, id: Uuid) -> Result<(), ReplicationError> {
        // A backup that is being restored has no owner to ask.
        let metadata = self.replicas.get(id).filter(|metadata| !metadata.is_backup);
        let was_deleted = metadata.as_ref().is_some_and(|metadata| metadata.is_deleted);
        let Some(version) = metadata.and_then(|metadata| metadata.data_version()) else {
            return Ok(());
        };

        let owner = self
            .claims
            .superseding(&version.claim)
            .unwrap_or(version.claim)
            .host;

        // The lock is not held during the query, so that a slow owner cannot hold up a failover.
        let report = self.fetch_report(owner, &version.claim).await?;
        let verdict = evaluate_replica(&version, self.host_id(), &report);
        // Recorded now, because the owner can no longer be asked when a failed host is replaced. An owner that knows
        // a later claim has handed the instance on.
        let is_handed_on = report.latest.is_some_and(|latest| latest.host != owner);
        let is_deleted = report.instance.is_none() && !is_handed_on;
        if verdict == ReplicaVerdict::Keep && is_deleted == was_deleted {
            return Ok(());
        }

        let lock = self.replicas.lock_replica(id).await;
        // A newer replica may have arrived during the query.
        match self
            .replicas
            .get(id)
            .filter(|metadata| metadata.data_version().as_ref() == Some(&version))
        {
            Some(metadata) if verdict == ReplicaVerdict::Keep => {
                let (store, metadata) = (
                    self.replicas.clone(),
                    ReplicaMetadata {
                        is_deleted,
                        ..metadata
                    },
                );
                Ok(spawn_blocking_thread(move || store.save(id, &metadata)).await??)
            }
            Some(metadata) if verdict == ReplicaVerdict::KeepAsInstance && metadata.holds_data() => {
                self.keep_as_instance(&metadata, owner, lock).await
            }
            Some(_) => {
                tracing::info!(instance = %id, "removing an obsolete replica");
                self.replicas.remove_locked(id, lock).await
            }
            None => Ok(()),
        }
    }

    /// Turns a replica with writes that `owner` lacks into a stopped instance.
    pub(super) async fn keep_as_instance(
        &self,
        metadata: &ReplicaMetadata,
        owner: Uuid,
        lock: OwnedMutexGuard<()>,
    ) -> Result<(), ReplicationError> {
        let mut record = record_from_replica(metadata, false).ok_or_else(invalid_manifest)?;
        let id = record.id;
        tracing::warn!(instance = %id, taken_at = %metadata.offer.taken_at, "a replica has writes that the instance lacks; keeping it as a stopped instance");
        // The reconciler assigns a superseded instance a new ID and name.
        (record.intent.superseded_by, record.intent.replication) = (Some(owner), None);

        // The mirror has the newest writes, and must not change once it is the instance's disk.
        self.exports.stop(id).await?;
        let current = CurrentDisks {
            uses_mirror: metadata.complete_mirror().is_some(),
            ..CurrentDisks::default()
        };

        Box::pin(adopt_replica(
            &self.instances,
            &self.replicas,
            (metadata, current),
            record,
            false,
        ))
        .await?;
        drop(lock);
        self.instances.reconciler.wake(id);
        Ok(())
    }

    /// Returns whether every pool member, including the replica's source, confirms that it does not have the
    /// instance. An unreachable host may have failed, leaving this replica as the only copy.
    async fn is_absent_from_pool(&self, replica: &StoredReplica) -> bool {
        let Ok(pool) = self.host_info.cluster_config() else {
            return false;
        };
        // The replica may be all that remains of a lost instance.
        if self
            .mesh
            .presence_of(replica.id)
            .is_some_and(|presence| presence != Presence::Deleted)
        {
            return false;
        }

        let members = || pool.members.iter().filter(|member| !member.left);
        let is_source_a_member = members().any(|member| member.machine == replica.from);
        if !(is_source_a_member || replica.is_deleted)
            || self.instances.registry.get(replica.id).await.is_some()
        {
            return false;
        }

        for peer in members().filter(|member| member.machine != self.host_id()) {
            let Some(client) = self.mesh.client(peer.machine) else {
                return false;
            };
            let presence = client
                .instance_presence(&RequestContext::generate(), replica.id)
                .await;
            if !matches!(presence, Ok(InstancePresence { moves: None, .. })) {
                return false;
            }
        }
        true
    }
}
