//! What a host stores about its own repositories: their password, and the target and state of each.

use std::collections::BTreeMap;

use api::{ApiError, BackupConfig, BackupDestination, BackupJob, Mib, Timestamp};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::integrity_state::IntegrityState;
use super::restore_queue::PendingRestore;
use crate::state::db::InstanceRecord;
use crate::sys::clock::now;

/// The format version of the settings file.
pub const VERSION: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct InstanceBackupState {
    /// Written only up to 0.4.0: the last successful backup under the host's own settings.
    pub taken_at: Option<Timestamp>,
    /// Written only up to 0.4.0: the last other successful backup.
    #[serde(default)]
    pub job_taken_at: Option<Timestamp>,
    /// Point in time of the last successful backup.
    #[serde(default)]
    pub newest_at: Option<Timestamp>,
    /// Sequence number of that backup.
    #[serde(default)]
    pub sequence: u64,
    /// The instance's ownership epoch at the last attempt.
    #[serde(default)]
    pub epoch: Option<u32>,
    /// New data that the last backup added to the repository.
    pub added: Mib,
    /// Total size of this backup.
    #[serde(default)]
    pub size: Mib,
    /// Whether a user has requested another backup since.
    #[serde(default)]
    pub is_due: bool,
    /// Whether the repository was repaired since the last backup.
    #[serde(default)]
    pub needs_full_read: bool,
    /// Error of the last attempt.
    #[serde(rename = "problem")]
    pub last_error: Option<ApiError>,
}

impl InstanceBackupState {
    /// Returns the point in time of the last successful backup.
    pub fn last_taken_at(&self) -> Option<Timestamp> {
        self.newest_at.or(self.taken_at.max(self.job_taken_at))
    }

    /// Returns whether the last attempt was in the instance's present stay on this host.
    pub fn is_of(&self, record: &InstanceRecord) -> bool {
        self.epoch.is_none_or(|epoch| epoch == record.intent.epoch)
    }
}

/// Where one of a host's repositories is, and the key that opens it without the host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetConfig {
    pub destination: BackupDestination,
    pub recovery_key: String,
}

impl TargetConfig {
    pub fn from_job(job: &BackupJob) -> Self {
        Self {
            destination: job.spec.target.clone(),
            recovery_key: job.recovery_key.clone(),
        }
    }
}

/// Where a host writes the pool's backup. A deleted job's targets stay listed until they have learned of the deletion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PoolBackupTargets {
    pub pool: Uuid,
    pub targets: Vec<TargetConfig>,
}

/// What a host remembers of one of its repositories.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RepositoryState {
    /// Whether the target shared a file system with the state directory at the last write.
    #[serde(default)]
    pub is_on_own_disk: bool,
    /// When backups to the target were enabled.
    #[serde(rename = "begun_at")]
    pub enabled_at: Timestamp,
    #[serde(rename = "tidied_at")]
    pub pruned_at: Timestamp,
    #[serde(rename = "stands")]
    pub instances: BTreeMap<Uuid, InstanceBackupState>,
    #[serde(default)]
    pub integrity: IntegrityState,
}

/// A repository that a host has set up for its jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OwnRepository {
    pub config: TargetConfig,
    pub state: RepositoryState,
}

/// The contents of `backups.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredSettings", into = "StoredSettings")]
pub struct BackupSettings {
    /// The own settings that a release up to 0.4.0 has stored. They [become the host's job](crate::host_job).
    pub unconverted: Option<BackupConfig>,
    /// One for each target, in the order in which they were set up.
    pub repositories: Vec<OwnRepository>,
    /// The password of all repositories. It is retained while backups are disabled, so that they can be enabled again.
    pub password: String,
    pub restore_queue: Vec<PendingRestore>,
    pub pool_backup: Option<PoolBackupTargets>,
}

