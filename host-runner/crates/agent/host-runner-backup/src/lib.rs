//! Scheduled backup and restore of this host's instances, using restic.
//!
//! ```text
//! TARGET/millpond-backups/HOST/repository      restic repository
//!                              password.age    its password, encrypted with the pool's recovery key
//!                              password-*.age  the same, stored by another host for one key
//!                              pool.age        the pool's settings, encrypted with that key
//!                              machine.json    the host that owns it
//!                              damaged/        files quarantined by a repair
//!                         lock-points/         on a locked target, the object versions of each host's folder
//!                         lock-probes/         on a locked target, the objects that each host tries to delete
//! STATE/backups.json                           the password, and the target and state of each repository
//!       backups-spare.json                     spare copy of the password and the targets
//!       backups-catalog.json                   the restore points and passwords of the pool's repositories
//!       backups-jobs.json                      the pool's backup jobs
//!       backups-runs.json                      this host's part of their runs
//!       backups-targets.json                   the pool's S3 and SFTP targets, and its off-site copies
//!       backups-offsite.json                   the state of this host's off-site copies
//!       backups-scratch/                       the files of backups that are being browsed or tested
//!       backups-appliance/                     the cached image of the VM that reads them
//! ```
//!
//! Each host has a repository at each target, and an instance's backups stay in those where they began. The [`catalog`]
//! lists them all. restic is given only immutable disk layers, so it reads and stores new layers and skips the rest.
//! A restore unpacks a backup into a [replica](crate::replication) and promotes it, while the [rest](stream) still arrives.

mod browse;
mod catalog;
mod ceph_placement;
mod diagnostics;
mod error;
mod group_firewall;
mod history;
mod host_job;
mod hosted;
mod hosted_copy;
mod instance_status;
mod integrity;
mod integrity_state;
mod job_registry;
mod job_rules;
mod jobs;
mod locking;
mod mount_points;
mod offsite;
mod peer_checks;
mod placement;
mod pool_backup;
mod pool_restore;
mod proxy;
mod quarantine;
mod queue;
mod reading;
mod recovery_files;
mod recovery_key;
mod remote;
mod repositories;
mod repository_status;
mod requests;
mod rest_protocol;
mod restic;
mod restic_cache;
mod restic_process;
mod restore;
mod restore_queue;
mod restore_test;
mod restored_epoch;
mod restored_member;
mod retention;
mod run_history;
mod scratch;
mod sequence;
mod settings;
mod settings_file;
mod snapshot_files;
mod stream;
mod target;
mod tasks;
mod templates;
mod unpack;
mod validation;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{
    BackupDestination, BackupInfo, BackupLocation, BackupProgress, BackupStatus, Problem, RecoveryKey,
};
use host_runner_base::{images, state, storage, sys};
use host_runner_cluster::{cluster, replication, users};
use host_runner_compute::{compute, host, hypervisor};
use tokio::sync::Notify;
use uuid::Uuid;

pub use self::browse::{BackupBrowser, BrowseError};
pub use self::catalog::CatalogChanges;
pub use self::error::BackupError;
pub use self::hosted::HostedRepositoryError;
pub use self::pool_backup::PoolComponents;
pub use self::pool_restore::HostReadiness;
pub use self::proxy::{QUARANTINE_QUERY, READ_TOKEN_HEADER};
pub use self::rest_protocol::{LIST_MEDIA_TYPE, ResticResource, parse_range};

