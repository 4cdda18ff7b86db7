//! Destination side of a move between pools: stages the disks as a replica, and takes the instance over on commit.
//!
//! Every change to an arrival happens under its instance's replica lock. The commit point is the insertion of the
//! instance record, whose lineage term is the arrival's ID; the table only remembers that for longer.

use std::time::Duration;

use api::{
    Ancestor, ApiError, ArrivalState, CommitArrival, MissingFiles, OpenArrival, Placement, PoolArrival,
    Presence, RegisteredInstance, ReplicaChunk, ReplicaOffer, TaskKind, TaskStepKind,
};
use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::compute::manager::check_id;
use crate::replication::adoption::{adopt_replica, check_can_run, check_kind_of_host, record_from_replica};
use crate::replication::shared_storage::{CurrentDisks, set_offered_shared_disks};
use crate::replication::{ReplicationError, ReplicationManager, check_transferable, invalid_manifest};
use crate::state::db::{InstanceIntent, InstanceRecord};
use crate::state::manifest::InstanceManifest;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::clock::now;
use crate::sys::steady_clock::has_elapsed;

/// Time after which an arrival that has received nothing is aborted. One that has data waits for an
/// administrator, because the source may have been destroyed.
const UNUSED_ARRIVAL_LIFETIME: Duration = Duration::from_secs(60 * 60);
const NAME_CHARS_MAX: usize = 63;

impl ReplicationManager {
    /// Lists the arrivals whose source may still log in.
    pub fn arrivals(&self) -> Vec<PoolArrival> {
        self.pool_moves.arrivals.unreleased()
    }

    /// Looks up an arrival.
    pub fn arrival(&self, id: Uuid) -> Result<PoolArrival, ReplicationError> {
        (self.pool_moves.arrivals.get(id)).ok_or(ReplicationError::NoArrival { id })
    }

    /// Returns whether the instance's replica is being delivered by another pool, which still owns the instance.
    pub fn is_arriving(&self, instance: Uuid) -> bool {
        self.pool_moves.arrivals.open_for(instance).is_some()
    }

    /// Lets another pool deliver an instance. Idempotent.
    ///
    /// # Errors
    /// Fails if this host is draining, or this pool has the instance or is receiving it.
    pub async fn open_arrival(
        &self,
        id: Uuid,
        request: OpenArrival,
    ) -> Result<PoolArrival, ReplicationError> {
        let OpenArrival { instance, name } = request;
        check_id(id)?;
        check_id(instance)?;
        let name: String = (name.chars().filter(|character| !character.is_control()))
            .take(NAME_CHARS_MAX)
            .collect();
        let _lock = self.replicas.lock_replica(instance).await;

        match self.pool_moves.arrivals.get(id) {
            Some(arrival) if arrival.instance == instance => return Ok(arrival),
            Some(_) => return Err(refusal(&name, "the arrival's ID belongs to another instance")),
            None => {}
        }

        let host_name = self.own_name();
        if self.host_info.current().draining == Some(true) {
            return Err(ReplicationError::Draining { host: host_name });
        }
        self.check_absent_from_pool(instance, &name).await?;

        // This host's own instances are checked at admission.
        let is_on_peer =
            |entry: &RegisteredInstance| entry.presence == Presence::Existing && entry.host != self.host_id();
        if self
            .mesh
            .registered_instances()
            .iter()
            .any(|entry| entry.name == name && is_on_peer(entry))
        {
            return Err(InstanceError::NameTaken { name }.into());
        }

        if self.is_arriving(instance) {
            let reason = format!("{host_name} is already receiving it; cancel that task first");
            return Err(refusal(&name, &reason));
        }

        if self.replicas.get(instance).is_some() {
            let reason = format!("{host_name} has an older replica of it; delete that replica first");
            return Err(refusal(&name, &reason));
        }

        let arrival = PoolArrival {
            id,
            instance,
            name,
            machine: self.host_id(),
            state: ArrivalState::Open,
            error: None,
            opened_at: now(),
            api_revision: Some(api::ApiRevision::CURRENT),
        };
        self.pool_moves.arrivals.insert(arrival.clone());

        // Saved before any disk is accepted. After a restart, staged disks without an arrival would pass for
        // an ordinary replica.
        if let Err(error) = self.pool_moves.arrivals.save().await {
            self.pool_moves.arrivals.close(id, ArrivalState::Aborted, None);
            self.pool_moves.arrivals.release(id);
            return Err(error);
        }

        self.report_arrival(&arrival);
        Ok(arrival)
    }

