//! Replication jobs on the owning host: configuration, scheduling, retries and replica verification.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Backoff, RequestContext};
use api::{
    Instance, REPLICATION_MINUTES_MAX, ReplicaLocation, ReplicationConfig, ReplicationRequest, RunState,
    TaskKind, Timestamp,
};
use uuid::Uuid;

use super::metadata_version::MetadataVersion;
use super::mirror::can_start_mirror;
use super::ownership_exchange::PEER_TIMEOUT;
use super::replica_host::choose_replica_host;
use super::{ReplicationError, ReplicationManager, check_transferable, release_internal_snapshots};
use crate::compute::error::InstanceError;
use crate::state::db::{InstanceRecord, PowerState, ReplicationJob};
use crate::sys::clock::now;

/// Bounds of the retry backoff after a failed replication.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// How often to verify that the replica host still has the replica.
const VERIFY_INTERVAL: Duration = Duration::from_secs(15);
/// Least time between a checkpoint of a synchronous replica and one for new metadata. A guest can write its UEFI
/// variables without pause.
const METADATA_CHECKPOINT_PAUSE: Duration = Duration::from_secs(20);
/// Consecutive failed probes that abort a transfer. Without probes, detecting a dead peer would take minutes
/// of retries.
const MISSED_PROBES_MAX: u32 = 3;
/// How long a replica host may be unreachable before another is chosen. By then it has also been replaced in
/// the cluster store.
const REASSIGN_AFTER: Duration = Duration::from_secs(600);

/// In-memory state of an instance's replication between attempts.
#[derive(Debug, Clone, Default)]
pub struct ReplicationStatus {
    /// When the replica was last verified.
    verified_at: Option<Instant>,
    sent_metadata: MetadataVersion,
    /// When the last replication ended.
    replicated_at: Option<Instant>,
    /// The current run of failed attempts.
    pub failure: Option<FailureStreak>,
    /// Since when a running instance's synchronous replica has neither been in sync nor received data.
    pub stalled_since: Option<Instant>,
    /// Why HA could not start the replica, as last reported by its host.
    pub ha_obstacle: Option<String>,
    pub ha_gap: Option<super::ha_gap::HaGap>,
}

/// Consecutive failed attempts.
#[derive(Debug, Clone)]
pub struct FailureStreak {
    /// When the first attempt failed.
    pub since: Instant,
    retry_at: Instant,
    backoff: Backoff,
}

impl ReplicationManager {
    pub(super) fn statuses(&self) -> MutexGuard<'_, BTreeMap<Uuid, ReplicationStatus>> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Enables replication or changes its settings, and replicates immediately. A replica on a previous host
    /// remains until the new one is complete.
    ///
    /// # Errors
    /// Fails if the interval is out of range, the instance does not exist or has no disk, or the host is not
    /// on the cluster network. Synchronous replication has [further requirements](Self::check_can_mirror).
    pub async fn enable_replication(
        &self,
        id: Uuid,
        request: impl Into<ReplicationRequest>,
    ) -> Result<Instance, ReplicationError> {
        let request = request.into();
        let settings = request.config();
        let minutes = settings.every_minutes;
        if minutes > REPLICATION_MINUTES_MAX || (settings.is_synchronous() && !settings.failover) {
            return Err(ReplicationError::InvalidInterval { minutes });
        }

        self.check_destination(settings.machine)?;
        if let Some(record) = self.instances.registry.get(id).await {
            self.check_reaches_ceph(&record, settings.machine).await?;
            self.check_can_host(&record, settings.machine).await?;
            let chosen = request.storages.as_deref().unwrap_or_default();
            self.check_chosen_storages(&record, settings.machine, chosen)
                .await?;
        }

        if settings.is_synchronous() {
            self.check_can_mirror(id, settings.machine).await?;
        }

        self.set_replication(id, settings, request.storages).await
    }

