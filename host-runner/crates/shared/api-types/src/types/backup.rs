//! Backups: schedule, retention, repository status and restore requests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::backup_job::{BackupDestination, BackupJobStatus, BackupRetention, BackupSelection};
use super::{Mib, Timestamp};
use crate::ApiError;

/// Maximum interval between backups, in hours (one week).
pub const BACKUP_INTERVAL_HOURS_MAX: u32 = 7 * 24;
/// Maximum of each count in a [`BackupRetention`].
pub const BACKUP_RETENTION_MAX: u32 = 1_000;

/// The main settings of a single host's backup job. Body of `PUT /v1/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = KeepBackups)]
pub struct BackupConfig {
    /// Target directory on the host, where another disk or a network share is mounted. Empty if the target is
    /// another host.
    #[serde(default)]
    #[schema(required = false)]
    pub folder: String,
    /// ID of the target host, which must be a peer on the cluster network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine: Option<Uuid>,
    /// Interval between backups, in hours: 1 to 168.
    pub every_hours: u32,
    /// Number of latest backups that are retained. Absent means 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub last: Option<u32>,
    /// Number of hours for which the last backup is retained. Absent means 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hourly: Option<u32>,
    /// Number of days for which the last backup is retained.
    pub daily: u32,
    /// Number of weeks for which the last backup is retained.
    pub weekly: u32,
    /// Number of months for which the last backup is retained.
    pub monthly: u32,
    /// Public recovery key of the pool (`age1…`). The matching private key decrypts the backups without this
    /// host.
    pub recovery_key: String,
    /// Instances to back up. Absent means all current and future instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub only: Option<BackupSelection>,
}

impl BackupConfig {
    /// Returns where the backups are written.
    pub fn destination(&self) -> BackupDestination {
        BackupDestination {
            folder: self.folder.clone(),
            machine: self.machine,
        }
    }

    /// Returns the retention policy.
    pub fn retention(&self) -> BackupRetention {
        BackupRetention {
            last: self.last,
            hourly: self.hourly,
            daily: self.daily,
            weekly: self.weekly,
            monthly: self.monthly,
        }
    }
}

/// A new recovery key pair. It is shown only once; no host stores the private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RecoveryKey {
    /// Public key, to configure on the hosts.
    pub public: String,
    /// Private key, for the user to store safely.
    pub private: String,
}

/// Backup status of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceBackup {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// Point in time of the last successful backup. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub taken_at: Option<Timestamp>,
    /// Data that the last successful backup added to the repository, before compression.
    pub added_mib: Mib,
    /// Total size of the last successful backup, which is the space needed to restore it.
    #[serde(default)]
    pub size_mib: Mib,
    /// Whether a backup is overdue, including the first one.
    #[serde(default)]
    pub is_late: bool,
    /// Whether the instance is excluded from backups.
    #[serde(default)]
    pub is_left_out: bool,
    /// Error of the last attempt. The backup is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The state of its restore tests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restore_test: Option<super::RestoreTestStatus>,
}

/// Progress of a running backup or restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = BackupWork)]
pub struct BackupProgress {
    /// Instance name.
    pub name: String,
    /// True for a restore, false for a backup.
    pub is_restore: bool,
    /// Progress from 0 to 100, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
}

/// The restore of an instance that already exists, and may run, while its data arrives.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreStatus {
    /// The name of the backup's target. Empty for a moment after the agent has started.
    pub target: String,
    /// The ID of that target, if it is S3-compatible storage or an SFTP server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub remote_target: Option<Uuid>,
    /// Progress from 0 to 100. Absent until the backup is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
    /// Why no data arrives. The agent keeps trying, and pauses the guest while that needs some.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// A failed restore. It can be retried for one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct FailedRestore {
    /// Instance name. Empty if unknown.
    pub name: String,
    /// Cause of the failure.
    pub problem: ApiError,
}