use self::catalog::BackupCatalog;
use self::hosted::HostedRepositories;
use self::job_registry::StoredJobs;
use self::locking::TargetLocks;
use self::offsite::OffsiteCopies;
use self::pool_backup::PoolWriter;
use self::pool_restore::NeedsCache;
use self::remote::{RemoteFolder, TargetRegistry};
use self::repositories::{BackupSetup, TargetActivity};
use self::repository_status::combine_checks;
use self::restic::{RepositoryLocation, ResticRepository, StoredBackup};
use self::restore::OpenRepository;
use self::restore_test::RestoreTests;
use self::run_history::RunStore;
use self::settings::{BackupSettings, OwnRepository};
use self::settings_file::SettingsFile;
use self::target::{BackupTarget, RepositoryOwner, TargetState};
use self::templates::TemplateStore;
use self::unpack::RestoreProgress;
use crate::cluster::replicated::Replicated;
use crate::compute::error::InstanceError;
use crate::compute::fencing::LeaseManager;
use crate::compute::manager::InstanceManager;
use crate::host::HostInfoCache;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::state::validation::check_name;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, file_error};
use crate::users::UserManager;

/// Subdirectory of the user's target directory that contains one directory per host.
const BACKUPS_DIR: &str = "millpond-backups";
/// Time limit for a file system operation on the backup target.
const TARGET_IO_TIMEOUT: Duration = Duration::from_secs(25);
/// How long after agent startup to wait for a share to be mounted or other hosts to become reachable.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(120);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before a failed backup, check, prune, metadata write or target setup is retried.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);
/// Where disks and shares are usually mounted.
const MOUNT_LOCATIONS: [&str; 3] = ["/mnt", "/media", "/run/media"];