    fn own_name(&self) -> String {
        let (host, pool) = (self.host_info.current(), self.host_info.cluster_config().ok());
        let member = pool.and_then(|pool| Some(pool.member(host.id)?.name.clone()));
        member.unwrap_or_else(|| host.hostname.clone())
    }

    async fn check_absent_from_pool(&self, instance: Uuid, name: &str) -> Result<(), ReplicationError> {
        if self.instances.registry.get(instance).await.is_some() || self.is_on_other_host(instance) {
            return Err(refusal(name, "the destination's pool already has this instance"));
        }
        Ok(())
    }

    /// Locks an arrival's replica, and returns the arrival as it is under that lock.
    async fn lock_arrival(&self, id: Uuid) -> Result<(PoolArrival, OwnedMutexGuard<()>), ReplicationError> {
        let instance = self.arrival(id)?.instance;
        let lock = self.replicas.lock_replica(instance).await;
        // An agent may have exited between adding the instance and saving the table.
        let lineage = (self.instances.registry.get(instance).await).map(|record| record.intent.lineage);
        let is_arrival = |ancestor: &Ancestor| ancestor.checkpoint.term == id;
        if lineage.is_some_and(|lineage| lineage.term == id || lineage.ancestors.iter().any(is_arrival)) {
            self.pool_moves.arrivals.close(id, ArrivalState::Committed, None);
        }
        Ok((self.arrival(id)?, lock))
    }

    /// Handles an offer of the instance's disks, and returns the files still missing.
    ///
    /// # Errors
    /// Fails if the arrival has ended, or this host lacks the disk space or could not run the instance.
    pub async fn handle_arrival_offer(
        &self,
        id: Uuid,
        instance: Uuid,
        mut offer: ReplicaOffer,
    ) -> Result<MissingFiles, ReplicationError> {
        let manifest = serde_json::from_value(offer.instance.take()).map_err(|_| invalid_manifest())?;
        check_kind_of_host(&self.instances, &manifest)?;
        let record = without_ties_to_pool(manifest).filter(|record| record.id == instance);
        let record = record.ok_or_else(invalid_manifest)?;
        check_transferable(&record)?;
        self.mesh
            .check_arriving_addresses(instance, &record.spec)
            .map_err(ReplicationError::Refused)?;

        offer.instance =
            serde_json::to_value(InstanceManifest::from_record(&record)).map_err(|_| invalid_manifest())?;

        // Even if both pools mount the same share, each must have its own files.
        set_offered_shared_disks(&mut offer, &[]);

        let admission = &self.instances.admission;
        offer.image = offer
            .image
            .filter(|image| !admission.images.has_version(&image.manifest));
        self.stage_offer(id, instance, offer).await
    }

    async fn stage_offer(
        &self,
        id: Uuid,
        instance: Uuid,
        offer: ReplicaOffer,
    ) -> Result<MissingFiles, ReplicationError> {
        let local_files = self.local_image_files().await?;
        let (arrival, lock) = self.lock_arrival(id).await?;
        check_accepts(&arrival, instance)?;
        let metadata = self.place_replica(instance, offer).await?;
        check_can_run(&self.instances, &self.replicas, instance, &metadata).await?;
        (self.replicas)
            .accept_offer(instance, metadata, local_files, lock)
            .await
    }

    /// Writes a chunk of a file that the last offer has asked for.
    pub async fn write_arrival_chunk(
        &self,
        (id, instance): (Uuid, Uuid),
        file: &str,
        chunk: ReplicaChunk,
        bytes: Bytes,
    ) -> Result<(), ReplicationError> {
        check_accepts(&self.arrival(id)?, instance)?;
        self.replicas.write_chunk(instance, file, chunk, bytes).await
    }

