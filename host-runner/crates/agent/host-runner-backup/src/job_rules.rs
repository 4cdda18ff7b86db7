//! Pure rules of backup jobs: validation, edits, which target a host uses, and which runs are open.

use api::{
    Author, BACKUP_JOB_NAME_CHARS_MAX, BACKUP_JOBS_MAX, BackupJob, BackupJobSet, BackupJobSpec,
    MergedByField as _, SetBackupJob, Timestamp,
};
use uuid::Uuid;

use super::run_history::RunKey;
use super::settings::TargetConfig;
use super::{BackupError, recovery_key, validation};
use crate::state::db::InstanceRecord;

/// How long hosts join a manual run and retry its failed backups. The clock that dated the request may be behind.
const MANUAL_RUN_LIFETIME_MS: i64 = 24 * 3_600_000;
/// How far the clock of the host that saved a job may be ahead of this one.
pub const CLOCK_SKEW_MAX_MS: i64 = 3_600_000;

/// The jobs that apply to this host.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedules {
    pub jobs: Vec<BackupJob>,
}

impl Schedules {
    /// Returns the jobs that select an instance and are not paused.
    pub fn active_jobs<'a>(&'a self, record: &'a InstanceRecord) -> impl Iterator<Item = &'a BackupJob> {
        self.jobs
            .iter()
            .filter(move |job| !job.spec.is_paused && selects(job, record))
    }

    /// Returns whether any job backs up an instance.
    pub fn covers(&self, record: &InstanceRecord) -> bool {
        self.active_jobs(record).next().is_some()
    }

    /// Returns the runs whose instances are being backed up or retried.
    pub fn open_runs(&self, now: Timestamp) -> Vec<(&BackupJob, RunKey)> {
        let runs = self.jobs.iter().flat_map(|job| {
            let keys = [manual_run(job, now), scheduled_run(job, now)];
            keys.into_iter().flatten().map(move |key| (job, key))
        });
        runs.collect()
    }
}

/// Validates a job, whether it comes from a client or from another host.
pub fn validate(spec: &BackupJobSpec, public_key: &str) -> Result<(), BackupError> {
    let name = &spec.name;
    if name.trim().is_empty()
        || name.chars().count() > BACKUP_JOB_NAME_CHARS_MAX
        || name.chars().any(char::is_control)
    {
        return Err(BackupError::InvalidField {
            field: "name",
            rule: format!("must be 1 to {BACKUP_JOB_NAME_CHARS_MAX} characters on one line"),
        });
    }
    spec.schedule
        .validate()
        .map_err(|error| BackupError::InvalidField {
            field: error.field(),
            rule: error.to_string(),
        })?;
    validation::validate_retention(spec.retention)?;
    validation::validate_selection("selection", spec.selection.as_ref())?;
    validation::validate_destination(&spec.target)?;
    if spec.host.is_some() && spec.host == spec.target.machine {
        return Err(BackupError::InvalidField {
            field: "machine",
            rule: "must be another host than the one whose instances the job backs up".to_owned(),
        });
    }
    recovery_key::parse_public(public_key).map(drop)
}

/// Checks the host of a job that is saved on `this_host`.
///
/// A job keeps its host, so a 0.4.0 agent, which gets no job of a single host, never runs an outdated version of one.
/// And only that host creates the job, so it never has two.
pub fn check_host(
    current: &BackupJobSet,
    id: Uuid,
    spec: &BackupJobSpec,
    this_host: Uuid,
) -> Result<(), BackupError> {
    let stored = current.jobs.iter().find(|job| job.id == id);
    let rule = match (stored, spec.host) {
        (Some(stored), host) if stored.spec.host != host => "cannot be changed; create another job",
        (None, Some(host)) if host != this_host => "must be the host that receives the request",
        (None, Some(host)) if current.job_of_host(host).is_some() => {
            "must be a host that has no job of its own yet; change that job instead"
        }
        _ => return Ok(()),
    };

    Err(BackupError::InvalidField {
        field: "host",
        rule: rule.to_owned(),
    })
}