/// Runs the backups, repository checks and restores of this host.
#[derive(Debug)]
pub struct BackupManager {
    scratch: scratch::ScratchSpace,
    state_dir: PathBuf,
    instances: Arc<InstanceManager>,
    replication: Arc<ReplicationManager>,
    leases: Arc<LeaseManager>,
    users: Arc<UserManager>,
    host_info: Arc<HostInfoCache>,
    /// Start time of the agent.
    started_at: Instant,
    /// Repositories that this host stores for other hosts.
    pub hosted: HostedRepositories,
    templates: TemplateStore,
    job_registry: Replicated<StoredJobs>,
    catalog: BackupCatalog,
    targets: Arc<TargetRegistry>,
    offsite: OffsiteCopies,
    locks: TargetLocks,
    run_store: RunStore,
    restore_tests: RestoreTests,
    /// Held while targets are chosen and set up, so that two changes do not initialize one repository.
    target_lock: tokio::sync::Mutex<()>,
    activity: Mutex<BTreeMap<BackupDestination, TargetActivity>>,
    settings_file: SettingsFile,
    settings: Mutex<BackupSettings>,
    /// Why the settings cannot be read. While this is set, `settings` is a placeholder and nothing is saved.
    settings_error: Mutex<Option<FileError>>,
    restore_progress: Arc<RestoreProgress>,
    streams: stream::RestoreStreams,
    /// Progress of the running backup.
    backup_progress: Mutex<Option<BackupProgress>>,
    /// Held during a restore, so that no prune or repair removes data that is being read.
    restore_lock: tokio::sync::Mutex<()>,
    pool: PoolComponents,
    pool_writer: PoolWriter,
    /// Held while the restore of a pool is planned and handed out.
    pool_restore_lock: tokio::sync::Mutex<()>,
    restore_needs: NeedsCache,
    wake_backups: Notify,
    wake_restores: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BackupManager {
    /// Loads the backup state from `state_dir` and cleans up after an interrupted restore.
    pub fn open(
        state_dir: &Path,
        instances: &Arc<InstanceManager>,
        replication: &Arc<ReplicationManager>,
        leases: &Arc<LeaseManager>,
        users: &Arc<UserManager>,
        pool: PoolComponents,
    ) -> Self {
        restore::remove_partial_restores(state_dir, &instances.files);
        let tombstones = instances.admission.facts.tombstones();
        let manager = Self {
            state_dir: state_dir.to_owned(),
            scratch: scratch::ScratchSpace::open(&instances.files, replication.host_id()),
            instances: Arc::clone(instances),
            replication: Arc::clone(replication),
            leases: Arc::clone(leases),
            users: Arc::clone(users),
            host_info: Arc::clone(&instances.admission.facts),
            started_at: Instant::now(),
            hosted: HostedRepositories::open(state_dir),
            templates: TemplateStore::open(state_dir),
            job_registry: Replicated::open(state_dir, tombstones),
            catalog: BackupCatalog::open(state_dir),
            targets: Arc::new(TargetRegistry::open(state_dir, tombstones)),
            offsite: OffsiteCopies::open(state_dir),
            locks: TargetLocks::default(),
            run_store: RunStore::open(state_dir),
            restore_tests: RestoreTests::open(state_dir, instances),
            target_lock: tokio::sync::Mutex::default(),
            activity: Mutex::default(),
            settings_file: SettingsFile::new(state_dir),
            settings: Mutex::new(BackupSettings::placeholder()),
            settings_error: Mutex::default(),
            restore_progress: Arc::default(),
            streams: stream::RestoreStreams::default(),
            backup_progress: Mutex::default(),
            restore_lock: tokio::sync::Mutex::default(),
            pool,
            pool_writer: PoolWriter::default(),
            pool_restore_lock: tokio::sync::Mutex::default(),
            restore_needs: NeedsCache::default(),
            wake_backups: Notify::new(),
            wake_restores: Notify::new(),
        };
        manager.load_settings();
        manager
    }

    /// Loads the settings. Runs at startup, and again on every pass while they are unreadable.
    fn load_settings(&self) {
        // Until the own settings of an earlier release are a job, their backups would expire as those of a deleted one.
        // So a failure to convert them suspends all backups and pruning too.
        let loaded = self.settings_file.load().and_then(|settings| {
            self.convert_own_settings(&settings)?;
            Ok(settings)
        });
        let mut settings = match loaded {
            Ok(settings) => settings,
            Err(error) => {
                let mut last_error = lock(&self.settings_error);
                if last_error.is_none() {
                    tracing::error!(error = &error as &dyn std::error::Error, "backups are suspended");
                }
                *last_error = Some(error);
                return;
            }
        };
        restore_queue::record_interruption(&mut settings.restore_queue);
        let is_in_use = !settings.repositories.is_empty() || !settings.restore_queue.is_empty();
        *lock(&self.settings) = settings;
        *lock(&self.settings_error) = None;
        self.cancel_target_retry_delay();
        if is_in_use {
            // Records the restart for a restore in progress, and creates whichever copy of the settings is missing.
            self.update_settings_or_log(|_| {});
        }
        self.wake_restores.notify_one();
    }

    fn ensure_settings_are_readable(&self) -> Result<(), BackupError> {
        let error = lock(&self.settings_error).as_ref().map(FileError::to_api);
        error.map_or(Ok(()), |error| {
            Err(BackupError::SettingsUnreadable(Box::new(error)))
        })
    }

    /// Returns the backup status of the host and of each instance.
    pub async fn status(&self) -> BackupStatus {
        let has_disks = |record: &InstanceRecord| !record.spec.disks.is_empty() && !record.intent.deleting;
        let settings = lock(&self.settings).clone();
        let schedules = self.schedules();
        // A job that targets this host counts too, so that the instances here are reported as left out.
        let has_schedules = !self.jobs_for_this_host().is_empty();
        let list = |records: &InstanceRecords| -> Vec<InstanceRecord> {
            let listed = records
                .values()
                .filter(|record| has_schedules && has_disks(record));
            listed.cloned().collect()
        };
        let records = self.instances.registry.read(list).await;
        let (instances, mut last_backups) = self.instance_statuses(&records, &settings, &schedules);

        let describe = |repository: &OwnRepository| {
            let last_backups = last_backups.remove(&repository.config.destination);
            self.repository_status(repository, last_backups.unwrap_or_default())
        };
        let repositories: Vec<_> = settings.repositories.iter().map(describe).collect();

        let local_instances = self.local_instances().await;
        let jobs = Some(self.job_statuses(&local_instances));
        let newest = self.locate_newest_backups(local_instances);
        let restore = settings.restore_queue.iter().find(|pending| pending.is_active());
        let restore = restore.map(|pending| BackupProgress {
            name: pending.name.clone(),
            is_restore: true,
            percent: self.restore_progress.percent(),
        });
        let restore = restore.or(self.stream_progress().await);
        let failed_restores = self.failed_restores();
        BackupStatus {
            instances,
            is_on_own_disk: repositories.iter().any(|repository| repository.is_on_own_disk),
            on_earlier_target: newest.on_earlier_target,
            needs_earlier_key: newest.needs_earlier_key,
            check: combine_checks(repositories.iter().map(|repository| repository.check.clone())),
            settings_problem: self
                .ensure_settings_are_readable()
                .err()
                .map(|error| error.to_api()),
            keep: self.host_job(),
            jobs,
            remote_targets: Some(self.targets.list().targets),
            target_locks: Some(self.lock_statuses()),
            target: repositories.first().map(|first| first.target.clone()),
            work: restore.or_else(|| lock(&self.backup_progress).clone()),
            problem: failed_restores.last().map(|last| last.problem.clone()),
            failed: Some(failed_restores).filter(|failed_restores| !failed_restores.is_empty()),
            untidy: repositories
                .iter()
                .find_map(|repository| repository.prune_problem.clone()),
            repositories,
        }
    }

    /// Returns the health problems to report: unreadable settings, a damaged repository, overdue backups and
    /// failing prunes.
    pub fn problems(&self) -> Vec<Problem> {
        if let Some(error) = lock(&self.settings_error).as_ref() {
            let file = error.path.display().to_string();
            return vec![Problem::BackupSettingsUnreadable { file }];
        }

        let schedules = self.schedules();
        let targets = self.current_targets();
        let at_targets = targets
            .iter()
            .flat_map(|target| self.problems_at(target, &schedules));
        at_targets
            .chain(self.unattended_damage())
            .chain(self.earlier_key_problems())
            .chain(self.offsite_problems())
            .chain(self.lock_problems())
            .collect()
    }

    /// Makes a target ready for this host's repository. Returns whether the repository has yet to be initialized.
    async fn prepare_target(
        &self,
        destination: &BackupDestination,
        had_repository: bool,
    ) -> Result<bool, BackupError> {
        let (target, dir) = (
            configured_target(destination, self.replication.host_id()),
            destination.folder.clone(),
        );
        match self.probe_target(&target).await? {
            TargetState::Initialized => return Ok(false),
            TargetState::DirectoryMissing if had_repository || !may_create_dir(Path::new(&dir)) => {
                return Err(BackupError::DirectoryNotFound { dir });
            }
            // The directory is probably the mount point of a missing disk or share.
            TargetState::Empty if had_repository => return Err(self.missing_repository_error(&target)),
            TargetState::Empty | TargetState::DirectoryMissing => {}
        }
        if let BackupTarget::Directory(path) = target {
            let create = move || {
                if let Some(point) = mount_points::missing_mount_point(&path) {
                    let dir = point.display().to_string();
                    return Err(BackupError::NotMounted { dir });
                }

                match fs::create_dir_all(&path) {
                    Err(err) if err.kind() == ErrorKind::PermissionDenied => {
                        Err(BackupError::PermissionDenied { dir })
                    }
                    result => Ok(result.map_err(file_error("create", &path))?),
                }
            };
            with_io_timeout(create).await??;
        }
        Ok(true)
    }

    /// Makes the worker retry now whatever is waiting after a failure.
    fn cancel_retry_delays(&self) {
        for activity in lock(&self.activity).values_mut() {
            activity.backup_failed_at.clear();
        }
        self.cancel_target_retry_delay();
        self.catalog.cancel_delays();
        self.wake_backups.notify_one();
        self.retry_failed_copies();
    }

    /// Generates a recovery key pair without storing it.
    pub fn generate_recovery_key() -> RecoveryKey {
        recovery_key::generate()
    }

    /// Changes the settings and persists them. If that fails, they are left unchanged.
    fn update_settings(&self, change: impl FnOnce(&mut BackupSettings)) -> Result<(), BackupError> {
        self.ensure_settings_are_readable()?;
        let mut settings = lock(&self.settings);
        let mut changed = settings.clone();
        change(&mut changed);
        self.settings_file.save(&changed)?;
        *settings = changed;
        Ok(())
    }

    /// Changes the settings on behalf of a background task. If they cannot be persisted, the change stays in
    /// memory and is saved with the next one.
    fn update_settings_or_log(&self, change: impl FnOnce(&mut BackupSettings)) {
        if self.ensure_settings_are_readable().is_err() {
            return;
        }
        let mut settings = lock(&self.settings);
        change(&mut settings);
        if let Err(error) = self.settings_file.save(&settings) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot save the backup state"
            );
        }
    }

    /// Returns this host's identity as the owner of a repository.
    fn owner(&self) -> RepositoryOwner {
        let host = self.host_info.current();
        let pool = self.host_info.cluster_config().ok();
        let member_name = pool.and_then(|pool| Some(pool.member(host.id)?.name.clone()));
        RepositoryOwner {
            id: host.id,
            name: member_name.unwrap_or_else(|| host.hostname.clone()),
            read_token_hash: proxy::hash_read_token(&proxy::read_token(&lock(&self.settings).password)),
        }
    }

    fn repository(&self, target: &BackupTarget, password: String) -> ResticRepository {
        ResticRepository {
            location: match target {
                BackupTarget::Directory(dir) => RepositoryLocation::Directory(dir.join("repository")),
                BackupTarget::Remote { target, owner } => {
                    RepositoryLocation::Remote(self.remote_folder(*target, *owner))
                }
                BackupTarget::Locked { target, point, .. } => {
                    RepositoryLocation::Locked(self.locked_folder(*target, point))
                }
                BackupTarget::Host { target_host, owner } => {
                    RepositoryLocation::Host(self.remote_repository(*target_host, *owner, &password))
                }
            },
            password,
            cache_dir: self.state_dir.join(restic_cache::DIR),
        }
    }

    fn remote_folder(&self, target: Uuid, owner: Uuid) -> RemoteFolder {
        RemoteFolder::new(&self.targets, target, owner)
    }

    /// Fails unless the target has a repository. An empty directory may be the mount point of a missing disk,
    /// so no repository is created in it.
    async fn ensure_repository_exists(&self, target: &BackupTarget) -> Result<(), BackupError> {
        match self.probe_target(target).await? {
            TargetState::Initialized => Ok(()),
            TargetState::Empty | TargetState::DirectoryMissing => Err(self.missing_repository_error(target)),
        }
    }

    /// Waits for the repository during the startup grace period, since the host may still be booting.
    async fn wait_for_repository(&self, target: &BackupTarget) {
        while self.started_at.elapsed() < STARTUP_GRACE_PERIOD
            && self.ensure_repository_exists(target).await.is_err()
        {
            tokio::time::sleep(STARTUP_POLL_INTERVAL).await;
        }
    }

    fn missing_repository_error(&self, target: &BackupTarget) -> BackupError {
        match target {
            BackupTarget::Directory(path) => BackupError::RepositoryMissing { path: path.clone() },
            BackupTarget::Remote { target, .. } if self.has_locked_backups(*target) => {
                BackupError::OnlyLockedBackups
            }
            BackupTarget::Remote { target, .. } | BackupTarget::Locked { target, .. } => {
                BackupError::RemoteRepositoryMissing {
                    host_name: self.target_name(&BackupDestination::remote(*target)),
                }
            }
            BackupTarget::Host { target_host, .. } => BackupError::RemoteRepositoryMissing {
                host_name: self.replication.host_name(*target_host),
            },
        }
    }

    /// Returns the display name of the target: the name of a host or a remote target, or a directory.
    fn target_name(&self, destination: &BackupDestination) -> String {
        let host = destination.machine.map(|host| self.replication.host_name(host));
        host.or_else(|| self.targets.name(destination.remote_target()?).ok())
            .unwrap_or_else(|| destination.folder.clone())
    }

    /// Lists the backups at a location, newest first. An unreadable repository does not hide the others. The default
    /// location has this host's repositories, and the backups that its instances have in those of other hosts.
    ///
    /// # Errors
    /// Fails if the location has no repository that the recovery key opens.
    pub async fn list_backups(&self, location: &BackupLocation) -> Result<Vec<BackupInfo>, BackupError> {
        let destination = location_destination(location);
        let mut backups = match destination {
            Some(_) => Vec::new(),
            None => self.backups_of_local_instances().await,
        };
        let opened = match self.open_repositories(location).await {
            Err(BackupError::NoBackups) if !backups.is_empty() => Vec::new(),
            opened => opened?,
        };
        let (mut unreadable, mut is_any_readable) = (None, false);
        for OpenRepository {
            owner, repository, ..
        } in opened
        {
            let listed = match self.list_restorable(&repository).await {
                Ok(listed) => listed,
                Err(error) => {
                    unreadable = Some(error);
                    continue;
                }
            };
            is_any_readable |= !listed.is_empty();
            if let Some(destination) = destination.clone().filter(|_| location.as_of().is_none()) {
                self.adopt_repository(
                    (owner.id, &owner.name),
                    destination,
                    &repository.password,
                    &listed,
                );
            }
            let ids: BTreeSet<&String> = listed.iter().map(|backup| &backup.id).collect();
            backups.retain(|(backup, ..)| !ids.contains(&backup.id));
            backups.extend(
                listed
                    .into_iter()
                    .map(|backup| (backup, owner.id, owner.name.clone())),
            );
        }
        if let Some(error) = unreadable.filter(|_| !is_any_readable) {
            return Err(error);
        }
        api::sort_backups(&mut backups, |(backup, ..)| backup.order());
        Ok(backups
            .iter()
            .map(|(backup, owner, name)| backup.to_api(*owner, name))
            .collect())
    }

    /// Lists the backups in a repository, newest first, except those that are known to be damaged or were deleted.
    async fn list_restorable(&self, repository: &ResticRepository) -> Result<Vec<StoredBackup>, BackupError> {
        let mut backups = repository.stored_backups().await?;
        // An earlier state is wanted precisely for what has been deleted or damaged since.
        if matches!(repository.location, RepositoryLocation::Locked(_)) {
            return Ok(backups);
        }

        let host = self.replication.host_id();
        backups.retain(|backup| !self.catalog.is_unrestorable(backup, host));
        let settings = lock(&self.settings);
        for own in &settings.repositories {
            let damaged = own.state.integrity.damaged_backups();
            backups.retain(|backup| damaged.iter().all(|damaged| damaged.backup != backup.id));
        }
        Ok(backups)
    }

    /// Queues the restore of one instance.
    ///
    /// # Errors
    /// Fails if the instance is queued already, the name is taken, the instance runs on another host, or the
    /// repository cannot be opened.
    pub async fn restore(&self, request: impl Into<api::RestoreOptions>) -> Result<(), BackupError> {
        let request = request.into();
        self.check_restore(&request).await?;

        let restore = self.prepare_restore(request).await?;
        self.enqueue_restores(vec![restore])
    }

    async fn check_restore(&self, request: &api::RestoreOptions) -> Result<(), BackupError> {
        if let Some(name) = &request.new_name {
            check_name(name).map_err(|rule| ReplicationError::from(InstanceError::from(rule)))?;
            let check_name_is_free =
                |records: &InstanceRecords| self.instances.check_name_unused(Uuid::nil(), name, records);
            (self.instances.registry.read(check_name_is_free).await).map_err(ReplicationError::from)?;
        } else if self.replication.replicas.get(request.instance).is_some() {
            return Err(BackupError::OwnedByAnotherHost);
        } else {
            self.replication.ensure_no_live_owner(request.instance).await?;
        }

        let chosen = request.storages.iter().chain([&request.storage]).flatten();
        for storage in chosen.filter_map(|name| api::storage_choice::parse_name(name)) {
            let pools = self.instances.files.storages();
            if pools.ceph(storage)?.is_none() {
                pools.data_dir(storage)?;
            }
        }
        Ok(())
    }
}

