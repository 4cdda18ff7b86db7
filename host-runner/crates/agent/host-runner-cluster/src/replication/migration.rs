//! Migration state machine on the source host, for both live and offline migration.
//!
//! A migration pre-copies the disks, attempts a live migration, and finally hands over ownership. It shuts the
//! guest down instead only if its request allows a restart. Each phase is persisted before it runs, so a restarted
//! agent resumes from there.

use std::time::{Duration, Instant};

use api::client::{Client, RequestContext};
use api::migration_rules::{MigrationMethod, restart_required};
use api::{ApiError, Instance, MigrationPhase, MigrationRequest, StopInstance, TaskKind, Timestamp};
use uuid::Uuid;

use super::adoption::check_architecture;
use super::live_migration_source::MigrationOutcome;
use super::migration_handover::HandoverOutcome;
use super::replica_placement::storage_refusal;
use super::{
    DESTINATION_DISCOVERY_TIMEOUT, RETRY_INTERVAL, ReplicationError, ReplicationManager, check_transferable,
};
use crate::compute::error::InstanceError;
use crate::state::db::{InstanceRecord, MigrationState};
use crate::sys::architecture::host_architecture;
use crate::sys::clock::now;

/// A pre-copy slower than this is repeated once, to reduce the data left to send during downtime.
const PRECOPY_REPEAT_THRESHOLD: Duration = Duration::from_secs(10);
/// How long a migration request waits for the destination's drain status. An unreachable destination is
/// reported by the migration itself.
const DRAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to check whether the instance has shut down.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reason for leaving the migration loop.
enum MigrationExit {
    /// The migration completed or was cancelled.
    Finished,
    /// The migration cannot proceed.
    Failed(ApiError),
    /// The destination does not respond, but may come back.
    Unreachable(Box<ReplicationError>),
}

impl From<ReplicationError> for MigrationExit {
    fn from(error: ReplicationError) -> Self {
        match &error {
            ReplicationError::NoResponse(cause) if !cause.needs_user_action() => {
                Self::Unreachable(Box::new(error))
            }
            _ => Self::Failed(error.to_api()),
        }
    }
}

impl ReplicationManager {
    /// Starts migrating an instance. Idempotent for the same destination.
    ///
    /// # Errors
    /// Fails if the instance does not exist or cannot be migrated now, or if the destination is draining or
    /// not on the cluster network.
    pub async fn start_migration(
        &self,
        id: Uuid,
        request: impl Into<MigrationRequest>,
    ) -> Result<Instance, ReplicationError> {
        let request = request.into();
        self.check_destination(request.machine)?;
        let record = self.instances.registry.get(id).await;
        if let Some(record) = &record {
            self.check_can_keep_mirror(record, request.machine).await?;
            self.check_reaches_ceph(record, request.machine).await?;
            self.check_migration_storages(record, &request).await?;
        }

        let new = record.filter(|record| {
            record
                .active_migration()
                .is_none_or(|active| active.destination != request.machine)
        });
        if let Some(record) = new {
            self.check_new_migration(&record, &request).await?;
        }

        let instance = self.instances.update_intent(id, |current, _| {
            if current
                .active_migration()
                .is_some_and(|migration| migration.destination == request.machine)
            {
                // A retry after a lost response.
                return Ok(None);
            }
            check_transferable(current)?;
            self.expect_task(TaskKind::Migration, id);
            let mut record = current.clone();
            record.intent.migration = Some(MigrationState {
                storages: request.storages.clone(),
                allow_restart: request.allow_restart,
                ..MigrationState::new(request.machine, current.intent.wanted_running)
            });
            Ok(Some(record))
        });

        let instance = instance.await?;
        self.wake.notify_one();
        Ok(instance)
    }

