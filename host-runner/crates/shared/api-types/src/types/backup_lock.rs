//! Locked backups: S3 targets whose storage refuses, for some days, to delete what a restore needs.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::backup::BackupLocation;
use super::backup_job::BackupDestination;
use crate::ApiError;

/// Maximum number of days for which a target locks its backups.
pub const LOCK_DAYS_MAX: u16 = 365;
/// Starts the key of the [pool record](crate::PoolRecord) that has a target's lock. The target's ID follows.
pub const TARGET_LOCK_RECORDS: &str = "backup-locks/";
/// Separates a target from a time in a `folder`.
const AS_OF_SEPARATOR: char = '@';

impl BackupLocation {
    /// Returns the `folder` that names the state in which a locked target was at `time`.
    pub fn folder_as_of(target: Uuid, time: Timestamp) -> String {
        let current = BackupDestination::remote(target).folder;
        format!("{current}{AS_OF_SEPARATOR}{time}")
    }

    /// Returns the target and the time, if this location is an earlier state of a locked target.
    pub fn as_of(&self) -> Option<(Uuid, Timestamp)> {
        let folder = self.folder.as_deref().filter(|_| self.machine.is_none())?;
        let (current, time) = folder.split_once(AS_OF_SEPARATOR)?;

        let current = BackupDestination {
            folder: current.to_owned(),
            machine: None,
        };
        Some((current.remote_target()?, Timestamp(time.parse().ok()?)))
    }
}

/// Body of `PUT /v1/backup-targets/{id}/lock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetTargetLock {
    /// For how long each state of the backups can be restored, whatever happens to the bucket: 1 to 365 days.
    pub days: u16,
}

/// The lock of a target as one host sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct TargetLockStatus {
    /// Target ID.
    pub target: Uuid,
    /// The length of the lock.
    pub days: u16,
    /// When the storage last refused to delete this host's probe. Absent if it has not, or has since allowed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub proven_at: Option<Timestamp>,
    /// The newest backup of each instance that this host has locked.
    pub backups: Vec<LockedBackup>,
    /// Why the last attempt to lock or to probe failed. It is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// A backup that no host and no access key can delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LockedBackup {
    /// Instance ID.
    pub instance: Uuid,
    /// When the backup was made.
    pub taken_at: Timestamp,
    /// When its lock ends, unless the pool renews it.
    pub locked_until: Timestamp,
}

/// A locked state of one host's backups on a target, together with the pool's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LockPoint {
    /// ID of the host whose repository it is.
    pub host: Uuid,
    /// When it was recorded.
    pub taken_at: Timestamp,
    /// When its lock ends.
    pub locked_until: Timestamp,
    /// Whether the storage confirms `taken_at`. If not, someone may have written it later.
    pub is_date_confirmed: bool,
}

/// Response of `GET /v1/backup-targets/{id}/lock-points`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LockPointList {
    /// Oldest first.
    pub points: Vec<LockPoint>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_has_an_earlier_state() {
        let as_of = |folder: &str| {
            let location = BackupLocation {
                folder: Some(folder.to_owned()),
                ..BackupLocation::default()
            };
            location.as_of()
        };
        let target = Uuid::from_u128(7);
        let time = Timestamp("2027-01-04T10:00:00Z".parse().unwrap());

        assert_eq!(
            as_of(&BackupLocation::folder_as_of(target, time)),
            Some((target, time))
        );
        assert_eq!(
            as_of(&format!("target:{target}@2027-01-04T11:00+01:00")),
            Some((target, time))
        );
        assert_eq!(as_of(&format!("target:{target}")), None);
        assert_eq!(as_of("/mnt/nas@2027-01-04T10:00:00Z"), None);
    }
}
