//! The instance register: the pool's record of which instances exist, were deleted, or are lost.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::incident::NamedHost;
use super::restore_point::RestorePoint;

/// What has become of an instance. Of two simultaneous changes the greater wins, so a tie never deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// It was deleted, reinstalled, moved to another pool, or given up.
    Deleted,
    /// Nobody has deleted it, but its host has left the pool or no longer has it.
    Lost,
    /// It is on a host of the pool, which may be down.
    Existing,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An entry of the instance register. Of two entries for one instance the greater wins, in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct RegisteredInstance {
    /// Instance ID.
    pub id: Uuid,
    /// The highest ownership epoch that an instance with this ID has had.
    pub epoch: u32,
    /// Orders the changes within an epoch.
    pub revision: u32,
    /// What has become of the instance.
    pub presence: Presence,
    /// ID of the host that has it, or had it last.
    pub host: Uuid,
    /// Instance name.
    pub name: String,
    /// Its placement group.
    pub group: Option<String>,
    /// Whether it is a stateless member of a service, or belongs to a self-test. Such an instance is never lost.
    pub is_disposable: bool,
    /// Distinguishes the instance from another one that was created with the same ID.
    pub created_at: Timestamp,
    /// When it was deleted, if it was and the time is known.
    pub deleted_at: Option<Timestamp>,
}

/// A lost instance, and what it can be recovered from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LostInstance {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// The host that had it last.
    pub host: NamedHost,
    /// Its newest restore point.
    pub last_backup: Option<RestorePoint>,
    /// Its newest replica on a host that responds.
    pub replica: Option<SurvivingReplica>,
}

/// The replica of a lost instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SurvivingReplica {
    /// The host that stores it.
    pub host: NamedHost,
    /// Point in time of its data.
    pub taken_at: Timestamp,
}
