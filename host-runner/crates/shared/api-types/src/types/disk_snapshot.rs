//! Instance snapshots and clones.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Failure, Mib, Schedule, Timestamp};
use crate::ApiError;

/// Maximum number of snapshots per instance.
pub const DISK_SNAPSHOTS_MAX: usize = 12;

/// Number of safety snapshots that an instance can have in addition to [`DISK_SNAPSHOTS_MAX`], so that it can be rolled
/// back at that limit. Further ones count toward it.
pub const SAFETY_SNAPSHOTS_RESERVED: usize = 2;

/// Number of days for which a safety snapshot is kept.
pub const SAFETY_SNAPSHOT_DAYS: u32 = 7;

/// Maximum number of snapshots that a schedule keeps. The rest of [`DISK_SNAPSHOTS_MAX`] leaves room for the
/// next run and for a manual snapshot.
pub const SCHEDULED_SNAPSHOTS_MAX: u32 = 10;

/// Maximum length of a snapshot name, in characters.
pub const DISK_SNAPSHOT_NAME_CHARS_MAX: usize = 100;

/// A point-in-time snapshot of an instance's disks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[expect(clippy::struct_excessive_bools, reason = "independent members of the API")]
pub struct DiskSnapshot {
    /// Snapshot ID, chosen by the client.
    pub id: Uuid,
    /// Display name.
    pub name: String,
    /// When the snapshot was taken or, while it is pending, requested.
    pub taken_at: Timestamp,
    /// Consistency of the disks. Absent until the snapshot is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub consistency: Option<Consistency>,
    /// Why the snapshot failed. A failed snapshot cannot be rolled back to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failure: Option<Failure>,
    /// Whether instance-specific data such as SSH host keys was removed, so that the snapshot can serve as a
    /// base for other instances.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub without_identity: bool,
    /// Disk space used by the saved guest memory. A rollback resumes the guest from it. If absent, a rollback
    /// boots the instance afresh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub memory_mib: Option<Mib>,
    /// Whether the saved memory is unusable because the instance's vCPUs, memory or NICs have changed since,
    /// or its present host's CPU cannot continue the guest. A rollback then boots from the disks.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub memory_is_unfit: bool,
    /// Indexes of the disks that were added since. The snapshot has nothing of them, so a rollback leaves them as they
    /// are, and a clone gets them empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(optional, as = "Option<Vec<usize>>")]
    pub added_disks: Vec<usize>,
    /// Whether the instance's snapshot schedule took the snapshot, and will eventually delete it.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub scheduled: bool,
    /// Whether the agent took the snapshot to keep what a rollback or a container's recreation replaced. It is deleted
    /// after 7 days.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub safety: bool,
}

impl DiskSnapshot {
    /// Returns whether a user asked for the snapshot, so that it stays until deleted and counts toward their quota.
    pub fn is_manual(&self) -> bool {
        !self.scheduled && !self.safety
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes the field by reference"
)]
fn is_false(flag: &bool) -> bool {
    !*flag
}

/// Consistency level of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The instance was stopped, so the disks are as the guest left them.
    AtRest,
    /// The instance was running with its file systems frozen.
    Frozen,
    /// Crash-consistent: the instance was running, and the disks look as they would after a power cut. File
    /// systems and databases are designed to recover from this.
    PowerCut,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Body of `PUT /v1/instances/{id}/snapshots/{snapshot}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct TakeSnapshot {
    /// Display name, at most 100 characters.
    pub name: String,
    /// Whether instance-specific data such as SSH host keys has been removed from the guest.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub without_identity: bool,
    /// Whether to save the guest's memory too. Has no effect on a stopped instance.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub memory: bool,
}

/// Body of `POST /v1/instances/{id}/snapshots/{snapshot}/revert`. By default, a safety snapshot keeps the present state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RollBack {
    /// Keeps the present state in a manual snapshot with this name, which does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub save_as: Option<String>,
    /// Whether to discard the present state. Cannot be combined with `save_as`.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub discard: bool,
}

/// Body of `POST /v1/instances/{id}/snapshots/{snapshot}/clone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CloneInstance {
    /// ID of the new instance, a UUID chosen by the client. Repeating the request with the same ID is
    /// idempotent.
    pub id: Uuid,
    /// Name of the new instance.
    pub name: String,
    /// Whether to start the new instance immediately. It then does on the network whatever its original would.
    #[serde(default)]
    #[schema(required = false)]
    pub start: bool,
}

/// Schedule and retention of an instance's automatic snapshots. Body of `PUT
/// /v1/instances/{id}/snapshot-schedule`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SnapshotPolicy {
    /// When to take a snapshot.
    pub schedule: Schedule,
    /// Number of scheduled snapshots to keep: 1 to 10. Manual snapshots are neither counted nor deleted.
    pub keep: u32,
}

/// An instance's snapshot schedule and its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SnapshotScheduleStatus {
    /// The requested schedule and retention.
    pub policy: SnapshotPolicy,
    /// When the next run, or the retry of a failed one, is due. In the past while the run is waiting.
    pub next_run_at: Timestamp,
    /// Why the last run failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub error: Option<ApiError>,
}
