//! This host's copy of the pool's restore test schedules, and its exchange with the other hosts.

use api::client::Client;
use api::{
    Author, BACKUP_JOBS_MAX, BackupJob, BackupJobSet, JobRestoreTests, MergedByField as _, OverruledChange,
    RestoreTestSchedule, RestoreTestScheduleSet, Schedule, Timestamp,
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::cluster::pool_scope::PoolScope;
use crate::cluster::replicated::{Replicated, ReplicatedState};
use crate::job_rules::CLOCK_SKEW_MAX_MS;
use crate::state::db::InstanceRecord;
use crate::state::tombstones::Tombstones;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;
use crate::{BackupError, BackupManager};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredSchedules {
    #[serde(default)]
    scope: PoolScope,
    #[serde(flatten)]
    set: RestoreTestScheduleSet,
}

impl ReplicatedState for StoredSchedules {
    type Shared = RestoreTestScheduleSet;

    const FILE_NAME: &str = "backups-test-schedules.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::RestoreTestSchedules);

    fn shared(&self) -> Self::Shared {
        self.set.clone()
    }

    fn merge(&mut self, mut incoming: Self::Shared, _: &Tombstones) -> Result<(), FileError> {
        let is_valid = |schedule: &Schedule| schedule.validate().is_ok();
        (incoming.schedules).retain(|entry| entry.schedule.as_ref().is_none_or(is_valid));
        self.set.merge(incoming);
        Ok(())
    }

    fn settle(&mut self, _: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        self.set.schedules.retain(|entry| !tombstones.contains(entry.job));
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.set
            .schedules
            .iter()
            .flat_map(RestoreTestSchedule::overruled_changes)
            .collect()
    }

    fn dismiss_overruled(&mut self) {
        self.set
            .schedules
            .iter_mut()
            .for_each(RestoreTestSchedule::dismiss_overruled);
    }

    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        if self.scope.follow(pool, is_alone) {
            self.set = RestoreTestScheduleSet::default();
        }
    }
}

fn set_schedule(
    store: &Replicated<StoredSchedules>,
    jobs: &BackupJobSet,
    job: Uuid,
    schedule: Option<Schedule>,
    author: Author,
) -> Result<bool, FileError> {
    store.update(|stored| {
        drop_deleted(&mut stored.set, jobs);
        stored.set.set(job, schedule, author);
        Ok(())
    })
}

/// Drops the schedules of deleted jobs, which would otherwise push that of a long-lived job over the limit.
/// A small set is left alone, so that it equals the copies of older agents.
fn drop_deleted(set: &mut RestoreTestScheduleSet, jobs: &BackupJobSet) {
    if set.schedules.len() <= 4 * BACKUP_JOBS_MAX {
        return;
    }
    (set.schedules).retain(|entry| jobs.deleted.iter().all(|deleted| deleted.id != entry.job));
}

/// Returns the latest start time since the schedule was set. One that was set under a clock far in the future counts
/// as always set, because it would otherwise neither run nor be overdue until that date.
pub fn latest_start(entry: &RestoreTestSchedule, now: Timestamp) -> Option<Timestamp> {
    let is_from_future = entry.changed_at.unix_ms() - now.unix_ms() > CLOCK_SKEW_MAX_MS;
    let start = entry.schedule.as_ref()?.previous_at(now)?;
    (start > entry.changed_at || is_from_future).then_some(start)
}

impl BackupManager {
    /// Returns this host's copy of the schedules.
    pub fn restore_test_schedules(&self) -> RestoreTestScheduleSet {
        self.restore_tests.schedules.shared()
    }

    /// Sets the schedule of a job's restore tests, or disables them.
    ///
    /// # Errors
    /// Fails if the schedule is invalid, this host does not have the job, or the change cannot be persisted.
    pub fn set_restore_test_schedule(
        &self,
        job: Uuid,
        schedule: Option<Schedule>,
    ) -> Result<(), BackupError> {
        if let Some(Err(error)) = schedule.as_ref().map(Schedule::validate) {
            return Err(BackupError::InvalidField {
                field: error.field().trim_start_matches("schedule."),
                rule: error.to_string(),
            });
        }
        if self.jobs().jobs.iter().all(|known| known.id != job) {
            return Err(BackupError::NoSuchJob { id: job });
        }
        set_schedule(
            &self.restore_tests.schedules,
            &self.jobs(),
            job,
            schedule,
            Author::person(self.replication.host_id(), now()),
        )?;
        Ok(())
    }

    /// Merges the valid entries of another copy of the schedules.
    pub fn merge_restore_test_schedules(&self, mut other: RestoreTestScheduleSet) -> Result<(), BackupError> {
        let (jobs, store) = (self.jobs(), &self.restore_tests.schedules);
        drop_deleted(&mut other, &jobs);
        let has_changed = store.update(|stored| {
            drop_deleted(&mut stored.set, &jobs);
            stored.merge(other, store.tombstones())
        })?;
        if has_changed {
            self.restore_tests.wake.notify_one();
        }
        Ok(())
    }

