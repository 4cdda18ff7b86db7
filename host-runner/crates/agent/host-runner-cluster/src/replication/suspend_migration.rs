//! Suspend-and-resume migration of a microVM, used in place of QEMU's live migration.
//!
//! The guest stays paused while its memory snapshot is transferred as a file, then resumes from it on the
//! destination.

use std::time::{Duration, Instant};

use api::client::RequestContext;
use api::{MigrationReadiness, PrepareMigration};
use uuid::Uuid;

use super::live_migration_source::MigrationOutcome;
use super::{ReplicationError, ReplicationManager};
use crate::compute::error::InstanceError;
use crate::state::db::{InstanceRecord, MigrationState};

/// How long the destination may take to load the guest's memory.
const MEMORY_LOAD_TIMEOUT: Duration = Duration::from_secs(300);

impl ReplicationManager {
    /// Suspends the guest and sends it to the host that has a replica of its disks.
    ///
    /// # Errors
    /// Fails if the transfer fails; the guest then resumes on this host.
    pub(super) async fn migrate_suspended(
        &self,
        record: &InstanceRecord,
        migration: &MigrationState,
    ) -> Result<MigrationOutcome, ReplicationError> {
        let (id, client) = (record.id, self.client(migration.destination)?);
        // Asked first, so that the guest is not paused for a destination that cannot take it.
        let probe = PrepareMigration {
            is_question: true,
            ..self.build_prepare_request(record, Vec::new()).await?
        };
        let unsupported = |reason: &str| Ok(MigrationOutcome::Unsupported(reason.to_owned()));
        let context = RequestContext::generate();
        let readiness = client.prepare_incoming_migration(&context, id, &probe).await?;
        if let Some(obstacle) = readiness.obstacle {
            return Ok(MigrationOutcome::Unsupported(obstacle));
        }

        if let Some(stale_snapshot) = record.intent.suspended_to {
            // Release the snapshot of an attempt by a previous agent process.
            self.release_snapshot(id, stale_snapshot).await;
        }

        // The guest stays paused from this snapshot on, so its memory and its disks are of the same instant.
        let snapshot_id = Uuid::now_v7();
        if let Err(error) = self.take_checkpoint(id, snapshot_id, true).await {
            tracing::warn!(instance = %id, %error, "cannot save the guest's memory to disk");
            return unsupported("cannot save the guest's memory");
        }

        let outcome = self.send_suspended_guest(id, migration, snapshot_id).await;
        if !matches!(outcome, Ok(MigrationOutcome::Transferred(_))) {
            // The guest resumes, whether or not the migration continues.
            self.release_snapshot(id, snapshot_id).await;
        }
        outcome
    }

    /// Sends the memory snapshot, waits for the destination to load it, and records the handover.
    async fn send_suspended_guest(
        &self,
        id: Uuid,
        migration: &MigrationState,
        snapshot_id: Uuid,
    ) -> Result<MigrationOutcome, ReplicationError> {
        let (client, context) = (self.client(migration.destination)?, RequestContext::generate());
        let record = self.instances.registry.get(id).await;

        let record = record.ok_or(InstanceError::NotFound { id })?;
        let saved = record
            .snapshots
            .iter()
            .find(|snapshot| snapshot.info.id == snapshot_id);
        if saved.is_none_or(|snapshot| snapshot.info.memory_mib.is_none()) {
            return Ok(MigrationOutcome::Unsupported(
                "not enough disk space to save the guest's memory".to_owned(),
            ));
        }
        let checkpoint = self.pin_for_transfer(record.clone(), snapshot_id).await?;
        self.upload_checkpoint(&client, id, &checkpoint).await?;

        let request = PrepareMigration {
            memory: Some(snapshot_id),
            ..self
                .build_prepare_request(&record, checkpoint.offer.sealed.clone())
                .await?
        };
        drop(checkpoint);

        let started_at = Instant::now();
        loop {
            match client.prepare_incoming_migration(&context, id, &request).await {
                Ok(MigrationReadiness {
                    obstacle: Some(obstacle),
                    ..
                }) => return Ok(MigrationOutcome::Unsupported(obstacle)),
                Ok(MigrationReadiness {
                    is_starting: false, ..
                }) => break,
                // Loading a large guest takes several requests.
                Ok(_) if started_at.elapsed() < MEMORY_LOAD_TIMEOUT => {}
                Err(error) if error.is_timeout() && started_at.elapsed() < MEMORY_LOAD_TIMEOUT => {}
                Ok(_) => {
                    return Ok(MigrationOutcome::Unsupported(
                        "the hypervisor on the destination did not start in time".to_owned(),
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }

        // The destination has loaded the memory by now. The handover is refused if the guest has been resumed
        // here meanwhile.
        if self.record_handover(id, migration, Some(snapshot_id)).await? {
            Ok(MigrationOutcome::Transferred(Vec::new()))
        } else {
            Ok(MigrationOutcome::Cancelled)
        }
    }
}
