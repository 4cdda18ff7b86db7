//! Decides which backups are due: in the open runs of jobs, and on request.

use std::collections::BTreeSet;

use api::{BackupDestination, BackupJob};
use uuid::Uuid;

use super::job_rules::{self, Schedules};
use super::restic::RetentionOwner;
use super::run_history::RunKey;
use super::settings::{InstanceBackupState, OwnRepository};
use super::tasks::backup_task;
use super::{BackupError, BackupManager, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;

/// A backup to make now.
#[derive(Debug, Clone)]
pub struct DueBackup {
    pub record: InstanceRecord,
    pub target: BackupDestination,
    pub owner: RetentionOwner,
    /// The run that records the result.
    pub run: Option<RunKey>,
    /// Whether a user is waiting for it.
    pub is_requested: bool,
}

impl DueBackup {
    pub fn is_same(&self, other: &Self) -> bool {
        (self.record.id, &self.target, self.run) == (other.record.id, &other.target, other.run)
    }
}

/// Returns the instances of this host that a job selects.
fn members<'a>(records: &'a InstanceRecords, job: &'a BackupJob) -> impl Iterator<Item = &'a InstanceRecord> {
    records
        .values()
        .filter(move |record| record.is_resident() && job_rules::selects(job, record))
}

impl BackupManager {
    pub(super) fn schedules(&self) -> Schedules {
        Schedules {
            jobs: self.local_jobs(),
        }
    }

    /// Opens the manual runs that this host has just learned of. Instances that arrive later do not join them.
    pub(super) async fn enqueue_manual_runs(&self) {
        let schedules = self.schedules();
        let enqueue = |records: &InstanceRecords| {
            for (job, key) in schedules.open_runs(now()) {
                if key.is_manual && self.run_store.read(|history| history.get(key).is_none()) {
                    self.run_store
                        .update(|history| history.enqueue(key, members(records, job)));
                }
            }
        };
        self.instances.registry.read(enqueue).await;
    }

    /// Queues the instances of the open scheduled runs, including new and migrated ones, withdraws those
    /// that have left, and fails those whose run has ended.
    pub(super) async fn update_runs(&self) {
        self.enqueue_manual_runs().await;
        let host = self.replication.host_id();
        // A repair backs up only the instances on the repository's own host.
        let damaged = self.catalog.damaged_elsewhere(host);
        let settings = lock(&self.settings).clone();
        let has_intact_backup = |job: &BackupJob, id: Uuid| {
            let state = settings.instance_at(&job.spec.target, id);
            state.is_some_and(|state| {
                state.last_taken_at().is_some() && !damaged.contains(&(id, state.sequence))
            })
        };
        let update = |records: &InstanceRecords| {
            self.run_store.update(|history| {
                // Read under the history's lock, so that a manual run that was just queued counts as open.
                let schedules = self.schedules();
                let open_runs = schedules.open_runs(now());
                for &(job, key) in &open_runs {
                    if !key.is_manual && members(records, job).next().is_some() {
                        history.enqueue(key, members(records, job));
                        // A new target is empty, and must not stay so until the next start time.
                        let unsaved: BTreeSet<Uuid> = members(records, job)
                            .map(|record| record.id)
                            .filter(|id| !has_intact_backup(job, *id))
                            .collect();
                        history.requeue(key, &unsaved);
                    }
                }
                // While the settings are unreadable, they may hold a job that has yet to be converted.
                let is_suspended = self.ensure_settings_are_readable().is_err();
                let is_known_job = |id: Uuid| is_suspended || schedules.jobs.iter().any(|job| job.id == id);
                let is_wanted = |key: RunKey, id: Uuid| {
                    let record = records.get(&id).filter(|record| record.is_resident());
                    record.is_some_and(|record| {
                        let mut jobs = schedules.jobs.iter();
                        jobs.any(|job| job.id == key.job && job_rules::selects(job, record))
                    })
                };
                history.prune(is_known_job, is_wanted);
                let has_ended = |key: RunKey| open_runs.iter().all(|&(_, open)| open != key);
                history.fail_queued(has_ended, &BackupError::RunEnded.to_api(), now());
            });
        };
        self.instances.registry.read(update).await;
    }

    /// Returns whether an instance has been backed up to a current target since it arrived on this host.
    pub(super) fn has_backup(&self, id: Uuid) -> bool {
        let settings = lock(&self.settings);
        let mut states = settings.states_of(id);
        states.any(|state| state.last_taken_at().is_some())
    }

    /// Fails the queued backups of jobs whose target this host cannot use. They run as soon as it can.
    pub(super) async fn fail_runs_without_target(&self, schedules: &Schedules) {
        for (job, key) in schedules.open_runs(now()) {
            let Some(problem) = self.target_problem(job) else {
                continue;
            };
            let queued: Vec<Uuid> = self.run_store.read(|history| {
                let queued = history
                    .unfinished(key)
                    .filter(|result| result.finished_at.is_none());
                queued.map(|result| result.instance).collect()
            });
            for id in queued {
                self.run_store
                    .update(|history| history.finish(key, id, Err(problem.clone()), now()));
                if let Some(record) = self.instances.registry.get(id).await {
                    self.instances
                        .task_log
                        .fail(backup_task(&record), problem.clone());
                }
            }
        }
    }

    /// Returns the backups to make now, in order.
    pub(super) async fn due_backups(&self) -> Vec<DueBackup> {
        // After a power cut, backups are overdue before the cluster store has granted the leases again.
        let is_starting = self.started_at.elapsed() < STARTUP_GRACE_PERIOD;
        let is_ready = |record: &&InstanceRecord| {
            let awaits_lease = is_starting && self.leases.may_have_failed_over(record);
            record.is_resident()
                && record.active_migration().is_none()
                && !record.has_reserved_disks()
                && !record.spec.disks.is_empty()
                && !awaits_lease
        };
        let list_ready = |records: &InstanceRecords| -> Vec<InstanceRecord> {
            records.values().filter(is_ready).cloned().collect()
        };
        let ready = self.instances.registry.read(list_ready).await;

        let schedules = self.schedules();
        let repositories = lock(&self.settings).repositories.clone();
        let due = repositories
            .iter()
            .flat_map(|repository| self.due_in(repository, &schedules, &ready));
        due.collect()
    }

    fn due_in(
        &self,
        repository: &OwnRepository,
        schedules: &Schedules,
        ready: &[InstanceRecord],
    ) -> Vec<DueBackup> {
        let target = &repository.config.destination;
        let failed_at = self.activity_at(target, |activity| activity.backup_failed_at.clone());
        let ready: Vec<&InstanceRecord> = ready
            .iter()
            .filter(|record| {
                failed_at
                    .get(&record.id)
                    .is_none_or(|at| at.elapsed() >= RETRY_DELAY)
            })
            .collect();

        let state_of = |record: &InstanceRecord| repository.state.instances.get(&record.id);
        let backup = |record: &InstanceRecord, owner, run| DueBackup {
            record: record.clone(),
            target: target.clone(),
            owner,
            run,
            is_requested: state_of(record).is_some_and(|state| state.is_due),
        };

        let mut due: Vec<DueBackup> = Vec::new();
        for (job, key) in schedules.open_runs(now()) {
            if job.spec.target != *target {
                continue;
            }

            let unfinished: BTreeSet<Uuid> = self
                .run_store
                .read(|history| history.unfinished(key).map(|result| result.instance).collect());
            let owner = if key.is_manual {
                RetentionOwner::Manual
            } else {
                RetentionOwner::of(job)
            };
            for &record in &ready {
                if unfinished.contains(&record.id) && job_rules::selects(job, record) {
                    due.push(backup(record, owner, Some(key)));
                }
            }
        }

        // A run's backup serves a request or a repair too.
        let in_runs: BTreeSet<Uuid> = due.iter().map(|backup| backup.record.id).collect();
        for record in ready.into_iter().filter(|record| !in_runs.contains(&record.id)) {
            let owner = match state_of(record) {
                Some(InstanceBackupState { is_due: true, .. }) => Some(RetentionOwner::Manual),
                // The backup after a repair replaces a scheduled one.
                Some(InstanceBackupState {
                    needs_full_read: true,
                    ..
                }) => {
                    let mut jobs = schedules.active_jobs(record);
                    jobs.find(|job| job.spec.target == *target)
                        .map(RetentionOwner::of)
                }
                _ => None,
            };
            due.extend(owner.map(|owner| backup(record, owner, None)));
        }
        due
    }
}