    /// Refuses what is known to fail, before any data is sent.
    async fn check_new_migration(
        &self,
        record: &InstanceRecord,
        request: &MigrationRequest,
    ) -> Result<(), ReplicationError> {
        let mut migrating = Box::new(record.clone());
        migrating.intent.migration = Some(MigrationState::new(request.machine, record.intent.wanted_running));
        let destination = self.check_can_host(&migrating, request.machine).await?;
        if destination
            .as_ref()
            .is_some_and(|host| host.draining == Some(true))
        {
            let host = self.host_name(request.machine);
            return Err(ReplicationError::Draining { host });
        }
        check_transferable(record)?;

        let source = self.host_info.current();
        let hosts = destination.as_ref().map(|destination| (&*source, destination));
        match MigrationMethod::choose(&record.to_api(), hosts) {
            MigrationMethod::Restart { obstacle } if !request.allow_restart => Err(
                ReplicationError::Refused(restart_required(&record.spec.name, &obstacle)),
            ),
            _ => Ok(()),
        }
    }

    /// Repeats a migration, with the options that the user chose for it if it has failed.
    pub async fn retry_migration(&self, id: Uuid, machine: Uuid) -> Result<Instance, ReplicationError> {
        let record = self.instances.registry.get(id).await;
        let failed = record.and_then(|record| record.intent.migration);
        let failed = failed.filter(|failed| failed.destination == machine);

        let request = MigrationRequest {
            machine,
            allow_restart: failed.as_ref().is_some_and(|failed| failed.allow_restart),
            storages: failed.map(|failed| failed.storages).unwrap_or_default(),
        };
        self.start_migration(id, request).await
    }

    async fn check_migration_storages(
        &self,
        record: &InstanceRecord,
        request: &MigrationRequest,
    ) -> Result<(), ReplicationError> {
        let has_mirror_there = (record.intent.replication.as_ref())
            .is_some_and(|job| job.settings.is_synchronous() && job.settings.machine == request.machine);
        if has_mirror_there && request.storages.iter().any(Option::is_some) {
            let reason = "the instance takes over its synchronous replica there; choose the storage in its replication settings";
            return Err(storage_refusal(record, &self.host_name(request.machine), reason));
        }

        self.check_chosen_storages(record, request.machine, &request.storages)
            .await
    }

    /// Fails if a host cannot run the instance whole. Returns the host's facts, if it responds. They are fetched anew,
    /// because a plan's return migrations start as soon as draining ends.
    pub(super) async fn check_can_host(
        &self,
        record: &InstanceRecord,
        host: Uuid,
    ) -> Result<Option<api::HostInfo>, ReplicationError> {
        let Some(client) = self.mesh.client(host) else {
            return Ok(None);
        };
        let context = RequestContext::generate();
        let Ok(Ok(peer)) = tokio::time::timeout(DRAIN_CHECK_TIMEOUT, client.snapshot(&context)).await else {
            return Ok(None);
        };
        if peer.host.witness {
            let message = format!(
                "{} is a witness, which runs no instances; choose another host",
                self.host_name(host)
            );
            return Err(ReplicationError::Refused(
                api::ApiError::new(api::ErrorCode::WrongState, message).with("why", "witness"),
            ));
        }
        if let Err(refusal) =
            check_architecture(&record.spec.name, host_architecture(), peer.host.architecture())
        {
            let message = format!(
                "{} cannot run {}, which needs another CPU architecture than {}",
                self.host_name(host),
                record.spec.name,
                peer.host.arch
            );
            return Err(ReplicationError::Refused(api::ApiError {
                message,
                ..refusal.to_api()
            }));
        }
        self.check_host_keeps(&peer.host, record)?;
        Ok(Some(peer.host))
    }

