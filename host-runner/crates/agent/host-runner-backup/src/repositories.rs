//! This host's own repositories: it sets one up at each target that its jobs use, and lets go of it once none does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use api::{ApiError, BackupDestination, BackupJob};
use uuid::Uuid;

use super::integrity::LastCheck;
use super::job_rules::{self, Schedules};
use super::restic::ResticRepository;
use super::restore::OpenRepository;
use super::settings::{OwnRepository, RepositoryState, TargetConfig};
use super::target::BackupTarget;
use super::{
    BackupError, BackupManager, RETRY_DELAY, configured_target, ensure_is_mounted, lock, recovery_key,
};
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;

/// One of this host's repositories, with a snapshot of the jobs that apply to the host.
pub struct BackupSetup {
    pub schedules: Schedules,
    pub target_config: TargetConfig,
    pub target: BackupTarget,
    pub repository: ResticRepository,
}

impl BackupSetup {
    pub fn destination(&self) -> &BackupDestination {
        &self.target_config.destination
    }

    /// Returns the jobs that back up to this repository.
    pub fn jobs(&self) -> impl Iterator<Item = &BackupJob> {
        let jobs = self.schedules.jobs.iter();
        jobs.filter(|job| job.spec.target == *self.destination())
    }
}

/// What has happened at a target since the agent started.
#[derive(Debug, Default)]
pub struct TargetActivity {
    setup_failure: Option<SetupFailure>,
    pub last_check: Option<LastCheck>,
    pub prune_failure: Option<PruneFailure>,
    /// Whether this host was cut off at the last prune.
    pub is_expiry_postponed: bool,
    /// Time of each instance's last failed backup, which delays the retry.
    pub backup_failed_at: BTreeMap<Uuid, Instant>,
    /// The instances whose backup was requested since the last one here began, which therefore does not satisfy them.
    pub new_requests: BTreeSet<Uuid>,
}

#[derive(Debug)]
struct SetupFailure {
    retry_at: Instant,
    error: ApiError,
}

/// The last failure to prune old backups.
#[derive(Debug, Clone)]
pub struct PruneFailure {
    pub at: Instant,
    /// Number of consecutive failures.
    pub attempts: u32,
    pub error: ApiError,
}

impl BackupManager {
    pub(crate) fn target_configs(&self) -> Vec<TargetConfig> {
        let settings = lock(&self.settings);
        let repositories = settings.repositories.iter();
        repositories.map(|repository| repository.config.clone()).collect()
    }

    pub(crate) fn has_repository_at(&self, target: &BackupDestination) -> bool {
        lock(&self.settings).state_at(target).is_some()
    }

    /// Returns the targets of the jobs that apply to this host, whether or not it has set them up.
    pub(crate) fn current_targets(&self) -> Vec<BackupDestination> {
        job_rules::targets_of(&self.local_jobs())
    }

    pub(crate) fn setups(&self) -> Vec<BackupSetup> {
        let schedules = self.schedules();
        let password = lock(&self.settings).password.clone();

        let setup = |target_config: TargetConfig| {
            let target = configured_target(&target_config.destination, self.replication.host_id());
            BackupSetup {
                schedules: schedules.clone(),
                repository: self.repository(&target, password.clone()),
                target,
                target_config,
            }
        };
        self.target_configs().into_iter().map(setup).collect()
    }

    pub(crate) fn setup_at(&self, target: &BackupDestination) -> Option<BackupSetup> {
        let mut setups = self.setups().into_iter();
        setups.find(|setup| setup.destination() == target)
    }

    /// Returns this host's repository at the target that has an instance's newest backup.
    pub(crate) fn setup_with_newest_backup(&self, instance: Uuid) -> Option<BackupSetup> {
        self.setups().into_iter().max_by_key(|setup| {
            let backups = self
                .catalog
                .backups_at(instance, std::slice::from_ref(setup.destination()));
            backups.into_iter().next().map(|newest| newest.order())
        })
    }

    /// Opens those of this host's repositories whose target responds.
    pub(crate) async fn open_own_repositories(&self) -> Result<Vec<OpenRepository>, BackupError> {
        self.ensure_settings_are_readable()?;

        let mut opened = Vec::new();
        let mut last_error = BackupError::NoBackups;
        for setup in self.setups() {
            if let Err(error) = self.ensure_remote_is_reachable(&setup.target).await {
                last_error = error;
                continue;
            }

            opened.push(OpenRepository {
                owner: self.owner(),
                target: setup.target,
                repository: setup.repository,
            });
        }

        if opened.is_empty() {
            return Err(last_error);
        }
        Ok(opened)
    }

    /// Returns the state of a repository. It is empty if the host has let go of it.
    pub(crate) fn state_at(&self, target: &BackupDestination) -> RepositoryState {
        lock(&self.settings).state_at(target).cloned().unwrap_or_default()
    }

    /// Changes the state of a repository on behalf of a background task, unless the host has let go of it meanwhile.
    pub(crate) fn update_state_at(
        &self,
        target: &BackupDestination,
        change: impl FnOnce(&mut RepositoryState),
    ) {
        self.update_settings_or_log(|settings| {
            if let Some(repository) = settings.repository_at_mut(target) {
                change(&mut repository.state);
            }
        });
    }