/// Returns the jobs that a request creates or changes. A host has one repository, so the pool's jobs that shared a
/// target move to the new one together. The job of a single host neither moves them nor moves with them.
pub fn edit(
    current: &BackupJobSet,
    id: Uuid,
    request: SetBackupJob,
    author: Author,
) -> Result<Vec<BackupJob>, BackupError> {
    if current.deleted.iter().any(|deleted| deleted.id == id) {
        return Err(BackupError::NoSuchJob { id });
    }
    let mut job = BackupJob {
        id,
        spec: request.spec,
        recovery_key: request.recovery_key,
        changed_at: author.now,
        scheduled_since: author.now,
        requested_at: None,
        field_versions: None,
    };
    let Some(old) = current.jobs.iter().find(|old| old.id == id) else {
        // A host can always have its job, so that the limit loses no settings of an earlier release.
        let pool_jobs = current.jobs.iter().filter(|other| other.spec.host.is_none());
        if job.spec.host.is_none() && pool_jobs.count() >= BACKUP_JOBS_MAX {
            return Err(BackupError::TooManyJobs);
        }
        return Ok(vec![job]);
    };
    job.changed_at = old.changed_at;
    if old.spec.schedule == job.spec.schedule && !old.spec.is_paused {
        job.scheduled_since = old.scheduled_since;
    }
    let mut changed = Vec::new();
    if old.spec.target != job.spec.target && job.spec.host.is_none() {
        for other in current
            .jobs
            .iter()
            .filter(|other| other.id != id && other.spec.target == old.spec.target)
            .filter(|other| other.spec.host.is_none())
        {
            let mut moved = other.clone();
            moved.spec.target.clone_from(&job.spec.target);
            changed.push(moved);
        }
    }
    changed.push(job);
    for job in &mut changed {
        job.mark_changed(author.now);
        if let Some(previous) = current.jobs.iter().find(|previous| previous.id == job.id) {
            job.record_edit(previous, author);
        }
    }
    Ok(changed)
}

/// Returns whether a job selects an instance on a host that it applies to.
pub fn selects(job: &BackupJob, record: &InstanceRecord) -> bool {
    job.spec.selects(record.id, &record.spec)
}

/// Returns whether a job applies to a host. Backups that a host stored for itself would not survive its failure.
pub fn applies_to(job: &BackupJob, host: Uuid) -> bool {
    job.spec.covers_host(host) && job.spec.target.machine != Some(host)
}

/// Chooses the target of a host from the jobs that apply to it. Its own job decides. Without one, the host keeps
/// its target and its recovery key while any job names them, so that a new job cannot redirect the backups of the others.
pub fn choose_target(
    jobs: &[BackupJob],
    current: Option<&TargetConfig>,
    has_instances: impl Fn(&BackupJob) -> bool,
) -> Option<TargetConfig> {
    let own = jobs.iter().find(|job| job.spec.host.is_some());
    let unchanged = || {
        jobs.iter()
            .find(|job| current == Some(&TargetConfig::from_job(job)))
    };
    let rekeyed = || {
        jobs.iter()
            .find(|job| current.is_some_and(|current| current.destination == job.spec.target))
    };
    let first_needed = || jobs.iter().find(|job| has_instances(job));
    own.or_else(unchanged)
        .or_else(rekeyed)
        .or_else(first_needed)
        .map(TargetConfig::from_job)
}

/// Returns whether a job was scheduled at a start time. A job that was saved under a clock far in the future counts
/// as always scheduled, because it would otherwise neither run nor be overdue until that date.
fn was_scheduled(job: &BackupJob, start: Timestamp, now: Timestamp) -> bool {
    let is_from_future = job.scheduled_since.unix_ms() - now.unix_ms() > CLOCK_SKEW_MAX_MS;
    !job.spec.is_paused && (start > job.scheduled_since || is_from_future)
}

/// Discards a time that was read from a clock far ahead, which says nothing about the age of what it dates.
pub fn unless_in_future(time: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    time.filter(|time| time.unix_ms() - now.unix_ms() <= CLOCK_SKEW_MAX_MS)
}

/// Returns the scheduled run that is open. Only the latest start time counts, so missed runs are caught up once.
pub fn scheduled_run(job: &BackupJob, now: Timestamp) -> Option<RunKey> {
    let scheduled_at = job.spec.schedule.previous_at(now)?;
    was_scheduled(job, scheduled_at, now).then_some(RunKey {
        job: job.id,
        scheduled_at,
        is_manual: false,
    })
}

/// Returns the manual run that is open.
pub fn manual_run(job: &BackupJob, now: Timestamp) -> Option<RunKey> {
    let scheduled_at = job.requested_at?;
    (now.unix_ms() - scheduled_at.unix_ms() < MANUAL_RUN_LIFETIME_MS).then_some(RunKey {
        job: job.id,
        scheduled_at,
        is_manual: true,
    })
}

/// Returns the start time before the latest one. An instance whose last backup is older has missed two runs.
pub fn overdue_before(job: &BackupJob, now: Timestamp) -> Option<Timestamp> {
    let latest = scheduled_run(job, now)?.scheduled_at;
    let just_before = Timestamp::from_unix_ms(latest.unix_ms() - 1)?;
    let previous = job.spec.schedule.previous_at(just_before)?;
    was_scheduled(job, previous, now).then_some(previous)
}