    /// Cancels a migration or clears its failure. Restarts an instance that was shut down for it.
    ///
    /// # Errors
    /// Fails if the handover has started and the destination is reachable.
    pub async fn cancel_migration(&self, id: Uuid) -> Result<Instance, ReplicationError> {
        let mut destination = None;
        let cancelled = self.instances.update_intent(id, |current, _| {
            let mut record = current.clone();
            let Some(migration) = &current.intent.migration else {
                return Ok(None);
            };
            if migration.step == MigrationPhase::HandingOver {
                // Another pool would never hear of the skipped epoch.
                if migration.is_committed || migration.problem.is_none() || migration.arrival.is_some() {
                    return Err(InstanceError::Migrating);
                }
                // The unreachable destination may have claimed the next epoch. Skip it, so that the
                // destination yields when it returns.
                record.intent.epoch = record.intent.epoch.saturating_add(1);
                // It may have run the guest too, for which these disks are then a step back.
                record.intent.lineage.record_rollback(Uuid::now_v7(), now());
                let base = record.complete_term(now());
                self.claim_ownership(&mut record, base);
                // That guest may have written to the disks on Ceph, which the paused guest's memory then
                // contradicts.
                if record.intent.wanted_running && self.has_ceph_disks(current) {
                    record.intent.power_on();
                    record.intent.stop = StopInstance::force();
                }
            }

            destination = Some(migration.destination);
            abandon_migration(&mut record, None);
            Ok(Some(record))
        });

        let cancelled = cancelled.await?;
        self.clean_up_destination(id, destination).await;
        Ok(cancelled)
    }

    /// Drives a migration from its persisted phase until it finishes or fails.
    pub(super) async fn run_migration(&self, id: Uuid) {
        loop {
            // Each round rereads the record, so a cancellation takes effect between any two phases.
            let Some(record) = self.instances.registry.get(id).await else {
                return;
            };
            let may_migrate = !record.intent.deleting && !self.must_check_ownership(&record);
            let Some(migration) = record.active_migration().filter(|_| may_migrate) else {
                return;
            };

            let error = match self.advance_migration(&record, migration).await {
                Ok(()) => continue,
                Err(MigrationExit::Finished) => return,
                Err(MigrationExit::Unreachable(error)) if can_wait_for_destination(migration) => {
                    let _retry = self.wait_and_retry(id, &error).await;
                    continue;
                }
                Err(MigrationExit::Unreachable(error)) => error.to_api(),
                Err(MigrationExit::Failed(error)) => error,
            };

            tracing::warn!(instance = %id, %error, "migration failed; the instance stays on this host");

            // The destination is told after the record has changed, because it asks this host before it
            // removes anything.
            let mark_failed = |record: &mut InstanceRecord| {
                if (record.active_migration()).is_some_and(|current| current.arrival == migration.arrival) {
                    abandon_migration(record, Some(error));
                }
            };
            self.update_record(id, mark_failed).await;
            self.clean_up_destination(id, Some(migration.destination)).await;
            return;
        }
    }

    /// Releases the data sent for an abandoned migration, unless the destination is also the instance's
    /// replica host.
    async fn clean_up_destination(&self, id: Uuid, destination: Option<Uuid>) {
        let record = self.instances.registry.get(id).await;
        let job = record.and_then(|record| record.intent.replication);
        if !destination
            .zip(job)
            .is_some_and(|(host, job)| job.uses_host(host))
        {
            self.release_replicas(destination, id);
        }
    }