    /// Re-enables replication after a failover has consumed the replica. The new replica goes to the best of
    /// `candidates` that could run the instance, which rules out a small witness, or else to `settings.machine`.
    pub async fn resume_replication(
        &self,
        record: &InstanceRecord,
        candidates: &[Uuid],
        mut settings: ReplicationConfig,
    ) -> Result<Instance, ReplicationError> {
        let reports = Box::pin(self.survey_replica_hosts(record, settings, candidates)).await;
        settings.machine = choose_replica_host(&reports).unwrap_or(settings.machine);

        self.set_replication(record.id, settings, None).await
    }

    async fn set_replication(
        &self,
        id: Uuid,
        settings: ReplicationConfig,
        storages: Option<Vec<Option<String>>>,
    ) -> Result<Instance, ReplicationError> {
        let mut incomplete_on = None;
        let instance = self.instances.update_intent(id, |current, _| {
            check_transferable(current)?;
            if current.spec.disks.is_empty() {
                let name = current.spec.name.clone();
                return Err(InstanceError::NoDisk { name });
            }
            self.expect_task(TaskKind::Replication, id);
            let previous_job = current.intent.replication.as_ref();
            incomplete_on = previous_job
                .filter(|job| job.taken_at.is_none())
                .map(|job| job.settings.machine);

            let mut job = previous_job.map_or_else(
                || ReplicationJob::new(settings),
                |job| job.with_settings(settings),
            );
            if let Some(storages) = storages {
                job.storages = storages;
            }

            let mut record = current.clone();
            record.intent.replication = Some(job);
            Ok(Some(record))
        });

        let instance = instance.await?;
        self.statuses().remove(&id);
        // A transfer that never completed leaves files behind.
        self.release_replicas(incomplete_on.filter(|host| *host != settings.machine), id);
        self.wake.notify_one();
        Ok(instance)
    }

    /// Disables replication and releases the replica.
    pub async fn disable_replication(&self, id: Uuid) -> Result<Instance, ReplicationError> {
        let mut hosts = Vec::new();
        let instance = self.instances.update_intent(id, |current, _| {
            let mut record = current.clone();
            if let Some(job) = record.intent.replication.take() {
                hosts.push(job.settings.machine);
                hosts.extend(job.previous.map(|previous| previous.machine));
            }
            record.intent.declines_replication = true;
            // The user has chosen to run the instance here, overriding the cluster store.
            record.intent.ha_protected &= current.may_be_running();
            // A migration in progress needs the replica on its destination.
            hosts.retain(|host| {
                current
                    .active_migration()
                    .is_none_or(|migration| migration.destination != *host)
            });
            release_internal_snapshots(&mut record, |snapshot| self.is_pinned(snapshot));
            Ok((record != *current).then_some(record))
        });
        let instance = instance.await?;
        self.statuses().remove(&id);
        self.release_replicas(hosts, id);
        Ok(instance)
    }

    /// Notifies hosts that their replica may be obsolete. Each [confirms that](Self::release_replica) with
    /// the owner; garbage collection covers a missed notification.
    pub(super) fn release_replicas(&self, hosts: impl IntoIterator<Item = Uuid>, id: Uuid) {
        for client in hosts.into_iter().filter_map(|host| self.mesh.client(host)) {
            tokio::spawn(async move {
                if let Err(error) = client.remove_replica(&RequestContext::generate(), id).await {
                    tracing::info!(instance = %id, %error, "cannot release a replica");
                }
            });
        }
    }

    /// Replicates if due; otherwise periodically verifies that the replica still exists.
    pub(super) async fn maintain_replica(&self, record: &InstanceRecord, job: &ReplicationJob) {
        if record.status.state == RunState::Creating {
            // The disks do not exist yet.
            return;
        }
        if record.intent.mirror.is_some() && record.mirror_in_sync().is_none() {
            // A checkpoint would interrupt a mirror that is catching up, and must follow one that is ending.
            return;
        }

        let status = self.statuses().get(&record.id).cloned().unwrap_or_default();
        let result = match &status.failure {
            Some(failure) if Instant::now() < failure.retry_at => return,
            Some(_) => self.replicate(record, job).await,
            // The agent has restarted since the last attempt.
            None if job.is_unfinished || job.problem.is_some() => self.replicate(record, job).await,
            None if can_start_mirror(record) || is_due(record, job, job.taken_at, now()) => {
                self.replicate(record, job).await
            }
            None if self.is_metadata_due(record, job, &status) => self.replicate(record, job).await,
            None if status
                .verified_at
                .is_some_and(|at| at.elapsed() < VERIFY_INTERVAL) =>
            {
                return;
            }
            None => self.verify_replica(record, job.settings).await,
        };

        if let Err(error) = result {
            self.handle_replication_failure(record, job, &error).await;
        }
    }