/// The first repository is where releases up to 0.4.0 have their only one, so such an agent can be put back.
#[derive(Serialize, Deserialize)]
struct StoredSettings {
    version: u32,
    keep: Option<BackupConfig>,
    #[serde(default)]
    job_target: Option<TargetConfig>,
    password: String,
    #[serde(flatten)]
    first_state: RepositoryState,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_repositories: Vec<OwnRepository>,
    #[serde(default)]
    returning: Vec<PendingRestore>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pool_backup: Option<PoolBackupTargets>,
}

impl From<StoredSettings> for BackupSettings {
    fn from(stored: StoredSettings) -> Self {
        // The repository of the own settings is set up already. It keeps its state, so nothing is backed up anew.
        let of_own_settings = stored.keep.as_ref().map(|config| TargetConfig {
            destination: config.destination(),
            recovery_key: config.recovery_key.clone(),
        });
        let state = stored.first_state;
        let first = of_own_settings
            .or(stored.job_target)
            .map(|config| OwnRepository { config, state });

        Self {
            unconverted: stored.keep,
            repositories: first.into_iter().chain(stored.other_repositories).collect(),
            password: stored.password,
            restore_queue: stored.returning,
            pool_backup: stored.pool_backup,
        }
    }
}

impl From<BackupSettings> for StoredSettings {
    fn from(settings: BackupSettings) -> Self {
        let mut repositories = settings.repositories.into_iter();
        let (job_target, first_state) = repositories
            .next()
            .map(|first| (first.config, first.state))
            .unzip();

        Self {
            version: VERSION,
            keep: settings.unconverted,
            job_target,
            password: settings.password,
            first_state: first_state.unwrap_or_default(),
            other_repositories: repositories.collect(),
            returning: settings.restore_queue,
            pool_backup: settings.pool_backup,
        }
    }
}

impl BackupSettings {
    /// Returns the settings for a host that has never made backups.
    pub fn with_new_password() -> Self {
        Self {
            password: URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>()),
            ..Self::placeholder()
        }
    }

    /// Stands in while the real settings are unreadable. It has no password, and is never saved.
    pub fn placeholder() -> Self {
        Self {
            unconverted: None,
            repositories: Vec::new(),
            password: String::new(),
            restore_queue: Vec::new(),
            pool_backup: None,
        }
    }

    /// Returns the part that cannot be recreated, without history or work in progress.
    pub fn configuration(&self) -> Self {
        let without_history = |repository: &OwnRepository| OwnRepository {
            config: repository.config.clone(),
            // Without the time of a prune, a check is due as soon as this copy is used.
            state: RepositoryState {
                enabled_at: repository.state.enabled_at,
                ..RepositoryState::default()
            },
        };

        Self {
            unconverted: self.unconverted.clone(),
            repositories: self.repositories.iter().map(without_history).collect(),
            password: self.password.clone(),
            ..Self::placeholder()
        }
    }

    pub fn state_at(&self, target: &BackupDestination) -> Option<&RepositoryState> {
        let mut repositories = self.repositories.iter();
        let repository = repositories.find(|repository| repository.config.destination == *target)?;
        Some(&repository.state)
    }

    pub fn repository_at_mut(&mut self, target: &BackupDestination) -> Option<&mut OwnRepository> {
        let mut repositories = self.repositories.iter_mut();
        repositories.find(|repository| repository.config.destination == *target)
    }

    pub fn instance_at(&self, target: &BackupDestination, id: Uuid) -> Option<&InstanceBackupState> {
        self.state_at(target)?.instances.get(&id)
    }

    /// Returns an instance's state in each repository that has one.
    pub fn states_of(&self, id: Uuid) -> impl Iterator<Item = &InstanceBackupState> {
        let repositories = self.repositories.iter();
        repositories.filter_map(move |repository| repository.state.instances.get(&id))
    }
}

/// Returns whether `interval_ms` has passed since `last`. Also true if `last` is in the future, which means
/// that the clock was set back.
pub fn has_elapsed(last: Timestamp, interval_ms: i64) -> bool {
    let elapsed_ms = now().unix_ms() - last.unix_ms();
    elapsed_ms >= interval_ms || elapsed_ms < 0
}