#[cfg(test)]
pub(super) mod tests {
    use api::{BackupDestination, BackupRetention, DeletedBackupJob, Schedule};

    use super::*;
    use crate::state::testing::record;

    fn hour(hours: i64) -> Timestamp {
        Timestamp::from_unix_ms(hours * 3_600_000).unwrap()
    }

    /// A job that was created at hour 1 and runs at hours 24, 48 and so on.
    pub fn job(id: u128, folder: &str) -> BackupJob {
        let spec = BackupJobSpec {
            name: "Nightly".to_owned(),
            schedule: Schedule::every_hours(24),
            host: None,
            selection: None,
            retention: BackupRetention {
                daily: 7,
                weekly: 0,
                monthly: 0,
            },
            target: BackupDestination {
                folder: folder.to_owned(),
                machine: None,
            },
            is_paused: false,
        };
        BackupJob {
            id: Uuid::from_u128(id),
            spec,
            recovery_key: "key".to_owned(),
            changed_at: hour(1),
            scheduled_since: hour(1),
            requested_at: None,
            field_versions: None,
        }
    }

    /// Like [`job`], but only for the host with the same number.
    pub fn host_job(id: u128, folder: &str) -> BackupJob {
        let mut job = job(id, folder);
        job.spec.host = Some(job.id);
        job
    }

    fn edit_first(jobs: Vec<BackupJob>, now: Timestamp, change: fn(&mut BackupJobSpec)) -> Vec<BackupJob> {
        let BackupJob {
            id,
            mut spec,
            recovery_key,
            ..
        } = jobs[0].clone();
        change(&mut spec);
        let current = BackupJobSet {
            jobs,
            ..BackupJobSet::default()
        };
        edit(
            &current,
            id,
            SetBackupJob { spec, recovery_key },
            Author::person(Uuid::nil(), now),
        )
        .unwrap()
    }

    #[test]
    fn missed_runs_collapse_into_the_latest() {
        let job = job(1, "/a");
        let open = |hours| scheduled_run(&job, hour(hours)).map(|run| run.scheduled_at);
        assert_eq!([23, 24, 100].map(open), [None, Some(hour(24)), Some(hour(96))]);
        let overdue = |hours| overdue_before(&job, hour(hours));
        assert_eq!([47, 100].map(overdue), [None, Some(hour(72))]);
    }

    #[test]
    fn job_that_was_saved_under_a_clock_far_ahead_still_runs() {
        let mut job = job(1, "/a");
        job.scheduled_since = hour(10_000);
        assert_eq!(
            scheduled_run(&job, hour(50)).map(|run| run.scheduled_at),
            Some(hour(48))
        );
        assert_eq!(overdue_before(&job, hour(50)), Some(hour(24)));
        job.scheduled_since = hour(51);
        assert_eq!(scheduled_run(&job, hour(50)), None);
    }

    #[test]
    fn renaming_keeps_the_open_run_and_resuming_waits_for_the_next() {
        let renamed = edit_first(vec![job(1, "/a")], hour(30), |spec| {
            spec.name = "Other".to_owned();
        });
        assert!(scheduled_run(&renamed[0], hour(30)).is_some());
        let paused = edit_first(renamed, hour(31), |spec| spec.is_paused = true);
        assert_eq!(scheduled_run(&paused[0], hour(49)), None);
        let resumed = edit_first(paused, hour(50), |spec| spec.is_paused = false);
        assert_eq!(
            [71, 72].map(|hours| scheduled_run(&resumed[0], hour(hours)).is_some()),
            [false, true]
        );
    }

    #[test]
    fn jobs_that_share_a_target_move_together_even_if_the_clock_is_behind() {
        let jobs = vec![job(1, "/a"), job(2, "/a"), job(3, "/other")];
        let changed = edit_first(jobs, hour(0), |spec| spec.target.folder = "/b".to_owned());
        assert_eq!(
            changed.iter().map(|job| job.id.as_u128()).collect::<Vec<_>>(),
            [2, 1]
        );
        assert!(
            changed
                .iter()
                .all(|job| job.spec.target.folder == "/b" && job.changed_at > hour(1))
        );
    }

    #[test]
    fn job_of_a_single_host_changes_its_target_alone() {
        let moved = |jobs: [BackupJob; 3]| -> Vec<u128> {
            let changed = edit_first(jobs.into(), hour(2), |spec| spec.target.folder = "/b".to_owned());
            changed.iter().map(|job| job.id.as_u128()).collect()
        };

        assert_eq!(moved([host_job(1, "/a"), host_job(2, "/a"), job(3, "/a")]), [1]);
        assert_eq!(moved([job(1, "/a"), host_job(2, "/a"), job(3, "/a")]), [3, 1]);
    }

