//! Restore points: the backups of an instance in all of the pool's repositories, and how long each is kept.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::backup::BackupInfo;
use super::backup_job::BackupDestination;

/// Maximum number of days in a [`BackupExpiry`].
pub const BACKUP_EXPIRY_DAYS_MAX: u32 = 36_500;
/// How long after a lossy failover, a rollback or a restore the last backup before it is kept.
pub const DIVERGED_BACKUP_DAYS: u32 = 30;

/// When the backups expire that no job's retention covers. Body of `PUT /v1/backups/expiry`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BackupExpiry {
    /// Number of days for which a manual backup is kept: 1 to 36,500.
    pub manual_days: u32,
    /// Number of days for which the backups of a deleted instance or job are kept: 1 to 36,500.
    pub deleted_days: u32,
}

impl Default for BackupExpiry {
    fn default() -> Self {
        Self {
            manual_days: 90,
            deleted_days: 30,
        }
    }
}

/// What decides how long a restore point is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RetentionReason {
    /// A user has pinned it.
    Pinned,
    /// It is the newest backup of its instance, which never expires.
    Newest,
    /// It is the last one that passed a restore test.
    Tested,
    /// Its job's retention includes it.
    Retained,
    /// Its job is paused.
    Paused,
    /// Later backups of its job have replaced it. The next pruning deletes it.
    Replaced,
    /// It is a manual backup.
    Manual,
    /// Its job was deleted.
    DeletedJob,
    /// Its instance was deleted or given up.
    DeletedInstance,
    /// Its instance is lost. It is kept until that is restored or given up.
    LostInstance,
    /// It is the last one before a lossy failover, a rollback or a restore, and may have writes that later ones lack.
    Diverged,
    /// It predates the expiry rule, or is in an adopted repository. It is kept until a user confirms that rule.
    Unconfirmed,
    /// The pool does not prune its repository, which is damaged or needs the recovery key.
    Unmanaged,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A backup, with its place in the order of backups and its retention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestorePoint {
    /// The backup. `machine` identifies its repository.
    #[serde(flatten)]
    pub info: BackupInfo,
    /// ID of the host on which the instance was at the time.
    pub taken_by: Uuid,
    /// Where the repository is.
    pub target: BackupDestination,
    /// The instance's ownership epoch at the time. Absent if an older agent made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub epoch: Option<u32>,
    /// Orders the backups of one epoch, whatever the clocks showed.
    #[ts(type = "number")]
    pub sequence: u64,
    /// Whether any host but `machine` needs the recovery key to restore it.
    pub needs_key: bool,
    /// Whether the pool's latest recovery key does not open it yet, because no host has reached its repository since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub needs_earlier_key: bool,
    /// What decides how long it is kept.
    pub retention: RetentionReason,
    /// When it expires. Absent unless it expires by age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub expires_at: Option<Timestamp>,
}

/// Response of `GET /v1/restore-points`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RestorePointList {
    /// The restore points of all instances, including deleted ones, newest first.
    pub points: Vec<RestorePoint>,
    /// The pool's expiry rule.
    pub expiry: BackupExpiry,
    /// IDs of the hosts that share this list, so that they need not be asked as well.
    pub hosts: Vec<Uuid>,
}

/// Body of `PATCH /v1/restore-points/{backup}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PinRestorePoint {
    /// A pinned restore point neither expires nor can be deleted.
    pub is_pinned: bool,
}

/// Sorts backups, newest first. `order` returns a backup's instance, epoch and sequence number.
///
/// Within an instance the epoch decides first, so the backups of a former owner never pass for the newest. A backup
/// without an epoch belongs to the highest one before it.
pub fn sort_backups<T>(backups: &mut Vec<T>, order: impl Fn(&T) -> (Uuid, Option<u32>, u64)) {
    let mut keys: Vec<_> = backups.iter().map(order).zip(0_usize..).collect();
    keys.sort_by_key(|&((instance, _, sequence), _)| (instance, sequence));
    let mut highest = BTreeMap::new();
    for ((instance, epoch, _), _) in &mut keys {
        let highest = highest.entry(*instance).or_insert(0);
        *highest = (*epoch.get_or_insert(*highest)).max(*highest);
    }
    keys.sort_by_key(|&(order, index)| (Reverse(order), index));
    // Instances interleave by sequence number, as far as the order within each of them allows.
    let mut lowest = BTreeMap::new();
    for ((instance, _, sequence), _) in &mut keys {
        let lowest = lowest.entry(*instance).or_insert(*sequence);
        *lowest = (*sequence).min(*lowest);
        *sequence = *lowest;
    }
    keys.sort_by_key(|&((_, _, sequence), _)| Reverse(sequence));
    let mut unsorted: Vec<Option<T>> = backups.drain(..).map(Some).collect();
    backups.extend(
        keys.iter()
            .filter_map(|&(_, index)| unsorted.get_mut(index)?.take()),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_owner_never_has_the_newest_backup_and_an_older_agent_may() {
        let (stale, older_agent) = ((1, Some(1), 90), (1, None, 40));
        let expected = [
            (2, Some(0), 50),
            older_agent,
            (1, Some(2), 30),
            stale,
            (1, None, 5),
        ];
        let mut backups = expected.to_vec();
        backups.reverse();
        sort_backups(&mut backups, |&(instance, epoch, sequence)| {
            (Uuid::from_u128(instance), epoch, sequence)
        });
        assert_eq!(backups, expected);
    }
}