    /// Takes the instance over, or else aborts the arrival, and returns the outcome. Idempotent.
    pub async fn commit_arrival(
        &self,
        id: Uuid,
        request: CommitArrival,
    ) -> Result<PoolArrival, ReplicationError> {
        let (arrival, lock) = self.lock_arrival(id).await?;
        // The outcome is decided under the lock and never changes, so a repeated request gets the same one.
        if arrival.state == ArrivalState::Open {
            match Box::pin(self.take_over(&arrival, request)).await {
                Ok(()) => self.pool_moves.arrivals.close(id, ArrivalState::Committed, None),
                Err(error) => self.discard(&arrival, Some(error.to_api()), lock).await?,
            }
        }
        self.publish_outcome(id).await
    }

    async fn take_over(&self, arrival: &PoolArrival, request: CommitArrival) -> Result<(), ReplicationError> {
        let id = arrival.instance;
        self.check_absent_from_pool(id, &arrival.name).await?;

        // An earlier offer that was delayed in transit may have replaced the final one.
        let metadata = (self.replicas.get(id)).filter(|metadata| metadata.offer.taken_at == request.taken_at);
        let metadata = metadata.ok_or(ReplicationError::NoReplica { id })?;
        let version = metadata.data_version().ok_or_else(invalid_manifest)?;
        let mut record = record_from_replica(&metadata, request.start).ok_or_else(invalid_manifest)?;
        record.runtime.is_ownership_confirmed = true;

        let base = Ancestor {
            checkpoint: version.checkpoint,
            is_complete: true,
        };
        self.claim_ownership(&mut record, base);
        // The term ties the instance to its arrival, in the same write that commits it.
        record.intent.lineage.term = arrival.id;
        let disks = (&metadata, CurrentDisks::default());
        adopt_replica(&self.instances, &self.replicas, disks, record, request.start).await?;

        tracing::info!(instance = %id, name = arrival.name, "took over an instance from another pool");
        self.instances.reconciler.wake(id);
        self.network.request_reconcile();
        self.wake.notify_one();
        Ok(())
    }

    /// Aborts an arrival unless it is committed, and returns the outcome.
    pub async fn abort_arrival(&self, id: Uuid) -> Result<PoolArrival, ReplicationError> {
        let (arrival, lock) = self.lock_arrival(id).await?;
        if arrival.state == ArrivalState::Open {
            // Without a complete replica here, the source cannot be waiting for the outcome of a handover.
            let is_awaited = self.replicas.get(arrival.instance).is_some();
            self.discard(&arrival, None, lock).await?;
            if !is_awaited {
                self.pool_moves.arrivals.release(id);
            }
        }
        self.publish_outcome(id).await
    }

    /// Handles the source's notice that it will not log in again.
    pub async fn release_arrival(&self, id: Uuid) -> Result<PoolArrival, ReplicationError> {
        self.abort_arrival(id).await?;
        self.pool_moves.arrivals.release(id);
        self.publish_outcome(id).await
    }

    /// Removes the staged disks of an open arrival and aborts it, in that order: they must never be an ordinary
    /// replica, and without them no commit can succeed even if the table is not saved.
    async fn discard(
        &self,
        arrival: &PoolArrival,
        error: Option<ApiError>,
        _lock: OwnedMutexGuard<()>,
    ) -> Result<(), ReplicationError> {
        let id = arrival.instance;
        if self.instances.files.state_dir(id).exists() && self.instances.registry.get(id).await.is_none() {
            // A failed takeover could not be undone. The next agent would find the directory, and run the instance.
            let reason = "the destination has its files but no record; restart the destination's agent";
            return Err(refusal(&arrival.name, reason));
        }

        self.replicas.remove_files(id).await?;
        self.pool_moves
            .arrivals
            .close(arrival.id, ArrivalState::Aborted, error);
        Ok(())
    }

    async fn publish_outcome(&self, id: Uuid) -> Result<PoolArrival, ReplicationError> {
        // The outcome holds without the table, and upkeep repeats the write.
        if let Err(error) = self.pool_moves.arrivals.save().await {
            tracing::warn!(arrival = %id, %error, "cannot save the outcome of an arrival");
        }
        self.arrival(id).inspect(|arrival| self.report_arrival(arrival))
    }