    pub(crate) fn job_restore_tests(&self, job: &BackupJob) -> Option<JobRestoreTests> {
        let set = &self.restore_tests.schedules.state().set;
        let schedule = set.get(job.id)?.schedule.clone()?;
        Some(JobRestoreTests {
            next_run_at: schedule.next_after(now()).filter(|_| !job.spec.is_paused),
            schedule,
        })
    }

    /// Returns the schedules of the jobs that back up an instance on this host and are not paused.
    pub(super) fn test_schedules_of(&self, record: &InstanceRecord) -> Vec<RestoreTestSchedule> {
        let backups = self.schedules();
        let set = &self.restore_tests.schedules.state().set;
        let entries = backups.active_jobs(record).filter_map(|job| set.get(job.id));
        entries
            .filter(|entry| entry.schedule.is_some())
            .cloned()
            .collect()
    }

    /// Fetches the peers' schedules until `cancel` is triggered.
    pub(super) async fn run_test_schedule_gossip(&self, cancel: &CancellationToken) {
        let digest = || self.restore_tests.schedules.digest();
        let mut gossip = self.gossip().join("restore-tests", digest, cancel);
        let fetch = |client: Client, context| async move { client.restore_test_schedules(&context).await };

        while let Some(round) = gossip.next_round().await {
            for other in round.fetch(fetch).await {
                if let Err(error) = self.merge_restore_test_schedules(other) {
                    tracing::warn!(%error, "cannot store the restore test schedules of a peer");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    fn hour(hours: i64) -> Timestamp {
        Timestamp::from_unix_ms(hours * 3_600_000).unwrap()
    }

    fn daily_since(hours: i64) -> RestoreTestSchedule {
        RestoreTestSchedule {
            job: Uuid::nil(),
            schedule: Some(Schedule::every_hours(24)),
            changed_at: hour(hours),
            field_versions: None,
        }
    }

    #[test]
    fn start_times_before_the_schedule_was_set_do_not_count() {
        assert_eq!(latest_start(&daily_since(25), hour(47)), None);
        assert_eq!(latest_start(&daily_since(25), hour(48)), Some(hour(48)));
        assert_eq!(latest_start(&daily_since(25), hour(100)), Some(hour(96)));
    }

    #[test]
    fn schedule_from_a_clock_far_ahead_still_runs() {
        assert_eq!(latest_start(&daily_since(10_000), hour(50)), Some(hour(48)));
    }

    #[test]
    fn schedule_of_an_old_job_outlasts_those_of_many_deleted_ones() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, mut jobs) = (
            Replicated::<StoredSchedules>::open(dir.path(), &Arc::new(Tombstones::open(dir.path()))),
            BackupJobSet::default(),
        );
        // Fills all but one of the 256 places, as an older agent does.
        let mut full = vec![daily_since(1)];
        for job in (1..256).map(Uuid::from_u128) {
            full.push(RestoreTestSchedule {
                job,
                ..daily_since(2)
            });
            jobs.deleted.push(jobs.deletion(job, hour(3)));
        }
        registry
            .merge(RestoreTestScheduleSet { schedules: full })
            .unwrap();
        set_schedule(
            &registry,
            &jobs,
            Uuid::max(),
            daily_since(4).schedule,
            Author::person(Uuid::nil(), hour(4)),
        )
        .unwrap();
        assert_eq!(registry.shared().get(Uuid::nil()), Some(&daily_since(1)));
    }

    impl Sample for StoredSchedules {
        /// A disabled schedule stays until its job is deleted, and then has no effect.
        const MANY_DELETIONS: u32 = 0;

        fn entry(job: Uuid, version: u32, content: u32) -> Self::Shared {
            let (schedule, changed_at) = (Some(Schedule::every_hours(24 * (content + 1))), time_of(version));
            RestoreTestScheduleSet {
                schedules: vec![RestoreTestSchedule {
                    job,
                    schedule,
                    changed_at,
                    field_versions: None,
                }],
            }
        }

        fn deletions(jobs: &[Uuid], version: u32) -> Self::Shared {
            let disable = |&job| RestoreTestSchedule {
                job,
                schedule: None,
                changed_at: time_of(version),
                field_versions: None,
            };
            RestoreTestScheduleSet {
                schedules: jobs.iter().map(disable).collect(),
            }
        }

        fn has_entry(&self, job: Uuid) -> bool {
            self.set.get(job).is_some_and(|entry| entry.schedule.is_some())
        }
    }

    #[test]
    fn schedules_are_replicated() {
        check_replication::<StoredSchedules>();
    }
}
