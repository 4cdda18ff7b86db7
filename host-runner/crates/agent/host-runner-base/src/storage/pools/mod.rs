//! Storage pools: additional locations for instance disks, such as a second local disk, a network share
//! mounted on several hosts, or an RBD pool of a Ceph cluster.
//!
//! I/O on an unreachable file server can block indefinitely. Each storage pool is therefore probed
//! periodically on its own thread, and all other code reads the cached result. A storage pool that stops
//! responding is marked unavailable. Its data is unaffected, and it is used again as soon as it responds.

mod definition;
mod layout;
mod local;
mod membership;
mod on_disks;
mod probe;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{ApiError, CephHealth, CephStorage, ErrorCode, Mib, STORAGES_MAX, ShareProtocol, StorageKind};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

#[doc(hidden)]
pub use self::definition::StorageDefinition;
use self::layout::UnsuitableDirectory;
pub use self::layout::{instance_disk_dir, list_instance_disk_dirs, read_heartbeat, write_heartbeat};
pub use self::local::LocalStorages;
pub use self::membership::RemovedStorage;
use self::probe::{CEPH_POLL_INTERVAL, Measurement, ProbeOutcome};
use self::secrets::SecretStore;
use crate::state::db::InstanceRecord;
use crate::state::registry::{InstanceRecords, InstanceRegistry};
use crate::storage::ceph::{AttachError, CephPool, InvalidSettings};
use crate::storage::physical::{DiskError, DiskVolume};
use crate::storage::share::{InvalidShare, MountError, MountPoint, Share};
use crate::sys::blocking::{BlockingTask, BlockingTaskError, spawn_blocking_thread};
use crate::sys::fs::{FileError, StorageUnavailable, file_error};
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// File in the state directory that lists the storage pools.
const CONFIG_FILE: &str = "storages.json";
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which a pending probe marks the storage pool unavailable. A busy file server, or a disk that
/// has to spin up, takes a few seconds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(12);
/// The same for Ceph. Its probe has deadlines of its own, and normally fails sooner, with a cause.
const CEPH_PROBE_TIMEOUT: Duration = Duration::from_secs(45);
/// Time without a heartbeat on shared storage after which a host is considered down. Covers several probe
/// intervals.
pub const STORAGE_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which agent startup waits for the first probes.
const STARTUP_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maps each storage pool's name to this host's instances that have disks in it.
type InstancesByStorage = BTreeMap<String, BTreeSet<Uuid>>;

