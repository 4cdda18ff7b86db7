//! Restore tests: a host restores an instance's newest backup, boots it without a network, and discards it.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Author, ChangedObject, Field, FieldVersions, MergedByField, Timestamp, merge_copies};
use crate::{ApiError, Schedule};

/// Maximum time limit for the boot of a restore test, in seconds.
pub const RESTORE_TEST_BOOT_TIMEOUT_S_MAX: u32 = 3_600;
/// Number of schedules that a host remembers, including disabled ones and those of deleted jobs.
const SCHEDULES_MAX: usize = 256;

/// When the instances of a backup job are tested.
///
/// Hosts exchange this apart from the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreTestSchedule {
    /// ID of the backup job.
    pub job: Uuid,
    /// Absent if the job's restore tests were disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// Time of the last change. Earlier start times are not caught up.
    pub changed_at: Timestamp,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for RestoreTestSchedule {
    type Settings = Option<Schedule>;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[Field::REST];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        self.schedule.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.schedule = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::RestoreTests, self.job.to_string())
    }

    fn whole_version(&self) -> i64 {
        self.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.changed_at = self.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        (self.changed_at, serde_json::to_string(&self.schedule).ok())
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

/// One host's copy of the pool's restore test schedules. Body of `PATCH /v1/restore-test-schedules`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreTestScheduleSet {
    /// At most one entry for each job, most recently changed first.
    pub schedules: Vec<RestoreTestSchedule>,
}

impl RestoreTestScheduleSet {
    /// Returns the entry of a job.
    pub fn get(&self, job: Uuid) -> Option<&RestoreTestSchedule> {
        self.schedules.iter().find(|entry| entry.job == job)
    }

    /// Sets or disables the schedule of a job. The change wins over the previous one, even if the clock is behind.
    pub fn set(&mut self, job: Uuid, schedule: Option<Schedule>, author: Author) {
        let previous = match self.get(job) {
            Some(previous) if previous.schedule == schedule => return,
            Some(previous) => previous.clone(),
            None => RestoreTestSchedule {
                job,
                schedule: None,
                changed_at: Timestamp::default(),
                field_versions: None,
            },
        };

        let mut entry = RestoreTestSchedule {
            schedule,
            changed_at: author.now.max(previous.changed_at.next()),
            ..previous.clone()
        };
        entry.record_edit(&previous, author);
        self.merge(Self {
            schedules: vec![entry],
        });
    }

    /// Merges another copy into this one.
    pub fn merge(&mut self, other: Self) {
        let copies = self.schedules.drain(..).chain(other.schedules);
        self.schedules = merge_copies(copies, |entry| entry.job, RestoreTestSchedule::merged);
        self.schedules
            .sort_by_key(|entry| (Reverse(entry.changed_at), entry.job));
        self.schedules.truncate(SCHEDULES_MAX);
    }
}

/// The restore tests of a backup job, as one host sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct JobRestoreTests {
    /// When the job's instances are tested.
    pub schedule: Schedule,
    /// The next start time. Absent while the job is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub next_run_at: Option<Timestamp>,
}

/// Body of `POST /v1/backups/restore-tests/{id}`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartRestoreTest {
    /// Time limit for the boot, in seconds: 1 to 3600. By default it is 10 minutes, or longer for an instance that
    /// is known to boot slowly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_timeout_s: Option<u32>,
}

/// What a restore test has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RestoreTestOutcome {
    /// The guest showed a login prompt, reported readiness or started its guest agent.
    Passed,
    /// The backup was restored and the guest ran until the time limit, but it is not known to signal readiness
    /// without a network.
    Inconclusive,
    /// The backup was restored, but the guest did not come up.
    BootFailed,
    /// The backup could not be restored.
    RestoreFailed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl RestoreTestOutcome {
    /// Returns whether the outcome is `boot_failed` or `restore_failed`.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::BootFailed | Self::RestoreFailed)
    }
}

/// The result of a restore test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreTest {
    /// When the test started.
    pub started_at: Timestamp,
    /// What the test has shown.
    pub outcome: RestoreTestOutcome,
    /// Point in time of the tested backup. Absent if the repository could not be listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub backup_taken_at: Option<Timestamp>,
    /// Time that it took to restore the backup, in milliseconds. Absent if that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restore_ms: Option<u32>,
    /// Time from power-on until the guest was ready, in milliseconds. Absent unless the test passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub boot_ms: Option<u32>,
    /// Why the test failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The end of the guest's console output, unless the test passed. `GET /v1/backups` omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub console_tail: Option<String>,
}

/// The state of an instance's restore tests on its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreTestStatus {
    /// The latest result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub last: Option<RestoreTest>,
    /// The latest test that passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub last_passed: Option<RestoreTest>,
    /// Whether a backup job tests the instance on a schedule.
    pub is_scheduled: bool,
    /// Whether a test is queued or running.
    pub is_running: bool,
    /// Whether the instance has missed two scheduled tests in a row.
    pub is_overdue: bool,
    /// Why the host has skipped the last attempt, such as a lack of memory. It tries again later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub postponed: Option<ApiError>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(mut set: RestoreTestScheduleSet, hours: Option<u32>, unix_ms: i64) -> RestoreTestScheduleSet {
        let now = Timestamp::from_unix_ms(unix_ms).unwrap();
        set.set(
            Uuid::nil(),
            hours.map(Schedule::every_hours),
            Author::person(Uuid::nil(), now),
        );
        set
    }

    fn merged(first: &RestoreTestScheduleSet, second: &RestoreTestScheduleSet) -> RestoreTestScheduleSet {
        let mut set = first.clone();
        set.merge(second.clone());
        set
    }

    #[test]
    fn disabling_wins_over_the_schedule_that_it_replaces_even_if_the_clock_is_behind() {
        let enabled = edited(RestoreTestScheduleSet::default(), Some(24), 1_000);
        let disabled = edited(enabled.clone(), None, 5);
        assert_eq!(disabled.get(Uuid::nil()).unwrap().schedule, None);
        assert_eq!(merged(&enabled, &disabled), disabled);
        assert_eq!(merged(&disabled, &enabled), disabled);
    }

    #[test]
    fn simultaneous_edits_converge() {
        let daily = edited(RestoreTestScheduleSet::default(), Some(24), 1_000);
        let weekly = edited(RestoreTestScheduleSet::default(), Some(168), 1_000);
        assert_eq!(merged(&daily, &weekly), merged(&weekly, &daily));
        assert_eq!(merged(&daily, &weekly).schedules.len(), 1);
    }

    #[test]
    fn saving_the_same_schedule_keeps_its_start_times() {
        let daily = edited(RestoreTestScheduleSet::default(), Some(24), 1_000);
        assert_eq!(edited(daily.clone(), Some(24), 9_000), daily);
    }
}
