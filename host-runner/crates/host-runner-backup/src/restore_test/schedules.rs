//! This host's copy of the pool's restore test schedules, and its exchange with the other hosts.
//!
//! A schedule has an effect only together with its job, so the schedules of a former pool need no cleanup.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use api::client::RequestContext;
use api::{
    BACKUP_JOBS_MAX, BackupJob, BackupJobSet, JobRestoreTests, RestoreTestSchedule, RestoreTestScheduleSet,
    Schedule, Timestamp,
};
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::job_rules::CLOCK_SKEW_MAX_MS;
use crate::state::db::InstanceRecord;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{OnCorruption, StateFile};
use crate::{BackupError, BackupManager, lock};

const FILE: &str = "backups-test-schedules.json";
const VERSION: u32 = 1;
const GOSSIP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
struct StoredSchedules {
    version: u32,
    #[serde(flatten)]
    set: RestoreTestScheduleSet,
}

#[derive(Debug)]
pub struct ScheduleRegistry {
    file: StateFile<StoredSchedules>,
    set: Mutex<RestoreTestScheduleSet>,
}

impl ScheduleRegistry {
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<StoredSchedules>::new(state_dir.join(FILE), VERSION, OnCorruption::SetAside);
        Self {
            set: Mutex::new(file.load_or_log().map(|stored| stored.set).unwrap_or_default()),
            file,
        }
    }

    /// Changes the schedules and persists them. If that fails, they are left unchanged.
    fn update(
        &self,
        jobs: &BackupJobSet,
        change: impl FnOnce(&mut RestoreTestScheduleSet),
    ) -> Result<(), FileError> {
        let mut current = lock(&self.set);
        let mut changed = StoredSchedules {
            version: VERSION,
            set: current.clone(),
        };
        drop_deleted(&mut changed.set, jobs);
        change(&mut changed.set);
        if changed.set != *current {
            self.file.save(&changed)?;
            *current = changed.set;
        }
        Ok(())
    }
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
        lock(&self.restore_tests.schedules.set).clone()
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
        Ok(self
            .restore_tests
            .schedules
            .update(&self.jobs(), |set| set.set(job, schedule, now()))?)
    }

    /// Merges the valid entries of another copy of the schedules.
    pub fn merge_restore_test_schedules(&self, mut other: RestoreTestScheduleSet) -> Result<(), BackupError> {
        let is_valid = |schedule: &Schedule| schedule.validate().is_ok();
        other
            .schedules
            .retain(|entry| entry.schedule.as_ref().is_none_or(is_valid));
        let jobs = self.jobs();
        drop_deleted(&mut other, &jobs);
        self.restore_tests
            .schedules
            .update(&jobs, |set| set.merge(other))?;
        self.restore_tests.wake.notify_one();
        Ok(())
    }

    pub(crate) fn job_restore_tests(&self, job: &BackupJob) -> Option<JobRestoreTests> {
        let set = lock(&self.restore_tests.schedules.set);
        let schedule = set.get(job.id)?.schedule.clone()?;
        Some(JobRestoreTests {
            next_run_at: schedule.next_after(now()).filter(|_| !job.spec.is_paused),
            schedule,
        })
    }

    /// Returns the schedules of the jobs that back up an instance on this host and are not paused.
    pub(super) fn test_schedules_of(&self, record: &InstanceRecord) -> Vec<RestoreTestSchedule> {
        let backups = self.schedules();
        let set = lock(&self.restore_tests.schedules.set);
        let entries = backups.active_jobs(record).filter_map(|job| set.get(job.id));
        entries
            .filter(|entry| entry.schedule.is_some())
            .cloned()
            .collect()
    }

    /// Fetches the schedules of one random peer after another until `cancel` is triggered.
    pub(super) async fn run_test_schedule_gossip(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(GOSSIP_INTERVAL, cancel);
        while schedule.next_pass().await {
            let peer = self.peers().choose(&mut rand::rng()).copied();
            let Some(client) = peer.and_then(|peer| self.replication.client(peer).ok()) else {
                continue;
            };
            // The peer may be down, or predate restore tests.
            if let Ok(other) = client.restore_test_schedules(&RequestContext::generate()).await
                && let Err(error) = self.merge_restore_test_schedules(other)
            {
                tracing::warn!(%error, "cannot store the restore test schedules of a peer");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(hours: i64) -> Timestamp {
        Timestamp::from_unix_ms(hours * 3_600_000).unwrap()
    }

    fn daily_since(hours: i64) -> RestoreTestSchedule {
        RestoreTestSchedule {
            job: Uuid::nil(),
            schedule: Some(Schedule::every_hours(24)),
            changed_at: hour(hours),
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
        let (registry, mut jobs) = (ScheduleRegistry::open(dir.path()), BackupJobSet::default());
        // Fills all but one of the 256 places, as an older agent does.
        let mut full = vec![daily_since(1)];
        for job in (1..256).map(Uuid::from_u128) {
            full.push(RestoreTestSchedule {
                job,
                ..daily_since(2)
            });
            jobs.deleted.push(jobs.deletion(job, hour(3)));
        }
        lock(&registry.set).schedules = full;
        let add = |set: &mut RestoreTestScheduleSet| set.set(Uuid::max(), daily_since(4).schedule, hour(4));
        registry.update(&jobs, add).unwrap();
        assert_eq!(lock(&registry.set).get(Uuid::nil()), Some(&daily_since(1)));
    }
}