/// Failure to add or remove a storage pool.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The directory cannot hold disks.
    #[error("{} cannot hold disks: {}", path.display(), unfit.problem)]
    Unsuitable {
        path: PathBuf,
        unfit: UnsuitableDirectory,
    },
    /// The host already has the maximum number of storage pools.
    #[error("this host already has the maximum of {STORAGES_MAX} storage pools")]
    TooMany,
    /// Instances have disks in the storage pool.
    #[error(
        "{} on {name}: move the data with `millpondctl storage evacuate` or `hardware move-disk`, or delete it",
        format_disk_owners(instances)
    )]
    InUse {
        /// Name of the storage pool.
        name: String,
        /// Names of the instances.
        instances: Vec<String>,
    },
    /// The host has no storage pool of this name.
    #[error("this host has no storage named {name:?}; `millpondctl storage list` shows them")]
    Unknown { name: String },
    /// The storage pool cannot hold every kind of data.
    #[error(
        "{name} cannot be the default storage, because replicas and images need a folder or an NFS share; \
         name it for each disk instead"
    )]
    UnfitForDefault { name: String },
    /// The storage pool takes no new data.
    #[error("{name} is closed to new data for its evacuation; `millpondctl storage reopen {name}` opens it")]
    Evacuated { name: String },
    /// A new storage pool cannot have this name.
    #[error(
        "{name:?} cannot name a new storage: use a name that this host does not have yet, of lower-case letters, digits and hyphens"
    )]
    UnusableName { name: String },
    /// A physical disk cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The settings for a Ceph pool are incomplete or malformed.
    #[error(transparent)]
    CephSettings(#[from] InvalidSettings),
    /// The host cannot use a Ceph pool.
    #[error("cannot use Ceph pool {pool}: {error}")]
    Ceph { pool: String, error: AttachError },
    /// The storage pool has no key to replace.
    #[error("this host has no Ceph storage pool named {name}")]
    NotCeph { name: String },
    /// The settings for a share are malformed.
    #[error(transparent)]
    ShareSettings(#[from] InvalidShare),
    /// A share cannot be mounted or unmounted.
    #[error(transparent)]
    Mount(#[from] MountError),
    /// A check could not be run.
    #[error(transparent)]
    Task(#[from] BlockingTaskError),
    /// The list of storage pools cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
}

fn format_disk_owners(instances: &[String]) -> String {
    let verb = if instances.len() == 1 {
        "has a disk"
    } else {
        "have disks"
    };
    format!("{} {verb}", instances.join(", "))
}

impl StorageError {
    /// Converts this to an API error.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::Unsuitable { path, unfit } => {
                let error = ApiError::new(ErrorCode::StorageUnfit, message)
                    .with("path", path.display().to_string())
                    .with("remedy", unfit.remedy);
                match &unfit.owner {
                    Some(owner) => error.with("why", "anothers").with("owner", owner.as_str()),
                    None => error,
                }
            }
            Self::TooMany => {
                let max = u32::try_from(STORAGES_MAX).unwrap_or(u32::MAX);
                ApiError::new(ErrorCode::OutOfRange, message)
                    .with("field", "storages")
                    .with("value", max.saturating_add(1))
                    .with("min", 0)
                    .with("max", max)
            }
            Self::InUse { name, instances } => ApiError::new(ErrorCode::StorageInUse, message)
                .with("storage", name.as_str())
                .with("instances", instances.join(", ")),
            Self::Unknown { .. } | Self::UnfitForDefault { .. } | Self::Evacuated { .. } => {
                ApiError::new(ErrorCode::InvalidName, message).with("field", "storage")
            }
            Self::UnusableName { .. } => ApiError::new(ErrorCode::InvalidName, message).with("field", "name"),
            Self::Disk(error) => error.to_api(),
            Self::CephSettings(error) => error.to_api(),
            Self::Ceph { pool, error } => error.to_api(pool),
            Self::NotCeph { .. } => ApiError::new(ErrorCode::MalformedRequest, message).with("field", "name"),
            Self::ShareSettings(error) => error.to_api(),
            Self::Mount(error) => error.to_api(),
            Self::Task(_) => ApiError::new(ErrorCode::Internal, message),
            Self::File(error) => error.to_api(),
        }
    }
}

/// The persisted configuration of a storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StorageConfig {
    id: Uuid,
    name: String,
    /// The directory. For Ceph it is a label, which an older agent treats as a directory that is not mounted.
    path: PathBuf,
    /// The share that the agent mounts at `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    share: Option<Share>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ceph: Option<CephPool>,
    /// The file system on a physical disk that the agent mounts at `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    disk: Option<DiskVolume>,
    /// Whether it takes no new data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_evacuated: bool,
    /// At most one storage pool is the default. Without one, the local disk is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_default: bool,
}

impl StorageConfig {
    fn mount_point(&self) -> Option<MountPoint> {
        (self.share.is_some() || self.disk.is_some()).then(|| MountPoint::at(&self.path))
    }

    /// Returns the location as the administrator entered it.
    fn location(&self) -> PathBuf {
        self.share
            .as_ref()
            .map_or_else(|| self.path.clone(), |share| share.source().into())
    }
}

/// What provides a storage pool's space.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StorageBackend {
    #[default]
    Directory,
    /// A directory on which the agent mounts this share.
    Share(Share),
    /// An RBD pool, which has no directory.
    Ceph(CephStatus),
}

/// An RBD pool and the health of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CephStatus {
    pub pool: CephPool,
    /// `None` while the storage pool is unavailable.
    pub health: Option<CephHealth>,
}

impl StorageBackend {
    /// Returns the type of the storage pool.
    pub fn kind(&self) -> StorageKind {
        match self {
            Self::Directory => StorageKind::Directory,
            Self::Share(share) if share.protocol == ShareProtocol::Nfs => StorageKind::Nfs,
            Self::Share(_) => StorageKind::Smb,
            Self::Ceph(_) => StorageKind::Ceph,
        }
    }