    fn is_metadata_due(
        &self,
        record: &InstanceRecord,
        job: &ReplicationJob,
        status: &ReplicationStatus,
    ) -> bool {
        let is_pausing = job.settings.is_synchronous()
            && (status.replicated_at).is_some_and(|at| at.elapsed() < METADATA_CHECKPOINT_PAUSE);

        !is_pausing && MetadataVersion::from_record(&self.instances.files, record) != status.sent_metadata
    }

    async fn replicate(&self, record: &InstanceRecord, job: &ReplicationJob) -> Result<(), ReplicationError> {
        let (id, host) = (record.id, job.settings.machine);
        // Cleared first, so that a change during the transfer is sent afterwards.
        let start = |job: &mut ReplicationJob| {
            (job.is_due, job.is_unfinished, job.generation) = (false, true, record.generation);
            job.power = Some(PowerState::of(record));
        };
        self.update_job(id, host, start).await;

        let metadata = MetadataVersion::from_record(&self.instances.files, record);
        self.statuses().entry(id).or_default().sent_metadata = metadata;

        // If the agent exits from here on, `is_unfinished` makes the next one replicate again.
        let taken_at = self.sync_replica(record, host).await?;
        self.statuses().entry(id).or_default().replicated_at = Some(Instant::now());

        // The replica on a previous host is released only now that the new one is complete.
        let mut obsolete = None;
        let finish = |job: &mut ReplicationJob| {
            (job.taken_at, job.is_unfinished, job.problem) = (Some(taken_at), false, None);
            obsolete = job.previous.take().map(|previous| previous.machine);
        };
        self.update_job(id, host, finish).await;
        self.release_replicas(obsolete, id);

        // A mirror starts from the checkpoint that has just arrived.
        if can_start_mirror(record) {
            // A run of failures ends only when the mirror is in sync.
            self.request_mirror(id, host).await;
        } else {
            self.statuses().entry(id).or_default().failure = None;
        }
        Ok(())
    }

    /// Updates the replica on `host` and returns the time of its checkpoint. Aborts if the host stops
    /// responding.
    async fn sync_replica(&self, record: &InstanceRecord, host: Uuid) -> Result<Timestamp, ReplicationError> {
        let (id, own) = (record.id, record.claim(self.host_id()));
        // Avoid taking a checkpoint for a host that is down.
        self.fetch_report(host, &own).await?;
        let watch_peer = async {
            let mut missed = 0;
            loop {
                tokio::time::sleep(PEER_TIMEOUT).await;
                match self.fetch_report(host, &own).await {
                    Err(error) if missed + 1 >= MISSED_PROBES_MAX => return Err(error),
                    Err(_) => missed += 1,
                    Ok(_) => missed = 0,
                }
            }
        };

        let result = tokio::select! {
            result = Box::pin(self.send_checkpoint(id, host)) => result,
            failed = watch_peer => failed,
        };

        let record_result = |record: &mut InstanceRecord| {
            record.runtime.sent_percent = None;
            // The other host would have refused the offer if it had taken the instance over.
            record.runtime.is_ownership_confirmed |= result.is_ok();
        };
        self.instances.registry.record_observed(id, record_result).await;
        result
    }

