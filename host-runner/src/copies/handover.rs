//! The last step of a migration, on the source: giving the instance to the target, and disposing of the local disks.

use api::client::RequestContext;
use api::{ErrorCode, OwnershipClaim, StartCopy};
use uuid::Uuid;

use super::held::MEMORY;
use super::ownership::includes_term;
use super::{Bases, Copies, CopyError};
use crate::ledger::{Moving, Record};

/// How an attempt to hand an instance over ended.
#[derive(Debug)]
pub enum HandoverOutcome {
    /// Another host has the instance, and this host is giving it up.
    Done,
    /// The target has refused, so the instance stays.
    Refused(CopyError),
    /// It is not known who has the instance. Nothing may run here until it is.
    Unknown(CopyError),
}

impl Copies {
    /// Makes one attempt.
    pub(super) async fn hand_over(&self, id: Uuid, moving: &Moving) -> HandoverOutcome {
        let Some(record) = self.instances.registry.get(id).await else {
            return HandoverOutcome::Done;
        };
        let own = record.claim(self.machine());
        let mut refusal = None;
        if self.claims.superseding(&own).is_none() {
            match self.request_takeover(&own, moving).await {
                Ok(()) => {}
                Err(error) if is_definite(&error) => refusal = Some(error),
                Err(error) => return HandoverOutcome::Unknown(error),
            }
        }
        let has_replica = match &refusal {
            // The refusal may answer a repeated request whose first copy succeeded.
            Some(_) => self.has_unused_replica(moving.to, &own).await,
            None => false,
        };
        match (self.claims.superseding(&own), refusal) {
            (Some(claim), _) => match self.retire(&record, claim).await {
                Ok(()) => HandoverOutcome::Done,
                Err(error) => HandoverOutcome::Unknown(error),
            },
            (None, Some(error)) if has_replica => HandoverOutcome::Refused(error),
            (None, error) => HandoverOutcome::Unknown(error.unwrap_or(CopyError::NotGiven)),
        }
    }

    async fn request_takeover(&self, own: &OwnershipClaim, moving: &Moving) -> Result<(), CopyError> {
        let (client, context) = (self.client(moving.to)?, RequestContext::generate());
        let answer = if moving.is_carried {
            client.take_guest(&context, own.instance).await
        } else {
            let order = StartCopy {
                start: moving.start,
                given_by: Some(own.host),
            };
            client.start_copy(&context, own.instance, order).await
        };
        let instance = answer.map_err(|error| match error {
            error if error.is_late() => CopyError::Silent(error),
            error => CopyError::from(error),
        })?;
        self.claims.merge([OwnershipClaim {
            epoch: instance.moves,
            host: moving.to,
            ..*own
        }]);
        Ok(())
    }

    /// Whether the target still has the replica, which shows that it has not promoted it. Records any later claim that the target knows.
    async fn has_unused_replica(&self, target: Uuid, own: &OwnershipClaim) -> bool {
        let answer = async {
            let there = self
                .client(target)?
                .instance_there(&RequestContext::generate(), own.instance)
                .await?;
            self.fetch_report(target, own).await?;
            Ok::<_, CopyError>(there.has_copy)
        };
        answer.await.unwrap_or(false)
    }

    /// Gives the instance up to the host of `claim`. The disks are deleted only if that host has every write; if it started from a replica
    /// instead, they are kept as a stopped instance.
    async fn retire(&self, record: &Record, claim: OwnershipClaim) -> Result<(), CopyError> {
        let id = record.id;
        let owner = self.fetch_report(claim.host, &claim).await?;
        let lineage = owner.report.instance.as_ref().map(|instance| &instance.lineage);
        let has_all_writes =
            lineage.is_some_and(|lineage| includes_term(lineage, record.intent.lineage.term));
        self.save_claims().await;
        if !has_all_writes && !owner.is_legacy {
            self.give_way(id, claim.host).await;
            return Ok(());
        }
        if let Err(error) = self.demote_to_replica(record, claim.host).await {
            tracing::warn!(instance = %id, %error, "cannot keep the disks as a replica; they will be sent again");
        }
        tracing::info!(instance = %id, host = %claim.host, "the instance has migrated");
        let delete = |record: &mut Record| {
            if let Some(moving) = &mut record.intent.moving {
                moving.is_taken = true;
                record.intent.deleting = true;
            }
        };
        self.change(id, delete).await;
        // Its former neighbours reach it on the other host from now on.
        self.network.look_soon();
        Ok(())
    }

    /// If the migration has used up the replica on `target`, links the last sent checkpoint into a replica on this host.
    async fn demote_to_replica(&self, record: &Record, target: Uuid) -> Result<(), CopyError> {
        if !record
            .intent
            .copy
            .as_ref()
            .is_some_and(|order| order.uses_host(target))
        {
            return Ok(());
        }
        let mut snapshots = record
            .snapshots
            .iter()
            .rev()
            .filter(|snapshot| !snapshot.deleting);
        let sent =
            snapshots.find(|snapshot| snapshot.is_sent || record.intent.asleep == Some(snapshot.shown.id));
        let sent = sent.ok_or(CopyError::NoCopy { id: record.id })?;
        let moment = self.gather(record.clone(), Some(sent.shown.id)).await?;
        let mut offer = moment.offer.clone();
        (offer.from, offer.image) = (target, None);
        offer.beside.remove(MEMORY);
        let mut sources = Bases::default();
        sources.files.clone_from(&moment.files);
        let lacks = self
            .held
            .take(record.id, offer, sources, self.held.turn(record.id).await)
            .await?;
        if lacks.missing.is_empty() {
            Ok(())
        } else {
            Err(CopyError::NoCopy { id: record.id })
        }
    }
}

/// Whether the target itself has said no. One that could not ask the source back has not.
fn is_definite(error: &CopyError) -> bool {
    matches!(error, CopyError::Refused(error) if error.code != ErrorCode::Unreachable)
}