    /// Returns the share that the agent mounts.
    pub fn source(&self) -> Option<String> {
        match self {
            Self::Share(share) => Some(share.source()),
            Self::Directory | Self::Ceph(_) => None,
        }
    }

    /// Returns what the API shows of a Ceph pool.
    pub fn ceph_to_api(&self) -> Option<CephStorage> {
        let Self::Ceph(CephStatus { pool, health }) = self else {
            return None;
        };
        Some(CephStorage {
            fsid: pool.fsid,
            monitors: pool.monitors.iter().map(ToString::to_string).collect(),
            pool: pool.pool.clone(),
            user: pool.user.clone(),
            health: health.clone(),
        })
    }
}

/// Capacity and usage of a storage pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageSpace {
    /// Size of the file system.
    pub total: Mib,
    /// Free space on the file system.
    pub available: Mib,
    /// Space used by this host's instances.
    pub occupied: Mib,
}

/// The last known status of a storage pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageStatus {
    pub id: Uuid,
    pub name: String,
    /// The directory, or only a label for Ceph.
    pub path: PathBuf,
    pub backend: StorageBackend,
    pub is_default: bool,
    /// Whether it takes no new data.
    pub is_evacuated: bool,
    /// Whether it is a file system of its own inside this host.
    pub is_local: bool,
    /// Why the storage pool is unavailable; `None` if it is usable.
    pub problem: Option<String>,
    /// Result of the last successful probe.
    pub space: StorageSpace,
}

impl StorageStatus {
    /// Returns the RBD pool, if this is a Ceph storage pool.
    pub fn ceph(&self) -> Option<&CephPool> {
        match &self.backend {
            StorageBackend::Ceph(status) => Some(&status.pool),
            StorageBackend::Directory | StorageBackend::Share(_) => None,
        }
    }

    /// Fails with the reason if the storage pool is unavailable.
    pub fn ensure_available(&self) -> Result<(), FileError> {
        let Some(problem) = self.problem.clone() else {
            return Ok(());
        };
        let storage = self.name.clone();
        let cause = std::io::Error::other(StorageUnavailable { storage, problem });
        Err(file_error("use", &self.path)(cause))
    }
}

/// A storage pool's configuration and probe state.
#[derive(Debug)]
struct StorageEntry {
    config: StorageConfig,
    /// Result of the last successful probe.
    measurement: Measurement,
    /// Minimum time between the last probe and the next one.
    pause: Duration,
    /// When the last probe completed.
    last_probed_at: Option<Instant>,
    /// The error of the last probe, if it failed.
    last_error: Option<String>,
    /// When the pending probe started, if there is one.
    probe_started_at: Option<Instant>,
}

impl StorageEntry {
    fn new(config: StorageConfig) -> Self {
        Self {
            config,
            measurement: Measurement::default(),
            pause: Duration::ZERO,
            last_probed_at: None,
            last_error: None,
            probe_started_at: None,
        }
    }

    /// Returns the entry of a storage pool that has just been measured.
    fn verified(config: StorageConfig, measurement: Measurement, now: Instant) -> Self {
        Self {
            measurement,
            pause: if config.ceph.is_some() {
                CEPH_POLL_INTERVAL
            } else {
                Duration::ZERO
            },
            last_probed_at: Some(now),
            ..Self::new(config)
        }
    }

    fn is_probe_due(&self, now: Instant) -> bool {
        let has_paused = |since: Instant| now.saturating_duration_since(since) >= self.pause;
        self.probe_started_at.is_none() && self.last_probed_at.is_none_or(has_paused)
    }

    /// Returns why the storage pool is unavailable.
    fn problem(&self, now: Instant) -> Option<String> {
        let timeout = if self.config.ceph.is_some() {
            CEPH_PROBE_TIMEOUT
        } else {
            PROBE_TIMEOUT
        };
        let elapsed = |since: Instant| now.saturating_duration_since(since);
        match (self.last_probed_at, self.probe_started_at) {
            (_, Some(started)) if elapsed(started) >= timeout => Some(format!(
                "it has not responded for {} s",
                elapsed(started).as_secs()
            )),
            (None, _) => Some("it has not responded yet".to_owned()),
            (Some(_), _) => self.last_error.clone(),
        }
    }

