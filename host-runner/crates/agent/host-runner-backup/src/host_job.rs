//! A single host's job as a [`BackupConfig`]: the form in which `/v1/backups` shows and changes it, the pool's backup
//! saves it, and releases up to 0.4.0 stored it in `backups.json`.

use std::io;

use api::{
    Author, BACKUP_INTERVAL_HOURS_MAX, BACKUP_JOB_NAME_CHARS_MAX, BackupConfig, BackupJob, BackupJobSet,
    BackupJobSpec, Schedule, SetBackupJob, Timestamp,
};
use uuid::Uuid;

use super::settings::{BackupSettings, TargetConfig};
use super::validation::{validate_destination, validate_retention, validate_selection};
use super::{BackupError, BackupManager, job_rules, settings_file};
use crate::sys::clock::now;
use crate::sys::fs::{FileError, file_error};

const NAME_SUFFIX: &str = " only";

/// The host that a job is for.
struct JobHost {
    id: Uuid,
    name: String,
    /// The ID that its job gets if it has none.
    unused_job_id: Uuid,
}

fn to_config(job: &BackupJob) -> BackupConfig {
    let spec = &job.spec;
    BackupConfig {
        folder: spec.target.folder.clone(),
        machine: spec.target.machine,
        every_hours: spec.schedule.every_hours,
        last: spec.retention.last,
        hourly: spec.retention.hourly,
        daily: spec.retention.daily,
        weekly: spec.retention.weekly,
        monthly: spec.retention.monthly,
        recovery_key: job.recovery_key.clone(),
        only: spec.selection.clone(),
    }
}

/// Validates what the job's own validation would report under the names of other fields.
fn validate(config: &BackupConfig) -> Result<(), BackupError> {
    if !(1..=BACKUP_INTERVAL_HOURS_MAX).contains(&config.every_hours) {
        return Err(BackupError::invalid_interval());
    }
    validate_retention(config.retention())?;
    validate_selection("only", config.only.as_ref())?;
    validate_destination(&config.destination())
}

fn job_name(host_name: &str) -> String {
    let printable = host_name.chars().filter(|character| !character.is_control());
    let name: String = printable
        .take(BACKUP_JOB_NAME_CHARS_MAX - NAME_SUFFIX.len())
        .collect();
    name + NAME_SUFFIX
}

/// Returns the host's job, created or changed to have `config`. Its next run is at most one interval after
/// `last_backup_at`, and without that time, now.
fn to_job(
    config: BackupConfig,
    host: &JobHost,
    current: &BackupJobSet,
    last_backup_at: Option<Timestamp>,
    now: Timestamp,
) -> Result<BackupJob, BackupError> {
    validate(&config)?;
    let stored = current.job_of_host(host.id);

    // A new job starts at the time of day at which the host has been making its backups.
    let mut schedule = stored.map_or_else(
        || Schedule {
            start: last_backup_at.unwrap_or(now).0.strftime("%H:%M").to_string(),
            ..Schedule::every_hours(config.every_hours)
        },
        |job| job.spec.schedule.clone(),
    );
    schedule.every_hours = config.every_hours;
    if config.every_hours > 24 {
        schedule.days.clear();
    }

    let spec = BackupJobSpec {
        name: stored.map_or_else(|| job_name(&host.name), |job| job.spec.name.clone()),
        schedule,
        host: Some(host.id),
        retention: config.retention(),
        target: config.destination(),
        selection: config.only,
        is_paused: false,
    };
    job_rules::validate(&spec, &config.recovery_key)?;

    let id = stored.map_or(host.unused_job_id, |job| job.id);
    let request = SetBackupJob {
        spec,
        recovery_key: config.recovery_key,
    };
    let mut job = job_rules::edit(current, id, request, Author::person(host.id, now))?;

    // Every interval has a start time, so a job that was scheduled one interval ago has an open run.
    let interval_ms = i64::from(job.spec.schedule.every_hours) * 3_600_000;
    let interval_ago = Timestamp::from_unix_ms(now.unix_ms() - interval_ms).unwrap_or_default();
    job.scheduled_since = job.scheduled_since.min(last_backup_at.unwrap_or(interval_ago));
    Ok(job)
}

