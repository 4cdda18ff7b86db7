//! What a host stores about its own repository: the target, the password and the state of each instance.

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
    /// Whether another backup was requested since.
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

/// Where a host's repository is, and the key that opens it without the host.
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

/// The contents of `backups.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupSettings {
    version: u32,
    /// The own settings that a release up to 0.4.0 has stored. They [become the host's job](crate::host_job).
    #[serde(rename = "keep")]
    pub unconverted: Option<BackupConfig>,
    /// The target that was set up for the jobs. `None` if the host makes no backups.
    #[serde(default, rename = "job_target")]
    pub target: Option<TargetConfig>,
    /// The repository password. It is retained while backups are disabled, so that they can be enabled again.
    pub password: String,
    /// Whether the target shared a file system with the state directory at the last write.
    #[serde(default)]
    pub is_on_own_disk: bool,
    /// When backups to the current target were enabled.
    #[serde(rename = "begun_at")]
    pub enabled_at: Timestamp,
    #[serde(rename = "tidied_at")]
    pub pruned_at: Timestamp,
    #[serde(rename = "stands")]
    pub instances: BTreeMap<Uuid, InstanceBackupState>,
    #[serde(rename = "returning", default)]
    pub restore_queue: Vec<PendingRestore>,
    #[serde(default)]
    pub integrity: IntegrityState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_backup: Option<PoolBackupTargets>,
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
            version: VERSION,
            unconverted: None,
            target: None,
            password: String::new(),
            is_on_own_disk: false,
            enabled_at: now(),
            pruned_at: now(),
            instances: BTreeMap::new(),
            restore_queue: Vec::new(),
            integrity: IntegrityState::default(),
            pool_backup: None,
        }
    }

    /// Returns the part that cannot be recreated, without history or work in progress.
    pub fn configuration(&self) -> Self {
        Self {
            unconverted: self.unconverted.clone(),
            target: self.target.clone(),
            password: self.password.clone(),
            enabled_at: self.enabled_at,
            // Makes a check due as soon as this copy is used.
            pruned_at: Timestamp::default(),
            ..Self::placeholder()
        }
    }
}

/// Returns whether `interval_ms` has passed since `last`. Also true if `last` is in the future, which means
/// that the clock was set back.
pub fn has_elapsed(last: Timestamp, interval_ms: i64) -> bool {
    let elapsed_ms = now().unix_ms() - last.unix_ms();
    elapsed_ms >= interval_ms || elapsed_ms < 0
}