    fn report_arrival(&self, arrival: &PoolArrival) {
        let (log, key) = (&self.instances.task_log, task_key(arrival.id));
        match (arrival.state, &arrival.error) {
            (ArrivalState::Open, _) => {
                log.start(TaskSpec::new(key.clone(), &arrival.name));
                log.progress(&key, TaskStepKind::CopyDisks, None, None);
            }
            (ArrivalState::Committed, _) => log.finish(&key, TaskOutcome::Succeeded),
            (_, Some(error)) => log.finish(&key, TaskOutcome::Failed(error.clone())),
            (_, None) => log.finish(&key, TaskOutcome::Cancelled),
        }
    }

    /// Resumes the arrivals of an earlier agent, expires unused ones, and repeats a failed write of the table.
    pub(super) async fn maintain_arrivals(&self) {
        for listed in self.pool_moves.arrivals.all() {
            let task = self.instances.task_log.latest(&task_key(listed.id));
            let is_running = task.is_some_and(|task| task.state == api::TaskState::Running);
            if listed.state != ArrivalState::Open {
                self.report_arrival(&listed);
            } else if !is_running && let Ok((arrival, _lock)) = self.lock_arrival(listed.id).await {
                self.report_arrival(&arrival);
            } else if has_elapsed(listed.opened_at, UNUSED_ARRIVAL_LIFETIME)
                && !self.replicas.dir(listed.instance).exists()
                && let Err(error) = self.abort_arrival(listed.id).await
            {
                tracing::debug!(arrival = %listed.id, %error, "cannot abort an unused arrival");
            }
        }
        if self.pool_moves.arrivals.is_dirty()
            && let Err(error) = self.pool_moves.arrivals.save().await
        {
            tracing::debug!(%error, "cannot save the arrivals");
        }
    }
}

fn task_key(arrival: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::PoolArrival, arrival)
}

fn refusal(name: &str, reason: &str) -> ReplicationError {
    ReplicationError::PoolMoveRefused {
        name: name.to_owned(),
        reason: reason.to_owned(),
    }
}

fn check_accepts(arrival: &PoolArrival, instance: Uuid) -> Result<(), ReplicationError> {
    if arrival.instance != instance {
        return Err(refusal(&arrival.name, "the arrival is for another instance"));
    }
    if arrival.state != ArrivalState::Open {
        return Err(refusal(
            &arrival.name,
            "the move was cancelled on the destination",
        ));
    }
    Ok(())
}

/// Returns the instance without what has a meaning only in its former pool. A group of the same name here would
/// give this pool's users access to it. `None` if the manifest is invalid.
fn without_ties_to_pool(manifest: InstanceManifest) -> Option<InstanceRecord> {
    let launch = manifest.last_launch();
    let mut record = manifest.into_record()?;
    (record.launch, record.created_by) = (launch, None);
    record.spec.placement = Placement {
        priority: record.spec.placement.priority,
        mobility: record.spec.placement.mobility,
        ..Placement::default()
    };
    record.intent = InstanceIntent {
        run: record.intent.run,
        epoch: record.intent.epoch,
        lineage: std::mem::take(&mut record.intent.lineage),
        snapshot_job: record.intent.snapshot_job.take(),
        app: record.intent.app.take(),
        pending_hardware: record.intent.pending_hardware.take(),
        ..InstanceIntent::stopped()
    };
    Some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::db::MigrationState;
    use crate::state::testing::record;

    #[test]
    fn arriving_instance_keeps_its_identity_and_loses_its_ties() {
        let mut sent = record(512, 1_000);
        sent.spec.placement.group = Some("payroll".to_owned());
        (sent.spec.placement.pin, sent.spec.placement.priority) = (Some(Uuid::from_u128(1)), 7);
        sent.intent.migration = Some(MigrationState::new(Uuid::from_u128(2), true));
        sent.intent.ha_protected = true;
        let arrived = without_ties_to_pool(InstanceManifest::from_record(&sent)).unwrap();
        let expected = Placement {
            priority: 7,
            ..Placement::default()
        };
        assert_eq!(arrived.spec.placement, expected);
        assert!(arrived.intent.migration.is_none() && !arrived.intent.ha_protected);
        assert_eq!(
            (arrived.id, arrived.macs, arrived.hardware),
            (sent.id, sent.macs, sent.hardware)
        );
    }
}