impl BackupManager {
    /// Returns the main settings of the job that runs only on this host.
    pub fn host_job(&self) -> Option<BackupConfig> {
        self.jobs().job_of_host(self.replication.host_id()).map(to_config)
    }

    /// Creates or changes this host's job, and initializes the repository if needed. The job runs at once, unless it
    /// has made its last scheduled run.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, restic is not installed, or the target is unavailable or not
    /// writable.
    pub async fn enable(&self, config: BackupConfig) -> Result<(), BackupError> {
        Box::pin(self.ensure_hosts_apply(config.retention())).await?;

        let target_guard = self.target_lock.lock().await;
        let mut jobs = self.jobs();
        let job = to_job(config, &self.job_host(&jobs), &jobs, None, now())?;
        self.ensure_target_is_not_copy(&job)?;

        // The merge gives the job the present key if `config` has a replaced one, which must not open the target again.
        let changed = BackupJobSet::from(vec![job]);
        jobs.merge(changed.clone());
        if let Some(job) = jobs.job_of_host(self.replication.host_id()) {
            self.set_up_target(&TargetConfig::from_job(job)).await?;
        }

        self.store_jobs(changed).await?;
        drop(target_guard);
        self.reconcile_targets().await;
        Ok(())
    }

    /// Deletes this host's job, if it has one.
    pub async fn disable(&self) -> Result<(), BackupError> {
        let jobs = self.jobs();
        match jobs.job_of_host(self.replication.host_id()) {
            Some(job) => self.delete_job(job.id).await,
            None => Ok(()),
        }
    }

    /// Turns the own settings that an earlier release has stored into this host's job. Idempotent, so the settings
    /// may stay in the file until the job is saved.
    pub(super) fn convert_own_settings(&self, settings: &BackupSettings) -> Result<(), FileError> {
        let Some(config) = settings.unconverted.clone() else {
            return Ok(());
        };

        if self.host_job().as_ref() == Some(&config) {
            return Ok(());
        }

        let jobs = self.jobs();
        let states = settings
            .repositories
            .iter()
            .flat_map(|own| own.state.instances.values());
        let last_backups = states.filter_map(|state| state.taken_at);
        let longest_waiting = job_rules::unless_in_future(last_backups.min(), now());
        let path = self.state_dir.join(settings_file::FILE);
        let job = to_job(config, &self.job_host(&jobs), &jobs, longest_waiting, now())
            .map_err(|error| file_error("convert", &path)(io::Error::other(error.to_string())))?;

        self.job_registry.merge(vec![job].into()).map(drop)
    }

    fn job_host(&self, jobs: &BackupJobSet) -> JobHost {
        let owner = self.owner();

        // The runs under the own settings of earlier releases are recorded with the host's ID. No job's ID is used twice.
        let is_used = jobs.jobs.iter().any(|job| job.id == owner.id)
            || jobs.deleted.iter().any(|job| job.id == owner.id)
            || self.job_registry.tombstones().contains(owner.id);

        JobHost {
            id: owner.id,
            name: owner.name,
            unused_job_id: if is_used { Uuid::now_v7() } else { owner.id },
        }
    }
}

#[cfg(test)]
mod tests {
    use api::{BACKUP_JOBS_MAX, BackupSelection};

    use super::*;
    use crate::job_rules::scheduled_run;
    use crate::recovery_key;

    const HOUR_MS: i64 = 3_600_000;
    /// 8 January 2027, 02:17:30 UTC.
    const LAST_BACKUP_MS: i64 = 1_799_374_650_000;

    fn after(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(LAST_BACKUP_MS + ms).unwrap()
    }

    fn host() -> JobHost {
        JobHost {
            id: Uuid::max(),
            name: "atlas".to_owned(),
            unused_job_id: Uuid::max(),
        }
    }

    fn config(every_hours: u32) -> BackupConfig {
        BackupConfig {
            folder: "/mnt/nas".to_owned(),
            machine: None,
            every_hours,
            last: Some(3),
            hourly: Some(5),
            daily: 9,
            weekly: 2,
            monthly: 1,
            recovery_key: recovery_key::generate().public,
            only: Some(BackupSelection {
                instances: vec![Uuid::nil()],
                groups: vec!["web".to_owned()],
            }),
        }
    }

