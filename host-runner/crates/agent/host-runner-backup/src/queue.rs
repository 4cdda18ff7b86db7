//! Decides which backups are due: in the open runs of jobs, and on request.

use std::collections::BTreeSet;

use api::BackupJob;
use uuid::Uuid;

use super::job_rules::{self, Schedules};
use super::restic::RetentionOwner;
use super::run_history::RunKey;
use super::settings::InstanceBackupState;
use super::tasks::backup_task;
use super::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, STARTUP_GRACE_PERIOD, lock};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;

/// A backup to make now.
#[derive(Debug)]
pub struct DueBackup {
    pub record: InstanceRecord,
    pub owner: RetentionOwner,
    /// The run that records the result.
    pub run: Option<RunKey>,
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
        let mut damaged = self.catalog.damaged_elsewhere(host);
        let states = lock(&self.settings).instances.clone();
        damaged.retain(|(id, sequence)| states.get(id).is_some_and(|state| state.sequence == *sequence));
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
                            .filter(|id| {
                                !self.has_backup(*id) || damaged.iter().any(|(instance, _)| instance == id)
                            })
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

    /// Returns whether an instance has been backed up to the current target since it arrived on this host.
    pub(super) fn has_backup(&self, id: Uuid) -> bool {
        let settings = lock(&self.settings);
        let state = settings.instances.get(&id);
        state.and_then(InstanceBackupState::last_taken_at).is_some()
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
                self.update_settings_or_log(|settings| {
                    settings.instances.entry(id).or_default().last_error = Some(problem.clone());
                });
                if let Some(record) = self.instances.registry.get(id).await {
                    self.instances
                        .task_log
                        .fail(backup_task(&record), problem.clone());
                }
            }
        }
    }

    /// Returns the backups to make now, in order.
    pub(super) async fn due_backups(&self, setup: &BackupSetup) -> Vec<DueBackup> {
        let failed_at = lock(&self.backup_failed_at).clone();
        // After a power cut, backups are overdue before the cluster store has granted the leases again.
        let is_starting = self.started_at.elapsed() < STARTUP_GRACE_PERIOD;
        let is_ready = |record: &&InstanceRecord| {
            let awaits_lease = is_starting && self.leases.may_have_failed_over(record);
            let is_backing_off = failed_at
                .get(&record.id)
                .is_some_and(|at| at.elapsed() < RETRY_DELAY);
            record.is_resident()
                && record.active_migration().is_none()
                && !record.is_moving_disk()
                && !record.spec.disks.is_empty()
                && !is_backing_off
                && !awaits_lease
        };
        let list_ready = |records: &InstanceRecords| -> Vec<InstanceRecord> {
            records.values().filter(is_ready).cloned().collect()
        };
        let ready = self.instances.registry.read(list_ready).await;
        let mut due = self.due_in_runs(setup, &ready);
        let busy: BTreeSet<Uuid> = due.iter().map(|backup| backup.record.id).collect();
        let settings = lock(&self.settings);
        let requested = ready
            .into_iter()
            .filter(|record| !busy.contains(&record.id))
            .filter_map(|record| {
                let state = settings.instances.get(&record.id).filter(|state| state.is_due)?;
                let job = setup
                    .schedules
                    .active_jobs(&record)
                    .find(|job| setup.is_target_of(job))?;
                // The backup after a repair replaces a scheduled one; any other was requested by a user.
                let owner = if state.needs_full_read {
                    RetentionOwner::of(job)
                } else {
                    RetentionOwner::Manual
                };
                Some(DueBackup {
                    record,
                    owner,
                    run: None,
                })
            });
        due.extend(requested);
        due
    }

    fn due_in_runs(&self, setup: &BackupSetup, ready: &[InstanceRecord]) -> Vec<DueBackup> {
        let mut due = Vec::new();
        for (job, key) in setup.schedules.open_runs(now()) {
            if !setup.is_target_of(job) {
                continue;
            }
            let unfinished: BTreeSet<Uuid> = self
                .run_store
                .read(|history| history.unfinished(key).map(|result| result.instance).collect());
            let records = ready
                .iter()
                .filter(|record| unfinished.contains(&record.id) && job_rules::selects(job, record));
            due.extend(records.map(|record| DueBackup {
                record: record.clone(),
                owner: if key.is_manual {
                    RetentionOwner::Manual
                } else {
                    RetentionOwner::of(job)
                },
                run: Some(key),
            }));
        }
        due
    }
}