    #[test]
    fn job_of_a_single_host_applies_only_there_and_decides_its_target() {
        let jobs = [job(1, "/a"), host_job(2, "/b")];
        let [shared, own] = jobs.each_ref().map(TargetConfig::from_job);

        assert_eq!(
            [2, 3].map(|host| applies_to(&jobs[1], Uuid::from_u128(host))),
            [true, false]
        );
        assert_eq!(choose_target(&jobs, Some(&shared), |_| false), Some(own));
    }

    #[test]
    fn only_a_host_creates_its_one_job_and_no_edit_changes_the_host() {
        let current = BackupJobSet::from(vec![job(1, "/a"), host_job(2, "/a")]);
        let is_accepted = |id, host: Option<u128>, this_host| {
            let spec = BackupJobSpec {
                host: host.map(Uuid::from_u128),
                ..job(id, "/a").spec
            };
            check_host(&current, Uuid::from_u128(id), &spec, Uuid::from_u128(this_host)).is_ok()
        };

        assert!(is_accepted(9, Some(3), 3) && is_accepted(2, Some(2), 3));
        assert!(!is_accepted(9, Some(3), 2), "created elsewhere");
        assert!(!is_accepted(9, Some(2), 2), "a second job");
        assert!(!is_accepted(1, Some(3), 3) && !is_accepted(2, None, 2), "changed");
    }

    #[test]
    fn instances_are_selected_by_id_or_group() {
        let [mut web, shop, other] = [1, 2, 3].map(|_| record(512, 16));
        web.spec.placement.group = Some("web".to_owned());
        let mut job = job(1, "/a");
        let selected = |job: &BackupJob| [&web, &shop, &other].map(|record| selects(job, record));
        assert_eq!(selected(&job), [true; 3]);

        job.spec.selection = Some(api::BackupSelection {
            instances: vec![shop.id],
            groups: vec!["web".to_owned()],
        });
        assert_eq!(selected(&job), [true, true, false]);
    }

    #[test]
    fn deleted_job_cannot_be_saved_again() {
        let BackupJob {
            id,
            spec,
            recovery_key,
            ..
        } = job(1, "/a");
        let deleted = vec![DeletedBackupJob {
            id,
            deleted_at: hour(2),
        }];
        let current = BackupJobSet {
            deleted,
            ..BackupJobSet::default()
        };
        let result = edit(
            &current,
            id,
            SetBackupJob { spec, recovery_key },
            Author::person(Uuid::nil(), hour(3)),
        );
        assert!(matches!(result, Err(BackupError::NoSuchJob { .. })));
    }

    #[test]
    fn host_keeps_its_target_while_a_job_names_it() {
        let mut jobs = [job(1, "/a"), job(2, "/b")];
        let [first, second] = jobs.each_ref().map(TargetConfig::from_job);
        assert_eq!(choose_target(&jobs, None, |_| false), None);
        assert_eq!(choose_target(&jobs, None, |_| true), Some(first));
        assert_eq!(
            choose_target(&jobs, Some(&second), |_| true).as_ref(),
            Some(&second)
        );
        jobs[1].recovery_key = "rotated".to_owned();
        assert_eq!(
            choose_target(&jobs, Some(&second), |_| true),
            Some(TargetConfig::from_job(&jobs[1]))
        );
    }

    #[test]
    fn job_beyond_the_limit_is_refused_while_the_others_can_be_edited() {
        let jobs = (0..).take(BACKUP_JOBS_MAX).map(|id| job(id, "/a")).collect();
        let mut set = BackupJobSet {
            jobs,
            ..BackupJobSet::default()
        };
        let save = |set: &BackupJobSet, id| {
            let BackupJob {
                id,
                spec,
                recovery_key,
                ..
            } = job(id, "/a");
            edit(
                set,
                id,
                SetBackupJob { spec, recovery_key },
                Author::person(Uuid::nil(), hour(2)),
            )
        };
        assert!(matches!(save(&set, 99), Err(BackupError::TooManyJobs)) && save(&set, 0).is_ok());
        set.jobs.pop();
        assert!(save(&set, 99).is_ok());
    }

    #[test]
    fn largest_set_of_jobs_fits_into_one_request() {
        let mut full = job(1, "/a");
        full.spec.selection = Some(api::BackupSelection {
            instances: vec![Uuid::nil(); api::BACKUP_SELECTION_MAX],
            groups: vec!["g".repeat(63); api::BACKUP_SELECTION_MAX],
        });
        let mut set = BackupJobSet::default();
        set.deleted = vec![set.deletion(Uuid::nil(), hour(1)); 1_000];
        set.jobs = vec![full; BACKUP_JOBS_MAX];
        assert!(serde_json::to_vec(&set).unwrap().len() < api::CHUNK_BYTES_MAX);
    }
}