/// Backup status of a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = Backups)]
pub struct BackupStatus {
    /// The main settings of the job that runs only on this host, which `jobs` lists too. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub keep: Option<BackupConfig>,
    /// The pool's backup jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub jobs: Option<Vec<BackupJobStatus>>,
    /// The pool's remote targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub remote_targets: Option<Vec<crate::RemoteTarget>>,
    /// The locks of the remote targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub target_locks: Option<Vec<crate::TargetLockStatus>>,
    /// The host's repositories, one at each target that it backs up to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<RepositoryStatus>>", optional)]
    #[schema(required = false)]
    pub repositories: Vec<RepositoryStatus>,
    /// The target of the first of `repositories`. Absent if the host has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub target: Option<BackupDestination>,
    /// Status of each instance that has a disk.
    pub instances: Vec<InstanceBackup>,
    /// The running backup or restore, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub work: Option<BackupProgress>,
    /// Error of the last failed restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// All failed restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failed: Option<Vec<FailedRestore>>,
    /// Error that prevents pruning old backups in one of `repositories`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub untidy: Option<ApiError>,
    /// Whether one of `repositories` shares a disk with the host's instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub is_on_own_disk: bool,
    /// IDs of the instances whose newest backup is on a target that the host no longer uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub on_earlier_target: Vec<Uuid>,
    /// Whether the pool's latest recovery key does not yet open the newest backup of some instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub needs_earlier_key: bool,
    /// The integrity checks of all `repositories`, combined; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check: Option<RepositoryCheck>,
    /// Why the host cannot read its backup settings, with the remedy. No backups are made meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub settings_problem: Option<ApiError>,
}

impl BackupStatus {
    /// Returns the first target that the host backs up to, whatever the version of its agent.
    pub fn destination(&self) -> Option<BackupDestination> {
        self.target
            .clone()
            .or_else(|| self.keep.as_ref().map(BackupConfig::destination))
    }

    /// Returns the host's repositories, whatever the version of its agent. A host without any has one without a target.
    pub fn list_repositories(&self) -> Vec<RepositoryStatus> {
        if !self.repositories.is_empty() {
            return self.repositories.clone();
        }

        let last_backup = |backup: &InstanceBackup| Some((backup.instance, backup.taken_at?));
        vec![RepositoryStatus {
            target: self.destination().unwrap_or_default(),
            is_on_own_disk: self.is_on_own_disk,
            check: self.check.clone().unwrap_or_default(),
            prune_problem: self.untidy.clone(),
            last_backups: self.instances.iter().filter_map(last_backup).collect(),
        }]
    }

    /// Returns the own backup settings of a 0.4.0 agent. They are no job yet, so no change of the jobs reaches them.
    pub fn settings_outside_jobs(&self) -> Option<&BackupConfig> {
        let mut jobs = self.jobs.iter().flatten();
        let lists_host_jobs = jobs.any(|status| status.job.spec.host.is_some());
        self.keep.as_ref().filter(|_| !lists_host_jobs)
    }
}

/// A host's repository at one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RepositoryStatus {
    /// Where it is.
    pub target: BackupDestination,
    /// Whether it shares a disk with the host's instances, so that one disk failure would lose both.
    pub is_on_own_disk: bool,
    /// The state of its integrity checks.
    pub check: RepositoryCheck,
    /// Error that prevents pruning its old backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub prune_problem: Option<ApiError>,
    /// Point in time of the last backup at this target of each of the host's instances, by instance ID.
    pub last_backups: BTreeMap<Uuid, Timestamp>,
}

/// Body of `POST /v1/backups/instances/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartBackup {
    /// The target of any job that the instance's host runs. It may be omitted if the jobs that select the instance have
    /// one target, or if none selects it and all jobs have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<BackupDestination>,
}

/// The state of a backup repository's integrity checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RepositoryCheck {
    /// When the last check finished; absent before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub checked_at: Option<Timestamp>,
    /// Whether a check or a repair is queued or running.
    pub is_running: bool,
    /// Why the last check or repair could not finish. It is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The damage that was found. It stays until a later check finds none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub damage: Option<RepositoryDamage>,
}

/// Damage that a check found in a backup repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RepositoryDamage {
    /// When it was found.
    pub found_at: Timestamp,
    /// What restic reported.
    pub reason: String,
    /// Whether the damaged files are out of the repository, so that new backups are complete.
    pub is_repaired: bool,
    /// The backups that cannot be restored. `POST /v1/backups/find` omits them.
    pub damaged_backups: Vec<BackupInfo>,
}

/// Location of a backup repository. Body of `POST /v1/backups/find`. Without `folder` and `machine`, it
/// refers to the backups that this host can open without the recovery key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = BackupPlace)]
pub struct BackupLocation {
    /// Directory that contains the backups of one or more hosts, or `target:ID` for a remote target.
    /// `target:ID@TIME`, with a time in RFC 3339 format, is the state in which a locked target was then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub folder: Option<String>,
    /// ID of a host that stores backups for others: this host or a peer on the cluster network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine: Option<Uuid>,
    /// Private recovery key of the pool, to decrypt the backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub key: Option<String>,
}

