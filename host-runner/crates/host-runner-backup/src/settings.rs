//! Persistent backup configuration and per-instance state, and validation of the configuration.

use std::collections::BTreeMap;

use api::{
    ApiError, BACKUP_INTERVAL_HOURS_MAX, BackupConfig, BackupDestination, BackupJob, BackupSelection, Mib,
    Timestamp,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::BackupError;
use super::integrity_state::IntegrityState;
use super::restore_queue::PendingRestore;
use super::validation::{validate_destination, validate_retention, validate_selection};
use crate::state::db::InstanceRecord;
use crate::sys::clock::now;

/// The format version of the settings file.
pub const VERSION: u32 = 1;
/// Number of backup intervals after which a backup is overdue.
const OVERDUE_INTERVALS: i64 = 2;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct InstanceBackupState {
    /// Point in time of the last successful backup under the host's own settings, from which their interval counts.
    pub taken_at: Option<Timestamp>,
    /// Point in time of the last other successful backup.
    #[serde(default)]
    pub job_taken_at: Option<Timestamp>,
    /// Whichever of the two was set last.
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
    pub fn from_host_config(config: &BackupConfig) -> Self {
        Self {
            destination: config.destination(),
            recovery_key: config.recovery_key.clone(),
        }
    }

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
    /// The host's own settings, which apply in addition to the pool's jobs.
    #[serde(rename = "keep")]
    pub config: Option<BackupConfig>,
    /// The target that was set up for the pool's jobs. Only used without `config`.
    #[serde(default)]
    pub job_target: Option<TargetConfig>,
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
            config: None,
            job_target: None,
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

    /// Returns the host's target, or `None` if it makes no backups.
    pub fn target_config(&self) -> Option<TargetConfig> {
        self.config
            .as_ref()
            .map(TargetConfig::from_host_config)
            .or_else(|| self.job_target.clone())
    }

    /// Returns the part that cannot be recreated, without history or work in progress.
    pub fn configuration(&self) -> Self {
        Self {
            config: self.config.clone(),
            job_target: self.job_target.clone(),
            password: self.password.clone(),
            enabled_at: self.enabled_at,
            // Makes a check due as soon as this copy is used.
            pruned_at: Timestamp::default(),
            ..Self::placeholder()
        }
    }
}

/// Returns whether a selection includes an instance. `None` selects all instances.
pub fn is_selected(selection: Option<&BackupSelection>, record: &InstanceRecord) -> bool {
    // "All instances" means those of the user.
    selection.map_or(!api::is_throwaway(record.id), |only| {
        only.includes(record.id, record.spec.placement.group.as_ref())
    })
}

/// Returns whether `interval_ms` has passed since `last`. Also true if `last` is in the future, which means
/// that the clock was set back.
pub fn has_elapsed(last: Timestamp, interval_ms: i64) -> bool {
    let elapsed_ms = now().unix_ms() - last.unix_ms();
    elapsed_ms >= interval_ms || elapsed_ms < 0
}

/// Returns whether the next backup is overdue, given the time of the last one and the interval.
pub fn is_overdue(last: Timestamp, every_hours: u32) -> bool {
    now().unix_ms() - last.unix_ms() > OVERDUE_INTERVALS * i64::from(every_hours) * 3_600_000
}

/// Validates a backup configuration.
pub fn validate(config: &BackupConfig) -> Result<(), BackupError> {
    if !(1..=BACKUP_INTERVAL_HOURS_MAX).contains(&config.every_hours) {
        return Err(BackupError::invalid_interval());
    }
    validate_retention(config.retention())?;
    validate_selection("only", config.only.as_ref())?;
    validate_destination(&config.destination())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    #[test]
    fn invalid_configuration_is_rejected() {
        let valid = BackupConfig {
            folder: "/mnt/nas".to_owned(),
            machine: None,
            every_hours: 24,
            daily: 7,
            weekly: 0,
            monthly: 0,
            recovery_key: String::new(),
            only: None,
        };
        assert!(validate(&valid).is_ok());
        let is_rejected = |change: fn(&mut BackupConfig)| {
            let mut config = valid.clone();
            change(&mut config);
            validate(&config).is_err()
        };
        assert!(is_rejected(|config| config.every_hours = 0));
        assert!(is_rejected(|config| config.daily = 0));
        assert!(is_rejected(|config| config.folder = "nas".to_owned()));
        assert!(is_rejected(
            |config| config.only = Some(BackupSelection::default())
        ));
        assert!(is_rejected(|config| config.machine = Some(Uuid::nil())));
    }

    #[test]
    fn instances_are_selected_by_id_or_group() {
        let [mut web, shop, other] = [1, 2, 3].map(|_| record(512, 0));
        web.spec.placement.group = Some("web".to_owned());
        let config = |only| BackupConfig {
            folder: "/mnt/nas".to_owned(),
            machine: None,
            every_hours: 24,
            daily: 7,
            weekly: 0,
            monthly: 0,
            recovery_key: String::new(),
            only,
        };
        let chosen = config(Some(BackupSelection {
            instances: vec![shop.id],
            groups: vec!["web".to_owned()],
        }));
        let selected = |config: &BackupConfig| {
            [&web, &shop, &other].map(|record| is_selected(config.only.as_ref(), record))
        };
        assert_eq!(
            (selected(&chosen), selected(&config(None))),
            ([true, true, false], [true; 3])
        );
    }
}