/// Returns the target that a location names, or `None` for the default location.
fn location_destination(location: &BackupLocation) -> Option<BackupDestination> {
    if let Some((target, _)) = location.as_of() {
        return Some(BackupDestination::remote(target));
    }
    (location.folder.is_some() || location.machine.is_some()).then(|| BackupDestination {
        folder: location.folder.clone().unwrap_or_default(),
        machine: location.machine,
    })
}

/// Returns the error that postpones the backup of a migrating instance.
fn migration_conflict(record: &InstanceRecord) -> Option<BackupError> {
    record.active_migration().map(|_| BackupError::Migrating {
        name: record.spec.name.clone(),
    })
}

/// Returns the target that a configuration selects for the backups of host `owner`.
fn configured_target(destination: &BackupDestination, owner: Uuid) -> BackupTarget {
    match (destination.machine, destination.remote_target()) {
        (Some(target_host), _) => BackupTarget::Host { target_host, owner },
        (None, Some(target)) => BackupTarget::Remote { target, owner },
        (None, None) => BackupTarget::in_dir(Path::new(&destination.folder), owner),
    }
}

/// Fails if the destination is a mount point without its disk or share. A repository there would fill the host's own
/// disk, be lost with it, and disappear when the share is mounted.
async fn ensure_is_mounted(destination: &BackupDestination) -> Result<(), BackupError> {
    let dir = destination.folder.clone();
    let path = PathBuf::from(&dir);
    if with_io_timeout(move || is_bare_mount_point(&path, &MOUNT_LOCATIONS)).await? {
        return Err(BackupError::NotMounted { dir });
    }
    Ok(())
}