    pub(crate) fn activity_at<T>(
        &self,
        target: &BackupDestination,
        access: impl FnOnce(&mut TargetActivity) -> T,
    ) -> T {
        access(lock(&self.activity).entry(target.clone()).or_default())
    }

    /// Returns why this host cannot write the backups of a job, if it is known.
    pub(crate) fn target_problem(&self, job: &BackupJob) -> Option<ApiError> {
        if !job_rules::applies_to(job, self.replication.host_id()) {
            return None;
        }

        let activity = lock(&self.activity);
        let failure = activity.get(&job.spec.target)?.setup_failure.as_ref()?;
        Some(failure.error.clone())
    }

    pub(crate) fn cancel_target_retry_delay(&self) {
        for activity in lock(&self.activity).values_mut() {
            if let Some(failure) = &mut activity.setup_failure {
                failure.retry_at = Instant::now();
            }
        }
    }

    /// Returns the repositories that this host needs if the pool has `jobs`.
    pub(crate) async fn wanted_targets(&self, mut jobs: Vec<BackupJob>) -> Vec<TargetConfig> {
        jobs.retain(|job| job_rules::applies_to(job, self.replication.host_id()));
        let current = self.target_configs();

        let choose = |records: &InstanceRecords| {
            let has_instances =
                |job: &BackupJob| records.values().any(|record| job_rules::selects(job, record));
            job_rules::wanted_targets(&jobs, &current, has_instances)
        };
        self.instances.registry.read(choose).await
    }

    /// Gives this host the repositories that its jobs call for. A target that has just failed waits for its retry.
    pub(crate) async fn reconcile_targets(&self) {
        let _target_guard = self.target_lock.lock().await;
        let wanted = self.wanted_targets(self.jobs().jobs).await;
        let current = self.target_configs();

        // The catalog goes on listing and pruning the backups at the other targets.
        let is_wanted =
            |target: &BackupDestination| wanted.iter().any(|config| config.destination == *target);
        lock(&self.activity).retain(|target, _| is_wanted(target));
        if !current.iter().all(|config| is_wanted(&config.destination)) {
            self.update_settings_or_log(|settings| {
                (settings.repositories).retain(|repository| is_wanted(&repository.config.destination));
            });
        }

        for config in &wanted {
            let target = &config.destination;
            if current.contains(config) {
                self.activity_at(target, |activity| activity.setup_failure = None);
                continue;
            }

            let retry_at =
                self.activity_at(target, |activity| Some(activity.setup_failure.as_ref()?.retry_at));
            if retry_at.is_some_and(|at| at > Instant::now()) {
                continue;
            }

            if let Err(error) = Box::pin(self.set_up_mounted_target(config)).await {
                let name = self.target_name(target);
                tracing::warn!(backup_target = name, %error, "cannot set up the target of a backup job");
                let failure = SetupFailure {
                    retry_at: Instant::now() + RETRY_DELAY,
                    error: error.to_api(),
                };
                self.activity_at(target, |activity| activity.setup_failure = Some(failure));
            }
        }
    }

    /// Like [`set_up_target`](Self::set_up_target), for a folder that the user has not chosen on this very host.
    pub(crate) async fn set_up_mounted_target(&self, config: &TargetConfig) -> Result<(), BackupError> {
        ensure_is_mounted(&config.destination).await?;
        self.set_up_target(config).await
    }

    /// Initializes the repository at a target if needed, and adds it to this host's. The caller holds `target_lock`.
    pub(crate) async fn set_up_target(&self, config: &TargetConfig) -> Result<(), BackupError> {
        recovery_key::parse_public(&config.recovery_key)?;
        let destination = &config.destination;
        let had_repository = self.has_repository_at(destination);
        if !had_repository && self.makes_copy_at(destination) {
            let target = self.target_name(destination);
            return Err(BackupError::TargetIsAlsoOffsite { target });
        }

        // Persist the password first: a repository is useless without it.
        self.update_settings(|_| {})?;
        let password = lock(&self.settings).password.clone();
        let target = configured_target(destination, self.replication.host_id());
        let repository = self.repository(&target, password);
        if self.prepare_target(destination, had_repository).await? {
            repository.init().await?;
        }

        // An existing repository may have been created with another password by an earlier installation on
        // this host.
        repository.verify_password().await?;
        self.write_own_recovery_files(&target, &config.recovery_key)
            .await?;

        let is_on_own_disk = self.is_on_own_disk(&target).await;
        self.update_settings(|settings| {
            if let Some(known) = settings.repository_at_mut(destination) {
                known.config.clone_from(config);
                known.state.is_on_own_disk = is_on_own_disk;
                return;
            }

            let state = RepositoryState {
                is_on_own_disk,
                enabled_at: now(),
                pruned_at: now(),
                ..RepositoryState::default()
            };
            let config = config.clone();
            settings.repositories.push(OwnRepository { config, state });
        })?;

        self.activity_at(destination, |activity| {
            activity.setup_failure = None;
            activity.last_check = None;
        });
        self.cancel_retry_delays();
        Ok(())
    }
}