    /// Runs the current phase of a migration and persists the next one.
    async fn advance_migration(
        &self,
        record: &InstanceRecord,
        migration: &MigrationState,
    ) -> Result<(), MigrationExit> {
        let (id, destination) = (record.id, migration.destination);
        if migration.arrival.is_none()
            && self.mesh.client(destination).is_none()
            && self.is_configured_peer(destination)
            && self.started_at.elapsed() < DESTINATION_DISCOVERY_TIMEOUT
        {
            // A freshly started agent has not discovered its peers yet.
            let host = self.host_name(destination);
            let error = ReplicationError::PeerNotDiscovered { host };
            return self.wait_and_retry(id, &error).await;
        }

        if record.intent.ha_protected && migration.step != MigrationPhase::Copying && !migration.keeps_ha {
            // An older destination agent does not release the source's HA entry, so wait until the source
            // has.
            return self.wait_and_retry(id, &ReplicationError::HaReleasePending).await;
        }

        if migration.problem.is_some() && migration.step != MigrationPhase::HandingOver {
            // The blocker is gone. Clear it now, because the phase may take minutes.
            self.update_record(id, clear_wait_reason).await;
            tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
            return Ok(());
        }

        let (mut keeps_ha, mut replicated_at) = (migration.keeps_ha, migration.replicated_at);
        let next = match migration.step {
            MigrationPhase::Copying => {
                check_reachable(record)?;
                // A user's snapshot must be complete to travel with the disks.
                if has_pending_snapshot(record) {
                    tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
                    return Ok(());
                }
                if record.may_be_running() {
                    replicated_at = Some(self.precopy(record, migration).await?);
                }

                // A move between pools is never live.
                if migration.arrival.is_some() {
                    MigrationPhase::Stopping
                } else {
                    let report = self
                        .fetch_report(destination, &record.claim(self.host_id()))
                        .await;
                    keeps_ha = report.is_ok();
                    MigrationPhase::Carrying
                }
            }
            MigrationPhase::Carrying if !record.may_be_running() || !record.intent.wanted_running => {
                MigrationPhase::Stopping
            }
            MigrationPhase::Carrying => match self.migrate_live(record, migration).await? {
                MigrationOutcome::Transferred(proxies) => {
                    // The proxies outlive the handover, because they may still hold the end of the guest's
                    // state.
                    let handed_over = self.finish_migration(id, migration).await;
                    drop(proxies);
                    return handed_over;
                }
                MigrationOutcome::ReplicaStale => MigrationPhase::Copying,
                MigrationOutcome::Cancelled => return Ok(()),
                MigrationOutcome::Unsupported(obstacle) => {
                    phase_after_obstacle(record, migration, &obstacle).map_err(MigrationExit::Failed)?
                }
            },
            MigrationPhase::Stopping if record.may_be_running() || record.intent.wanted_running => {
                check_shutting_down(record)?;
                tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
                return Ok(());
            }
            MigrationPhase::Stopping => {
                // The guest has exited, so this checkpoint has every write. It must have arrived before the
                // handover is persisted.
                let client = self.destination_client(migration).await?;
                replicated_at = Some(self.send_checkpoint_through(&client, id).await?);
                MigrationPhase::HandingOver
            }
            MigrationPhase::HandingOver => return self.finish_migration(id, migration).await,
            MigrationPhase::Failed | MigrationPhase::Unknown => return Err(MigrationExit::Finished),
        };

        // The phase has taken time, so the next one is entered only if the migration is still the one that it
        // began with.
        let (offered_snapshots, offered_generation) = (user_snapshots(record), record.generation);
        let enter_next_phase = |record: &mut InstanceRecord| {
            let is_offer_outdated = record.generation != offered_generation
                || user_snapshots(record) != offered_snapshots
                || has_pending_snapshot(record);
            if next == MigrationPhase::Carrying && is_offer_outdated {
                // The destination would not learn of the change, because it need not affect any layer file.
                return;
            }

            let wanted_running = record.intent.wanted_running;
            let Some(current) = record
                .intent
                .migration
                .as_mut()
                .filter(|current| *current == migration)
            else {
                return;
            };

            (current.step, current.problem) = (next, None);
            (current.keeps_ha, current.replicated_at) = (keeps_ha, replicated_at);
            current.is_live = next == MigrationPhase::Carrying;
            record.runtime.sent_percent = None;
            if next == MigrationPhase::Stopping {
                // The user or the guest itself may have stopped the instance in the meantime.
                current.start = wanted_running;
                request_shutdown(record);
            }
        };
        self.update_record(id, enter_next_phase).await;
        Ok(())
    }

    async fn destination_client(&self, migration: &MigrationState) -> Result<Client, ReplicationError> {
        match migration.arrival {
            Some(arrival) => self.arrival_client(arrival).await,
            None => self.client(migration.destination),
        }
    }