    fn first_job(config: BackupConfig, last_backup_at: Option<Timestamp>) -> Result<BackupJob, BackupError> {
        to_job(
            config,
            &host(),
            &BackupJobSet::default(),
            last_backup_at,
            after(1_000),
        )
    }

    #[test]
    fn job_has_all_settings_even_in_a_pool_at_its_limit() {
        let jobs = (0..)
            .take(BACKUP_JOBS_MAX)
            .map(|id| job_rules::tests::job(id, "/mnt/nas"));
        let full = BackupJobSet::from(jobs.collect::<Vec<_>>());
        let config = config(12);

        let job = to_job(config.clone(), &host(), &full, None, after(0)).unwrap();
        assert_eq!(to_config(&job), config);
        assert_eq!(
            (job.spec.name.as_str(), job.spec.host),
            ("atlas only", Some(host().id))
        );
    }

    #[test]
    fn converted_settings_run_within_their_interval_and_not_at_once() {
        for hours in 1..=BACKUP_INTERVAL_HOURS_MAX {
            let job = first_job(config(hours), Some(after(0))).unwrap();
            assert_eq!(scheduled_run(&job, after(1_000)), None, "{hours}");
            assert!(
                scheduled_run(&job, after(i64::from(hours) * HOUR_MS)).is_some(),
                "{hours}"
            );
        }

        let daily = first_job(config(24), Some(after(0))).unwrap();
        assert_eq!(daily.spec.schedule.start, "02:17");
    }

    #[test]
    fn new_job_runs_at_once_and_is_not_overdue() {
        for hours in 1..=BACKUP_INTERVAL_HOURS_MAX {
            let job = first_job(config(hours), None).unwrap();
            assert!(scheduled_run(&job, after(1_000)).is_some(), "{hours}");
        }

        let daily = first_job(config(24), None).unwrap();
        assert_eq!(job_rules::overdue_before(&daily, after(1_000)), None);
    }

    #[test]
    fn change_keeps_what_the_settings_do_not_have() {
        let mut stored = first_job(config(24), None).unwrap();
        stored.id = Uuid::from_u128(5);
        stored.spec.name = "local disk".to_owned();
        stored.spec.schedule.time_zone = "Europe/Berlin".to_owned();
        stored.spec.schedule.days = vec![7];
        let current = BackupJobSet::from(vec![stored.clone()]);
        let change = |hours| to_job(config(hours), &host(), &current, None, after(0)).unwrap();

        let job = change(24);
        assert_eq!((job.id, &job.spec), (stored.id, &stored.spec));
        assert!(job.changed_at > stored.changed_at);
        assert!(change(48).spec.schedule.days.is_empty());
    }

    #[test]
    fn longest_host_name_gives_a_valid_job_name() {
        assert_eq!(
            job_name(&"主".repeat(300)).chars().count(),
            BACKUP_JOB_NAME_CHARS_MAX
        );
    }

    #[test]
    fn invalid_settings_are_rejected() {
        let is_rejected = |change: fn(&mut BackupConfig)| {
            let mut config = config(24);
            change(&mut config);
            first_job(config, None).is_err()
        };

        assert!(is_rejected(|config| config.every_hours = 0));
        assert!(is_rejected(|config| {
            (config.last, config.hourly) = (None, Some(0));
            (config.daily, config.weekly, config.monthly) = (0, 0, 0);
        }));
        assert!(is_rejected(|config| config.hourly = Some(1_001)));
        assert!(is_rejected(|config| config.folder = "nas".to_owned()));
        assert!(is_rejected(
            |config| config.only = Some(BackupSelection::default())
        ));
        assert!(is_rejected(|config| config.machine = Some(Uuid::nil())));
        assert!(is_rejected(
            |config| (config.folder, config.machine) = (String::new(), Some(host().id))
        ));
        assert!(is_rejected(|config| config.recovery_key.clear()));
    }
}