    fn status(&self, now: Instant, state_space: Option<&String>) -> StorageStatus {
        let problem = self.problem(now);
        let backend = match (&self.config.ceph, &self.config.share) {
            (Some(pool), _) => StorageBackend::Ceph(CephStatus {
                pool: pool.clone(),
                health: self.measurement.ceph_health.clone().filter(|_| problem.is_none()),
            }),
            (None, Some(share)) => StorageBackend::Share(share.clone()),
            (None, None) => StorageBackend::Directory,
        };
        StorageStatus {
            id: self.config.id,
            name: self.config.name.clone(),
            path: self.config.path.clone(),
            backend,
            is_default: self.config.is_default,
            is_evacuated: self.config.is_evacuated,
            is_local: self.config.share.is_none()
                && (self.measurement.local_space.as_ref()).is_some_and(|space| Some(space) != state_space),
            problem,
            space: self.measurement.space,
        }
    }
}

/// This host's storage pools, not including its local disk.
#[derive(Debug, Default)]
pub struct StoragePools {
    /// The persisted list; `None` if nothing is persisted.
    config_file: Option<StateFile<Vec<StorageConfig>>>,
    secrets: SecretStore,
    state_dir: PathBuf,
    /// The file system of the state directory. A folder on it adds no space.
    state_space: Option<String>,
    entries: Mutex<Vec<StorageEntry>>,
}

impl StoragePools {
    /// Loads the configured storage pools. They are unavailable until first probed.
    pub fn open(state_dir: &Path) -> Result<Self, FileError> {
        // Without the list, disks in these pools would appear to be missing, and a failover would prefer
        // older replicas to them.
        let remedy = "repair the file, or remove it and add each storage pool again under its old name; the disks are unaffected";
        let config_file = StateFile::declare(
            state_dir.join(CONFIG_FILE),
            1,
            OnCorruption::Fail { remedy },
            BackupClass::Saved(api::PoolBackupPart::Storages),
        );
        let mut configs: Vec<StorageConfig> = config_file.load()?.unwrap_or_default();
        let secrets = SecretStore::open(state_dir);
        for config in &mut configs {
            if let Some(pool) = &mut config.ceph {
                pool.key_file = secrets.ceph_key(config.id, &pool.user);
            }
        }
        Ok(Self {
            secrets,
            state_dir: state_dir.to_owned(),
            state_space: layout::local_space(state_dir),
            config_file: Some(config_file),
            entries: Mutex::new(configs.into_iter().map(StorageEntry::new).collect()),
        })
    }