/// A backup of one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = FoundBackup)]
pub struct BackupInfo {
    /// Backup ID.
    pub backup: String,
    /// ID of the host whose repository has the backup.
    pub machine: Uuid,
    /// Name of that host at the time of the backup.
    pub machine_name: String,
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name at the time of the backup.
    pub name: String,
    /// Point in time that the backup captures.
    pub taken_at: Timestamp,
}

/// A request to restore a backup to a storage pool that the host chooses. Use [`RestoreRequest`] to name one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreBackup {
    /// Backup ID.
    pub backup: String,
    /// ID of the host that made the backup.
    pub machine: Uuid,
    /// ID of the instance that was backed up.
    pub instance: Uuid,
    /// Location of the backup.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupLocation,
    /// Restores to a new instance with this name, which starts with its NICs disconnected. If absent, the backup
    /// replaces the instance, and the original is kept under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub new_name: Option<String>,
}

/// Body of `POST /v1/backups/restore`: a [`RestoreBackup`] with a choice of storage pools.
// The fields are repeated because `serde(flatten)` would accept unknown fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = RestoreBackup)]
pub struct RestoreOptions {
    /// Backup ID.
    pub backup: String,
    /// ID of the host that made the backup.
    pub machine: Uuid,
    /// ID of the instance that was backed up.
    pub instance: Uuid,
    /// Location of the backup.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupLocation,
    /// Restores to a new instance with this name, which starts with its NICs disconnected. If absent, the backup
    /// replaces the instance, and the original is kept under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub new_name: Option<String>,
    /// Storage pool for all of the instance's disks; `default` is the host's own disk. If absent, the host
    /// prefers the disks' original storage pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
    /// The storage pool for each disk, in order, in place of `storage`. `null` leaves a disk to that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Option<String>>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<Option<String>>,
}

impl From<RestoreRequest> for RestoreOptions {
    fn from(request: RestoreRequest) -> Self {
        Self {
            backup: request.backup,
            machine: request.machine,
            instance: request.instance,
            place: request.place,
            new_name: request.new_name,
            storage: request.storage,
            storages: Vec::new(),
        }
    }
}

/// A [`RestoreOptions`] without `storages`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = RestoreBackup)]
pub struct RestoreRequest {
    /// Backup ID.
    pub backup: String,
    /// ID of the host that made the backup.
    pub machine: Uuid,
    /// ID of the instance that was backed up.
    pub instance: Uuid,
    /// Location of the backup.
    #[serde(default)]
    #[schema(required = false)]
    pub place: BackupLocation,
    /// Restores to a new instance with this name, which starts with its NICs disconnected. If absent, the backup
    /// replaces the instance, and the original is kept under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub new_name: Option<String>,
    /// Storage pool for all of the instance's disks; `default` is the host's own disk. If absent, the host
    /// prefers the disks' original storage pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
}

impl From<RestoreBackup> for RestoreRequest {
    fn from(restore: RestoreBackup) -> Self {
        Self {
            backup: restore.backup,
            machine: restore.machine,
            instance: restore.instance,
            place: restore.place,
            new_name: restore.new_name,
            storage: None,
        }
    }
}

/// Body of `PUT /v1/backups/templates`: the user-defined templates of a desktop app, which hosts store with
/// their backups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = KeptTemplates)]
pub struct DesktopTemplates {
    /// Stable ID of the desktop app. The request replaces the templates previously stored under this ID.
    pub desktop: Uuid,
    /// All templates, in the desktop app's own format. Each has an `id`.
    #[schema(value_type = Vec<Object>)]
    pub templates: Vec<Value>,
}

/// Response of `POST /v1/backups/restore/all`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = BroughtBack)]
pub struct RestoreAllResponse {
    /// The restored pool that the host now belongs to. Absent if the host stays in its current pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Names of the instances, which are restored one at a time.
    pub instances: Vec<String>,
    /// Templates that the pool's desktop apps had stored.
    #[schema(value_type = Vec<Object>)]
    pub templates: Vec<Value>,
}

/// A backup repository that a host stores for a peer, as reported over the cluster network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedRepository {
    /// ID of the host that owns the backups.
    pub machine: Uuid,
    /// Whether the repository has been initialized.
    pub has_begun: bool,
    /// Metadata about the owning host, Base64-encoded.
    pub owner: Option<String>,
    /// Repository password, encrypted to the recovery key and Base64-encoded.
    pub password: Option<String>,
}
