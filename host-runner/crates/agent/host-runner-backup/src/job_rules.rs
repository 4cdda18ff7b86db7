//! Pure rules of backup jobs: validation, edits, which targets a host uses, and which runs are open.

use std::path::Path;

use api::{
    Author, BACKUP_JOB_NAME_CHARS_MAX, BACKUP_JOBS_MAX, BackupDestination, BackupJob, BackupJobSet,
    BackupJobSpec, MergedByField as _, SetBackupJob, Timestamp,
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

/// Returns the job as a request creates or changes it.
pub fn edit(
    current: &BackupJobSet,
    id: Uuid,
    request: SetBackupJob,
    author: Author,
) -> Result<BackupJob, BackupError> {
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
    job.spec.retention = job.spec.retention.normalized();

    // Under two spellings, such as with a final slash, one repository would pass for two.
    let mut targets = current.jobs.iter().map(|other| &other.spec.target);
    let is_same_place = |other: &&BackupDestination| {
        other.machine == job.spec.target.machine
            && Path::new(&other.folder) == Path::new(&job.spec.target.folder)
    };
    if let Some(known) = targets.find(is_same_place) {
        job.spec.target.clone_from(known);
    }

    let Some(old) = current.jobs.iter().find(|old| old.id == id) else {
        // A host can always have its job, so that the limit loses no settings of an earlier release.
        let pool_jobs = current.jobs.iter().filter(|other| other.spec.host.is_none());
        if job.spec.host.is_none() && pool_jobs.count() >= BACKUP_JOBS_MAX {
            return Err(BackupError::TooManyJobs);
        }
        return Ok(job);
    };
    job.changed_at = old.changed_at;
    if old.spec.schedule == job.spec.schedule && !old.spec.is_paused {
        job.scheduled_since = old.scheduled_since;
    }
    job.mark_changed(author.now);
    job.record_edit(old, author);
    Ok(job)
}

/// Returns whether a job selects an instance on a host that it applies to.
pub fn selects(job: &BackupJob, record: &InstanceRecord) -> bool {
    job.spec.selects(record.id, &record.spec)
}

/// Returns whether a job applies to a host. Backups that a host stored for itself would not survive its failure.
pub fn applies_to(job: &BackupJob, host: Uuid) -> bool {
    job.spec.covers_host(host) && job.spec.target.machine != Some(host)
}

/// Returns the targets of some jobs, each once.
pub fn targets_of<'a>(jobs: impl IntoIterator<Item = &'a BackupJob>) -> Vec<BackupDestination> {
    let mut targets = Vec::new();
    for job in jobs {
        if !targets.contains(&job.spec.target) {
            targets.push(job.spec.target.clone());
        }
    }
    targets
}

/// Returns the repositories that a host needs for the `jobs` that apply to it. It sets one up for its own job or for
/// the first selected instance, and keeps it while any job names the target.
pub fn wanted_targets(
    jobs: &[BackupJob],
    current: &[TargetConfig],
    has_instances: impl Fn(&BackupJob) -> bool,
) -> Vec<TargetConfig> {
    let is_set_up = |job: &BackupJob| current.iter().any(|config| config.destination == job.spec.target);
    let needed = jobs
        .iter()
        .filter(|job| is_set_up(job) || job.spec.host.is_some() || has_instances(job));

    let targets = targets_of(needed);
    targets
        .iter()
        .filter_map(|target| config_for(jobs, target, current))
        .collect()
}

/// Chooses the recovery key of a host's repository. The host's own job decides. Without one, the `current` key stays
/// while any job has it, so that a new job cannot take the backups of the others away from their key.
pub fn config_for(
    jobs: &[BackupJob],
    target: &BackupDestination,
    current: &[TargetConfig],
) -> Option<TargetConfig> {
    let candidates = || jobs.iter().filter(|job| job.spec.target == *target);

    let own = candidates().find(|job| job.spec.host.is_some());
    let unchanged = || candidates().find(|job| current.contains(&TargetConfig::from_job(job)));
    own.or_else(unchanged)
        .or_else(|| candidates().next())
        .map(TargetConfig::from_job)
}

/// Returns the targets that a request for an instance's backup can mean if it names none.
pub fn default_targets(jobs: &[BackupJob], record: &InstanceRecord) -> Vec<BackupDestination> {
    let of_instance = targets_of(jobs.iter().filter(|job| selects(job, record)));
    if of_instance.is_empty() {
        targets_of(jobs)
    } else {
        of_instance
    }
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
    use api::{BackupRetention, DeletedBackupJob, Schedule};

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
                last: None,
                hourly: None,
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
        let author = Author::person(Uuid::nil(), now);
        vec![edit(&current, id, SetBackupJob { spec, recovery_key }, author).unwrap()]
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
    fn edit_wins_even_if_the_clock_is_behind_and_spells_a_known_target_alike() {
        let jobs = vec![job(1, "/a"), job(2, "/b")];
        let changed = edit_first(jobs, hour(0), |spec| spec.target.folder = "/b/".to_owned()).remove(0);
        assert_eq!(changed.spec.target.folder, "/b");
        assert!(changed.changed_at > hour(1));
    }

    #[test]
    fn count_of_zero_is_not_passed_on_to_0_4_0_agents() {
        let changed = edit_first(vec![job(1, "/a")], hour(2), |spec| {
            spec.retention.last = Some(0);
            spec.retention.hourly = Some(0);
        });
        assert_eq!(changed[0].spec.retention, job(1, "/a").spec.retention);
    }

    #[test]
    fn job_of_a_single_host_applies_only_there_and_decides_the_key_of_its_target() {
        let mut jobs = [job(1, "/a"), host_job(2, "/a")];
        jobs[1].recovery_key = "own".to_owned();
        let [shared, own] = jobs.each_ref().map(TargetConfig::from_job);

        assert_eq!(
            [2, 3].map(|host| applies_to(&jobs[1], Uuid::from_u128(host))),
            [true, false]
        );
        assert_eq!(wanted_targets(&jobs, &[shared], |_| false), [own]);
    }

    #[test]
    fn request_without_a_target_means_those_of_the_jobs_that_select_the_instance() {
        let [selected, other] = [1, 2].map(|_| record(512, 16));
        let mut jobs = [job(1, "/a"), job(2, "/b"), job(3, "/b")];
        for (job, id) in jobs.iter_mut().zip([Uuid::nil(), selected.id, selected.id]) {
            job.spec.selection = Some(api::BackupSelection {
                instances: vec![id],
                groups: Vec::new(),
            });
        }

        let folders = |record: &InstanceRecord| -> Vec<String> {
            let targets = default_targets(&jobs, record).into_iter();
            targets.map(|target| target.folder).collect()
        };
        assert_eq!(folders(&selected), ["/b"]);
        assert_eq!(folders(&other), ["/a", "/b"]);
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
            field_versions: None,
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
    fn host_has_one_repository_per_needed_target_and_keeps_it_while_a_job_names_it() {
        let mut jobs = [job(1, "/a"), job(2, "/b"), job(3, "/b")];
        jobs[1].recovery_key = "of a newer job".to_owned();
        let [first, newer, second] = jobs.each_ref().map(TargetConfig::from_job);
        let current = [second.clone()];

        assert!(wanted_targets(&jobs, &[], |_| false).is_empty());
        assert_eq!(wanted_targets(&jobs, &current, |_| false), current);
        assert_eq!(wanted_targets(&jobs, &current, |_| true), [first, second]);
        assert_eq!(wanted_targets(&jobs[..2], &current, |_| false), [newer]);
        assert!(wanted_targets(&jobs[..1], &current, |_| false).is_empty());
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