/// Runs blocking I/O on the backup target with a timeout, because a disk or share can hang forever.
async fn with_io_timeout<T: Send + 'static>(
    operation: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackupError> {
    let result = tokio::time::timeout(TARGET_IO_TIMEOUT, spawn_blocking_thread(operation)).await;
    Ok(result.map_err(|_| BackupError::TargetUnresponsive)??)
}
/// Returns whether a missing target directory may be created. Its parent must exist, and it must be outside
/// the usual mount locations, where a missing directory means that a disk or share is not mounted.
fn may_create_dir(dir: &Path) -> bool {
    dir.parent().is_some_and(Path::is_dir) && !MOUNT_LOCATIONS.iter().any(|mount| dir.starts_with(mount))
}

/// Returns whether `dir` is an empty directory in one of `locations`, with nothing mounted on it or on the way to it.
fn is_bare_mount_point(dir: &Path, locations: &[&str]) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    let location = locations.iter().find(|location| dir.starts_with(location));
    let outside = location.and_then(|location| Path::new(location).parent());
    outside.is_some_and(|outside| device(outside) == device(dir))
        && fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_dir_is_not_created_at_mount_points() {
        let dir = tempfile::tempdir().unwrap();
        assert!(may_create_dir(&dir.path().join("backups")));
        assert!(
            !may_create_dir(&dir.path().join("deep/backups")),
            "a missing parent suggests a typo"
        );
        assert!(!may_create_dir(Path::new("/mnt/usb")));
    }

    #[test]
    fn only_an_empty_directory_in_a_mount_location_is_a_bare_mount_point() {
        let root = tempfile::tempdir().unwrap();
        let (location, dir) = (root.path().join("mnt"), root.path().join("mnt/nas"));
        let locations = [location.to_str().unwrap()];
        fs::create_dir_all(&dir).unwrap();
        assert!(is_bare_mount_point(&dir, &locations));
        assert!(!is_bare_mount_point(&dir, &[]));
        fs::create_dir(dir.join("millpond-backups")).unwrap();
        assert!(!is_bare_mount_point(&dir, &locations));
    }
}