    async fn verify_replica(
        &self,
        record: &InstanceRecord,
        settings: ReplicationConfig,
    ) -> Result<(), ReplicationError> {
        let host = settings.machine;
        let response = self.fetch_report(host, &record.claim(self.host_id())).await?;
        let replica = response.replica;
        if replica.is_none() {
            tracing::warn!(instance = %record.id, %host, "replica is missing; replicating again");
            self.update_job(record.id, host, |job| job.taken_at = None).await;
        }

        // The host then chooses another storage, or the failure is reported. A stopped instance would never be due.
        if replica.as_ref().is_some_and(|replica| replica.must_move) {
            tracing::warn!(instance = %record.id, %host, "the replica must leave its storage; replicating again");
            self.update_job(record.id, host, |job| job.is_due = true).await;
        }

        if response.moves_replicas && self.leave_drained_host(record, settings).await? {
            return Ok(());
        }

        let mut statuses = self.statuses();
        let status = statuses.entry(record.id).or_default();
        status.verified_at = Some(Instant::now());
        status.ha_obstacle = replica.and_then(|replica| replica.start_obstacle);
        Ok(())
    }

    /// Switches replication to a host that stays, and returns whether there is one. The replica on the drained host
    /// remains until the new one is complete.
    async fn leave_drained_host(
        &self,
        record: &InstanceRecord,
        settings: ReplicationConfig,
    ) -> Result<bool, ReplicationError> {
        let mut reports = self.survey_other_replica_hosts(record, settings).await;
        reports.retain(|_, report| !report.drawbacks.is_draining);
        let Some(machine) = choose_replica_host(&reports) else {
            return Ok(false);
        };

        tracing::info!(instance = %record.id, host = %machine, "moving the replica off a drained host");
        let switch = self.instances.update_intent(record.id, |current, _| {
            // What a user has asked for during the survey comes first.
            let job = current.intent.replication.as_ref();
            let job = job.filter(|job| job.settings == settings && check_transferable(current).is_ok());

            Ok(job.map(|job| {
                let mut record = current.clone();
                record.intent.replication =
                    Some(job.with_settings(ReplicationConfig { machine, ..settings }));
                record
            }))
        });
        switch.await?;

        self.statuses().remove(&record.id);
        Ok(true)
    }

    async fn handle_replication_failure(
        &self,
        record: &InstanceRecord,
        job: &ReplicationJob,
        error: &ReplicationError,
    ) {
        let (id, host) = (record.id, job.settings.machine);
        let current = self.instances.registry.get(id).await;
        if current
            .and_then(|record| record.intent.replication)
            .is_none_or(|job| job.settings.machine != host)
        {
            // The settings changed during the attempt.
            return;
        }

        tracing::warn!(instance = %id, %error, "replication failed");
        let failing_for = self.record_failure(id, error).await;

        // Only a host that is gone is replaced. One that responds and refuses needs the user's attention.
        if !self.is_configured_peer(host) || (error.is_unreachable() && failing_for >= REASSIGN_AFTER) {
            let reports = self.survey_other_replica_hosts(record, job.settings).await;
            if let Some(new_host) = choose_replica_host(&reports) {
                tracing::warn!(instance = %id, host = %new_host, "switching replication to another host");
                let reassign = |job: &mut ReplicationJob| {
                    *job = job.with_settings(ReplicationConfig {
                        machine: new_host,
                        ..job.settings
                    });
                };
                self.update_job(id, host, reassign).await;
                self.statuses().remove(&id);
                return;
            }
        }

        // Until the new host accepts a replica, the previous one is the only protection, so keep it current.
        if let Some(previous) = job.previous
            && is_due(record, job, Some(previous.taken_at), now())
            && let Ok(taken_at) = self.sync_replica(record, previous.machine).await
        {
            let refreshed = Some(ReplicaLocation { taken_at, ..previous });
            self.update_job(id, host, |job| job.previous = refreshed).await;
        }
    }

    /// Records a failure on the instance and schedules the next attempt. Returns how long replication has
    /// been failing.
    pub(super) async fn record_failure(&self, id: Uuid, error: &ReplicationError) -> Duration {
        let set_problem = |record: &mut InstanceRecord| {
            if let Some(job) = &mut record.intent.replication {
                job.problem = Some(error.to_api());
            }
        };
        self.instances.registry.record_observed(id, set_problem).await;

        let (mut statuses, now) = (self.statuses(), Instant::now());
        let failure = &mut statuses.entry(id).or_default().failure;
        let failure = failure.get_or_insert_with(|| FailureStreak {
            since: now,
            retry_at: now,
            backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
        });
        failure.retry_at = now + failure.backoff.after_failure(rand::random_range(0.5..1.0));
        now - failure.since
    }