    /// Sends the disks while the guest runs. Returns the time of the checkpoint on the destination.
    async fn precopy(
        &self,
        record: &InstanceRecord,
        migration: &MigrationState,
    ) -> Result<Timestamp, ReplicationError> {
        let (id, client) = (record.id, self.destination_client(migration).await?);
        if let Some(checkpoint) = record
            .mirror_to(migration.destination)
            .and(record.replicated_checkpoint())
        {
            // The destination has the data. Offering its own checkpoint again updates the manifest.
            return self.send_snapshot(&client, id, checkpoint.info.id).await;
        }
        let started_at = Instant::now();
        let taken_at = self.send_checkpoint_through(&client, id).await?;
        if started_at.elapsed() > PRECOPY_REPEAT_THRESHOLD {
            return self.send_checkpoint_through(&client, id).await;
        }
        Ok(taken_at)
    }

    async fn finish_migration(&self, id: Uuid, migration: &MigrationState) -> Result<(), MigrationExit> {
        let outcome = match migration.arrival {
            Some(arrival) => self.hand_over_to_pool(id, migration, arrival).await,
            None => self.hand_over(id, migration).await,
        };
        match outcome {
            HandoverOutcome::Done => Err(MigrationExit::Finished),
            HandoverOutcome::Refused(error) => Err(error.into()),
            HandoverOutcome::Unknown(error) => self.wait_and_retry(id, &error).await,
        }
    }