    fn entries(&self) -> MutexGuard<'_, Vec<StorageEntry>> {
        // A panic cannot leave the list inconsistent, so a poisoned lock is safe to use.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, entries: &[StorageEntry]) -> Result<(), FileError> {
        let Some(config_file) = &self.config_file else {
            return Ok(());
        };
        config_file.save(&entries.iter().map(|entry| entry.config.clone()).collect())
    }

    /// Returns the last known status of all storage pools, sorted by name.
    pub fn list(&self) -> Vec<StorageStatus> {
        let now = Instant::now();
        let mut statuses: Vec<_> = self
            .entries()
            .iter()
            .map(|entry| entry.status(now, self.state_space.as_ref()))
            .collect();
        statuses.sort_by(|left, right| left.name.cmp(&right.name));
        statuses
    }

    /// Returns the host names or addresses of the file servers and Ceph monitors, available or not.
    pub fn servers(&self) -> Vec<String> {
        let mut servers = Vec::new();
        for entry in &*self.entries() {
            let monitors = entry.config.ceph.iter().flat_map(|pool| &pool.monitors);
            servers.extend(monitors.map(|monitor| monitor.host.clone()));
            servers.extend(entry.config.share.iter().map(|share| share.server().to_owned()));
        }
        servers
    }

    fn find_config(&self, is_match: impl Fn(&StorageConfig) -> bool) -> Option<StorageConfig> {
        let entries = self.entries();
        entries
            .iter()
            .map(|entry| &entry.config)
            .find(|config| is_match(config))
            .cloned()
    }

    /// Returns where a storage pool's secret is stored, if it has one.
    fn secret_path(&self, config: &StorageConfig) -> PathBuf {
        match &config.ceph {
            Some(pool) => pool.key_file.clone(),
            None => self.secrets.share_credentials(config.id),
        }
    }

    /// Returns a storage pool's last known status. An unknown one is unavailable.
    fn status(&self, name: &str) -> StorageStatus {
        let found = self.list().into_iter().find(|status| status.name == name);
        found.unwrap_or_else(|| StorageStatus {
            id: Uuid::nil(),
            name: name.to_owned(),
            path: PathBuf::from(name),
            backend: StorageBackend::Directory,
            is_default: false,
            is_evacuated: false,
            is_local: false,
            problem: Some("it is not configured on this host".to_owned()),
            space: StorageSpace::default(),
        })
    }

    /// Fails if a storage pool is unknown or unavailable.
    pub fn ensure_available(&self, name: &str) -> Result<(), FileError> {
        self.status(name).ensure_available()
    }

    /// Returns the directory that holds a storage pool's disks and images.
    ///
    /// # Errors
    /// Fails if the pool is unknown, unavailable or on Ceph.
    pub fn data_dir(&self, name: &str) -> Result<PathBuf, FileError> {
        let status = self.status(name);
        status.ensure_available()?;
        if status.ceph().is_some() {
            let reason = format!("storage {name} holds RBD images, not files");
            let cause = std::io::Error::new(std::io::ErrorKind::Unsupported, reason);
            return Err(file_error("use", &status.path)(cause));
        }
        Ok(layout::data_dir(&status.path))
    }

    /// Returns a storage pool's RBD pool, or `None` if it is unknown or not on Ceph.
    ///
    /// # Errors
    /// Fails if it is on Ceph and unavailable.
    pub fn ceph(&self, name: &str) -> Result<Option<CephPool>, FileError> {
        let status = self.status(name);
        let pool = status.ceph().cloned();
        pool.map(|pool| status.ensure_available().map(|()| pool))
            .transpose()
    }

    /// Returns whether any storage pool is on Ceph.
    pub fn has_ceph(&self) -> bool {
        self.find_config(|config| config.ceph.is_some()).is_some()
    }

    /// Returns a storage pool's RBD pool, available or not.
    pub fn ceph_config(&self, name: &str) -> Option<CephPool> {
        self.find_config(|config| config.name == name)?.ceph
    }

    /// Returns this host's name for a Ceph storage pool, and its RBD pool, available or not.
    pub fn ceph_by_id(&self, id: Uuid) -> Option<(String, CephPool)> {
        let config = self.find_config(|config| config.id == id)?;
        Some((config.name, config.ceph?))
    }

    /// Returns whether a storage pool is on Ceph, available or not.
    pub fn is_ceph(&self, name: &str) -> bool {
        self.ceph_config(name).is_some()
    }

    /// Measures a storage pool's current free space; for Ceph, returns the result of the last poll. Fails if
    /// the pool is unknown or unavailable.
    pub fn measure(&self, name: &str) -> Result<StorageSpace, FileError> {
        if self.ceph(name)?.is_some() {
            return Ok(self.status(name).space);
        }
        let dir = self.data_dir(name)?;
        layout::measure_space(&dir).map_err(file_error("measure", &dir))
    }

    /// Probes every storage pool whose probe is due. The returned future completes when those probes
    /// have.
    ///
    /// `instances` lists this host's instances in each pool. `heartbeat_host` returns this host's id for the
    /// pools that need a heartbeat.
    fn probe_all(
        self: &Arc<Self>,
        instances: &InstancesByStorage,
        heartbeat_host: &dyn Fn(&str) -> Option<Uuid>,
    ) -> impl Future<Output = ()> + use<> {
        let now = Instant::now();
        let mut due = Vec::new();
        for entry in self.entries().iter_mut().filter(|entry| entry.is_probe_due(now)) {
            entry.probe_started_at = Some(now);
            due.push(entry.config.clone());
        }
        let start_probe = |config: StorageConfig| {
            let (this, instances) = (
                Arc::clone(self),
                instances.get(&config.name).cloned().unwrap_or_default(),
            );
            let heartbeat_host = heartbeat_host(&config.name);
            spawn_blocking_thread(move || {
                let outcome = probe::run(&config, &this.secret_path(&config), &instances, heartbeat_host);
                this.record_probe(config.id, now, outcome);
                // The probe may have mounted a share that was removed meanwhile.
                if let Some(mount_point) = config.mount_point()
                    && this.find_config(|current| current.path == config.path).is_none()
                    && let Err(error) = mount_point.release()
                {
                    tracing::warn!(%error, "a removed share stays mounted");
                }
            })
        };
        let probes: Vec<BlockingTask<()>> = due.into_iter().map(start_probe).collect();
        async move {
            for probe in probes {
                let _panicked = probe.await;
            }
        }
    }

    /// Runs the first probes and waits briefly for them, because instances are about to start.
    pub async fn probe_at_startup(self: &Arc<Self>) {
        let probes = self.probe_all(&InstancesByStorage::new(), &|_| None);
        if tokio::time::timeout(STARTUP_PROBE_TIMEOUT, probes).await.is_err() {
            tracing::warn!("a storage pool is not responding; instances with disks in it will wait");
        }
    }

    /// Probes the storage pools periodically until cancelled.
    pub async fn run(
        self: Arc<Self>,
        registry: Arc<InstanceRegistry>,
        host_id: Uuid,
        cancel: CancellationToken,
    ) {
        let mut schedule = Periodic::fixed_rate(PROBE_INTERVAL, &cancel);
        while schedule.next_pass().await {
            if self.entries().is_empty() {
                continue;
            }
            let group_instances = |records: &InstanceRecords| {
                (
                    instances_by_storage(records, |_| true),
                    instances_by_storage(records, InstanceRecord::may_be_running),
                )
            };
            let (instances, running) = registry.read(group_instances).await;
            // Do not wait: the next round skips pools whose probe is still pending. Write heartbeats only to
            // pools with running instances, so that an idle disk can spin down.
            drop(self.probe_all(&instances, &|name| running.contains_key(name).then_some(host_id)));
        }
    }

    fn record_probe(&self, id: Uuid, started_at: Instant, outcome: ProbeOutcome) {
        let mut entries = self.entries();
        // If the settings were replaced during the probe, its outcome says nothing about the new ones.
        let is_probed =
            |entry: &&mut StorageEntry| entry.config.id == id && entry.probe_started_at == Some(started_at);
        let Some(entry) = entries.iter_mut().find(is_probed) else {
            return;
        };
        let was_unavailable = entry.problem(Instant::now()).is_some();
        (entry.probe_started_at, entry.last_probed_at) = (None, Some(Instant::now()));
        let (storage, path) = (entry.config.name.as_str(), entry.config.path.display());
        entry.pause = outcome.pause;
        match outcome.result {
            Ok(measurement) => {
                if was_unavailable {
                    tracing::info!(storage, %path, "storage pool is available");
                }
                (entry.measurement, entry.last_error) = (measurement, None);
            }
            Err(problem) => {
                if !was_unavailable {
                    tracing::warn!(storage, %path, problem, "storage pool is unavailable");
                }
                entry.last_error = Some(problem);
            }
        }
    }

    /// Returns whether a storage pool with this name is configured, available or not.
    pub fn contains(&self, name: &str) -> bool {
        self.entries().iter().any(|entry| entry.config.name == name)
    }

    /// Returns the path of an image's disk in a storage pool, copying it there under the same name on first
    /// use. `on_progress` can cancel the copy.
    pub fn ensure_image(
        &self,
        storage: &str,
        disk: &Path,
        on_progress: crate::sys::sparse::ProgressCallback<'_>,
    ) -> Result<PathBuf, FileError> {
        layout::ensure_image(&self.data_dir(storage)?, disk, on_progress)
    }
}

fn instances_by_storage(
    records: &InstanceRecords,
    include: impl Fn(&InstanceRecord) -> bool,
) -> InstancesByStorage {
    let mut by_storage = InstancesByStorage::new();
    for record in records.values().filter(|record| include(record)) {
        for storage in record.spec.disks.iter().filter_map(|disk| disk.storage.as_ref()) {
            by_storage.entry(storage.clone()).or_default().insert(record.id);
        }
    }
    by_storage
}

#[cfg(test)]
mod tests;
