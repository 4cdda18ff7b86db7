use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Failure, Mib, Timestamp};

/// The most snapshots that an instance has.
pub const DISK_SNAPSHOTS_MAX: usize = 12;

/// The most characters of a snapshot's name.
pub const DISK_SNAPSHOT_NAME_CHARS_MAX: usize = 100;

/// An instance's disks as they were at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DiskSnapshot {
    /// A UUID, made by whoever asked for it.
    pub id: Uuid,
    /// What people call it.
    pub name: String,
    /// The moment: when it was asked for, until it is taken.
    pub taken_at: Timestamp,
    /// What the guest was at; absent until it is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub consistency: Option<Consistency>,
    /// Why it could not be taken. There is nothing to go back to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failure: Option<Failure>,
    /// Whether it lacks what belongs to this instance alone, such as its host keys: others begin with it.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub without_identity: bool,
    /// What the guest's memory takes of the disk: who goes back to this goes on where it was. Absent where the instance starts anew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub memory_mib: Option<Mib>,
    /// Whether the instance has other vCPUs, memory or network cards by now than that memory knows of: who goes back to this starts from the disks.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub memory_is_unfit: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it so")]
fn is_false(flag: &bool) -> bool {
    !*flag
}

/// What a guest was at when a snapshot of its disks was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// It did not run: the disks are as it had left them.
    AtRest,
    /// It ran, and its file systems stood still.
    Frozen,
    /// It ran: who starts from this finds the disks as after a power cut, which file systems and databases are made for.
    PowerCut,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// Body of `PUT /v1/instances/{id}/snapshots/{snapshot}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct TakeSnapshot {
    /// What people are to call it: at most 100 characters.
    pub name: String,
    /// Whether the guest has put aside what belongs to it alone, such as its host keys.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub without_identity: bool,
    /// Whether to keep the guest's memory, too. An instance that does not run has none.
    #[serde(default, skip_serializing_if = "is_false")]
    #[ts(optional, as = "Option<bool>")]
    pub memory: bool,
}

/// Body of `POST /v1/instances/{id}/snapshots/{snapshot}/clone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CloneInstance {
    /// The new instance's id, a UUID that the caller makes; the same one asks for the same instance.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// True to start it at once.
    #[serde(default)]
    #[schema(required = false)]
    pub start: bool,
}