    /// Shows `error` as the reason the migration is waiting, then sleeps until the next attempt.
    async fn wait_and_retry(&self, id: Uuid, error: &ReplicationError) -> Result<(), MigrationExit> {
        let error = error.to_api();
        let set_problem = |record: &mut InstanceRecord| {
            if let Some(migration) = &mut record.intent.migration {
                migration.problem = Some(error);
            }
        };
        self.update_record(id, set_problem).await;
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Returns whether a migration outlasts a lost connection. A move to another pool may take days over a slow link,
/// so it does unless the guest was shut down for it.
fn can_wait_for_destination(migration: &MigrationState) -> bool {
    migration.arrival.is_some() && (migration.step == MigrationPhase::Copying || !migration.start)
}

/// Returns the next phase of a migration that cannot be live, or its error if it may not restart the guest.
fn phase_after_obstacle(
    record: &InstanceRecord,
    migration: &MigrationState,
    obstacle: &str,
) -> Result<MigrationPhase, ApiError> {
    if !migration.allow_restart {
        return Err(restart_required(&record.spec.name, obstacle));
    }
    tracing::info!(instance = %record.id, obstacle, "cannot migrate live; restarting the guest, as the request allows");
    Ok(MigrationPhase::Stopping)
}

/// Asks the guest to shut down, with a new deadline.
fn request_shutdown(record: &mut InstanceRecord) {
    // A forced stop that is under way stays one.
    if record.intent.wanted_running {
        record.intent.stop = StopInstance::graceful();
    }
    record.intent.wanted_running = false;
    record.clear_overdue_shutdown();
}

/// Checks that the guest has not missed its shutdown deadline.
fn check_shutting_down(record: &InstanceRecord) -> Result<(), ReplicationError> {
    if !record.is_shutdown_overdue() {
        return Ok(());
    }
    let message = format!(
        "cannot migrate {}: its guest did not shut down in time and is still on; shut it down from inside, or power it off, and migrate it again",
        record.spec.name
    );
    Err(ReplicationError::Refused(ApiError::new(
        api::ErrorCode::ShutdownTimedOut,
        message,
    )))
}

/// Checks that the agent can still control the guest.
fn check_reachable(record: &InstanceRecord) -> Result<(), ReplicationError> {
    if record.runtime.is_unreachable {
        let (state, action) = (record.status.state, "move");
        return Err(InstanceError::GuestUnreachable { state, action }.into());
    }
    Ok(())
}

fn has_pending_snapshot(record: &InstanceRecord) -> bool {
    let mut snapshots = record.snapshots.iter();
    snapshots.any(|snapshot| !snapshot.is_internal && snapshot.is_pending())
}

/// Returns the IDs of the snapshots that users can roll back to.
fn user_snapshots(record: &InstanceRecord) -> Vec<Uuid> {
    let snapshots = record
        .snapshots
        .iter()
        .filter(|snapshot| snapshot.is_user_snapshot());
    snapshots.map(|snapshot| snapshot.info.id).collect()
}

/// Clears the reason a migration was waiting. A failed migration keeps its error.
fn clear_wait_reason(record: &mut InstanceRecord) {
    if let Some(migration) = record
        .intent
        .migration
        .as_mut()
        .filter(|migration| migration.step != MigrationPhase::Failed)
    {
        migration.problem = None;
    }
}

/// Abandons a migration and restores the instance's power state. A `problem` is recorded as the migration's
/// failure.
fn abandon_migration(record: &mut InstanceRecord, problem: Option<ApiError>) {
    record.runtime.sent_percent = None;
    let Some(migration) = record.intent.migration.take() else {
        return;
    };
    let was_shut_down = matches!(
        migration.step,
        MigrationPhase::Stopping | MigrationPhase::HandingOver
    );

    // The guest runs again only if it was this migration that stopped it.
    if was_shut_down && migration.start && !record.intent.wanted_running {
        record.intent.power_on();
    }

    record.intent.migration = problem.map(|problem| MigrationState {
        step: MigrationPhase::Failed,
        problem: Some(problem),
        ..migration
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    fn migrating_record(phase: MigrationPhase) -> InstanceRecord {
        let mut record = record(512, 1_000);
        record.intent.migration = Some(MigrationState {
            step: phase,
            ..MigrationState::new(Uuid::from_u128(2), true)
        });
        record
    }

    #[test]
    fn stopped_source_keeps_allocation_until_handover() {
        let mut record = migrating_record(MigrationPhase::Stopping);
        assert_eq!(record.memory_allocated(), record.spec.memory_mib);
        record.intent.migration.as_mut().unwrap().is_committed = true;
        assert_eq!(record.memory_allocated(), api::Mib::ZERO);
    }

    #[test]
    fn obstacle_restarts_the_guest_only_on_request() {
        let record = migrating_record(MigrationPhase::Carrying);
        let stored = serde_json::json!({"to": Uuid::from_u128(2), "start": true, "step": "carrying"});
        let mut migration: MigrationState = serde_json::from_value(stored).unwrap();

        let error = phase_after_obstacle(&record, &migration, "it writes too fast").unwrap_err();
        assert_eq!(error.code, api::ErrorCode::RestartRequired);
        assert!(error.message.contains("it writes too fast"), "{error}");

        migration.allow_restart = true;
        let next = phase_after_obstacle(&record, &migration, "it writes too fast");
        assert_eq!(next.unwrap(), MigrationPhase::Stopping);
    }

    #[test]
    fn abandoned_offline_migration_restarts_instance() {
        for (phase, is_started) in [
            (MigrationPhase::Copying, false),
            (MigrationPhase::Stopping, true),
            (MigrationPhase::HandingOver, true),
            (MigrationPhase::Failed, false),
        ] {
            let mut record = migrating_record(phase);
            abandon_migration(&mut record, None);
            assert_eq!(record.intent.wanted_running, is_started, "{phase:?}");
            assert_eq!(record.intent.migration, None);
        }
        let mut record = migrating_record(MigrationPhase::Stopping);
        abandon_migration(
            &mut record,
            Some(ReplicationError::InvalidInterval { minutes: 0 }.to_api()),
        );
        assert_eq!(
            record.active_migration(),
            None,
            "the migration is no longer active"
        );
        let problem = record.intent.migration.and_then(|migration| migration.problem);
        assert!(problem.is_some());
    }

    #[test]
    fn resumed_migration_clears_wait_reason() {
        for (phase, keeps_problem) in [(MigrationPhase::Carrying, false), (MigrationPhase::Failed, true)] {
            let mut record = migrating_record(phase);
            record.intent.migration.as_mut().unwrap().problem =
                Some(ReplicationError::HaReleasePending.to_api());
            clear_wait_reason(&mut record);
            assert_eq!(
                record.intent.migration.unwrap().problem.is_some(),
                keeps_problem,
                "{phase:?}"
            );
        }
    }
}
