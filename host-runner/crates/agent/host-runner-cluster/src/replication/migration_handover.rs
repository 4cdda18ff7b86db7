//! Final phase of a migration on the source: hands ownership to the destination and disposes of the local
//! disks.

use api::client::RequestContext;
use api::{ErrorCode, OwnershipClaim, PromoteReplica};
use uuid::Uuid;

use super::ownership::includes_term;
use super::replica_metadata::MEMORY_SIDECAR;
use super::{LocalFiles, ReplicationError, ReplicationManager};
use crate::state::db::{InstanceRecord, MigrationState};

/// Outcome of a handover attempt.
#[derive(Debug)]
pub enum HandoverOutcome {
    /// Another host owns the instance, and this host is retiring it.
    Done,
    /// The destination refused, so the instance stays on this host.
    Refused(ReplicationError),
    /// The owner is unknown. The guest must not run here until that is resolved.
    Unknown(ReplicationError),
}

impl ReplicationManager {
    /// Makes one attempt to transfer ownership to the destination.
    pub(super) async fn hand_over(&self, id: Uuid, migration: &MigrationState) -> HandoverOutcome {
        let Some(record) = self.instances.registry.get(id).await else {
            return HandoverOutcome::Done;
        };
        let own = record.claim(self.host_id());

        // Without an answer, the destination may or may not have taken over. If a later claim is known, there
        // is nothing left to ask for.
        let mut refusal = None;
        if self.claims.superseding(&own).is_none() {
            match self.request_takeover(&own, migration).await {
                Ok(()) => {}
                Err(error) if is_definite_refusal(&error) => refusal = Some(error),
                Err(error) => return HandoverOutcome::Unknown(error),
            }
        }

        // The guest may run here again only on proof that the destination has not promoted its replica.
        let has_replica = match &refusal {
            // The refusal may be the response to a retry of a request that had already succeeded.
            Some(_) => self.has_unused_replica(migration.destination, &own).await,
            None => false,
        };

        // A later claim overrides a refusal.
        match (self.claims.superseding(&own), refusal) {
            (Some(claim), _) => match self.retire(&record, claim).await {
                Ok(()) => HandoverOutcome::Done,
                Err(error) => HandoverOutcome::Unknown(error),
            },
            (None, Some(error)) if has_replica => HandoverOutcome::Refused(error),
            (None, error) => HandoverOutcome::Unknown(error.unwrap_or(ReplicationError::HandoverWithdrawn)),
        }
    }

    async fn request_takeover(
        &self,
        own: &OwnershipClaim,
        migration: &MigrationState,
    ) -> Result<(), ReplicationError> {
        let (client, context) = (self.client(migration.destination)?, RequestContext::generate());
        let response = if migration.is_live {
            client.complete_migration(&context, own.instance).await
        } else {
            let request = PromoteReplica {
                start: migration.start,
                given_by: Some(own.host),
            };
            client.promote_replica(&context, own.instance, request).await
        };
        let instance = response.map_err(|error| match error {
            error if error.is_timeout() => ReplicationError::NoResponse(error),
            error => ReplicationError::from(error),
        })?;

        self.claims.merge([OwnershipClaim {
            epoch: instance.moves,
            host: migration.destination,
            ..*own
        }]);
        Ok(())
    }

    /// Returns whether the destination still has the replica, which proves that it was not promoted. Also
    /// records any later claim that the destination reports.
    async fn has_unused_replica(&self, destination: Uuid, own: &OwnershipClaim) -> bool {
        let response = async {
            let presence = self
                .client(destination)?
                .instance_presence(&RequestContext::generate(), own.instance)
                .await?;
            self.fetch_report(destination, own).await?;
            Ok::<_, ReplicationError>(presence.has_copy)
        };
        response.await.unwrap_or(false)
    }

    /// Retires the local instance in favour of the host of `claim`.
    ///
    /// The disks are deleted only if that host has every write. If it started from an older replica, they are
    /// preserved as a stopped instance.
    async fn retire(&self, record: &InstanceRecord, claim: OwnershipClaim) -> Result<(), ReplicationError> {
        let id = record.id;

        // The new owner's lineage decides, not its response to the handover: a failover may have won the
        // race.
        let owner = self.fetch_report(claim.host, &claim).await?;
        let lineage = owner.instance.as_ref().map(|instance| &instance.lineage);
        let has_all_writes =
            lineage.is_some_and(|lineage| includes_term(lineage, record.intent.lineage.term));

        // The claim is saved before the instance goes, so that this host still knows its owner after a
        // restart.
        self.save_claims().await;
        if !has_all_writes {
            self.yield_ownership(id, claim.host).await;
            return Ok(());
        }

        // The replica is linked from the instance's files, so it comes before their deletion.
        if let Err(error) = self.demote_to_replica(record, claim.host).await {
            tracing::warn!(instance = %id, %error, "cannot keep the disks as a replica; they will be transferred again");
        }
        tracing::info!(instance = %id, host = %claim.host, "instance migrated");

        // One write, so that the reconciler never takes this for a user's deletion. If it fails, the handover
        // is repeated.
        let delete = |record: &mut InstanceRecord| {
            if let Some(migration) = &mut record.intent.migration {
                migration.is_committed = true;
                record.intent.deleting = true;
            }
        };
        self.update_record(id, delete).await;
        // Local instances must now reach it on the new host.
        self.network.request_reconcile();
        Ok(())
    }

    /// If the migration consumed the replica on `destination`, hard-links the last sent checkpoint into a
    /// replica on this host.
    async fn demote_to_replica(
        &self,
        record: &InstanceRecord,
        destination: Uuid,
    ) -> Result<(), ReplicationError> {
        if !record
            .intent
            .replication
            .as_ref()
            .is_some_and(|job| job.uses_host(destination))
        {
            return Ok(());
        }

        let mut snapshots = record
            .snapshots
            .iter()
            .rev()
            .filter(|snapshot| !snapshot.deleting);
        let sent = snapshots
            .find(|snapshot| snapshot.is_replicated || record.intent.suspended_to == Some(snapshot.info.id));
        let sent = sent.ok_or(ReplicationError::NoReplica { id: record.id })?;

        let checkpoint = self.pin_checkpoint(record.clone(), Some(sent.info.id)).await?;
        let mut offer = checkpoint.offer.clone();
        (offer.from, offer.image) = (destination, None);
        offer.beside.remove(MEMORY_SIDECAR);
        let mut sources = LocalFiles::default();
        sources.files.clone_from(&checkpoint.files);

        // The replica is made of hard links, so each disk stays on its storage.
        let storages = record.spec.disks.iter().map(|disk| disk.storage.clone());
        let storages = storages.take(offer.sealed.len()).collect();
        let remaining = self
            .replicas
            .accept_offer(
                record.id,
                super::replica_metadata::ReplicaMetadata::new(offer, storages),
                sources,
                self.replicas.lock_replica(record.id).await,
            )
            .await?;
        if remaining.missing.is_empty() {
            Ok(())
        } else {
            Err(ReplicationError::NoReplica { id: record.id })
        }
    }
}

/// Returns whether the destination definitely refused. Its failure to reach the source for confirmation does
/// not count.
fn is_definite_refusal(error: &ReplicationError) -> bool {
    matches!(error, ReplicationError::Refused(error) if error.code != ErrorCode::Unreachable)
}