    /// Makes a failed replication eligible for an immediate retry.
    pub(super) fn retry_now(&self, id: Uuid) {
        if let Some(failure) = self
            .statuses()
            .get_mut(&id)
            .and_then(|status| status.failure.as_mut())
        {
            failure.retry_at = Instant::now();
        }
    }

    /// Updates the replication job, unless its target is no longer `host`.
    async fn update_job(&self, id: Uuid, host: Uuid, update: impl FnOnce(&mut ReplicationJob)) {
        let apply = |record: &mut InstanceRecord| {
            if let Some(job) = record
                .intent
                .replication
                .as_mut()
                .filter(|job| job.settings.machine == host)
            {
                update(job);
            }
        };
        self.instances.registry.record_observed(id, apply).await;
    }
}

/// Returns whether a replica from `taken_at` must be refreshed: the interval has passed, the spec has
/// changed, the instance has started or stopped, or the disks were rolled back.
fn is_due(
    record: &InstanceRecord,
    job: &ReplicationJob,
    taken_at: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    let interval_ms = job.interval_ms();
    // A timestamp in the future means that the clock was set back.
    let has_expired = |taken_at: Timestamp| (now.unix_ms() - taken_at.unix_ms()).abs() >= interval_ms;

    // A recovery takes from the replica whether the instance should run.
    let has_changed = job.generation != record.generation || job.power != Some(PowerState::of(record));
    job.is_due || has_changed || taken_at.is_none_or(has_expired)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{launch, record};

    fn minute(minute: i64) -> Timestamp {
        Timestamp::from_unix_ms(minute * 60_000).unwrap()
    }

    fn hourly(host: u128) -> ReplicationConfig {
        ReplicationConfig {
            machine: Uuid::from_u128(host),
            every_minutes: 60,
            failover: false,
        }
    }

    #[test]
    fn replication_is_due_after_interval_or_spec_change() {
        let mut record = record(512, 1_000);
        let job = ReplicationJob {
            is_due: false,
            generation: record.generation,
            power: Some(PowerState::of(&record)),
            ..ReplicationJob::new(hourly(2))
        };
        let due = [159, 160, 30].map(|now| is_due(&record, &job, Some(minute(100)), minute(now)));
        assert_eq!(due, [false, true, true]);
        record.generation += 1;
        assert!(is_due(&record, &job, Some(minute(100)), minute(101)));
    }

    #[test]
    fn changing_replica_host_remembers_last_complete_replica() {
        let on_b = ReplicationJob {
            taken_at: Some(minute(5)),
            ..ReplicationJob::new(hourly(2))
        };
        let pending = on_b.with_settings(hourly(3)).with_settings(hourly(4));
        assert_eq!(pending.taken_at, None);
        assert_eq!(pending.complete_replica(), on_b.complete_replica());
        assert_eq!(pending.with_settings(hourly(2)), on_b);
    }

    #[test]
    fn replication_is_due_after_a_start_and_a_completed_stop() {
        let mut record = record(512, 1_000);
        let of_release_0_3 = serde_json::json!({"keep": hourly(2), "generation": 1});
        let mut job: ReplicationJob = serde_json::from_value(of_release_0_3).unwrap();
        let mut replicates = |record: &InstanceRecord| {
            let due = is_due(record, &job, Some(minute(100)), minute(101));
            job.power = Some(PowerState::of(record));
            due
        };
        assert!(replicates(&record), "the replica's power state is unknown");

        record.intent.power_on();
        assert!(replicates(&record));

        record.launch = Some(launch(1, false));
        record.intent.wanted_running = false;
        assert!(!replicates(&record), "the guest is still writing");

        record.launch = Some(launch(1, true));
        assert!(replicates(&record));
        assert!(!replicates(&record));
    }
}
