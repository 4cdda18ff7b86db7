//! The history of an instance, which follows it from host to host.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::{NamedHost, Task, Timestamp};

/// The events and finished tasks of an instance on all hosts that have run it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceHistory {
    /// The last 200 events, newest first.
    pub events: Vec<InstanceEvent>,
    /// The last 100 finished tasks, newest first.
    pub tasks: Vec<InstanceTask>,
}

/// A change in an instance's state or host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceEvent {
    /// The instance's ownership epoch at the time. With `sequence`, it identifies and orders the events.
    pub epoch: u32,
    /// Position among the events of that epoch.
    pub sequence: u32,
    /// When it happened, by the clock of `host`.
    pub at: Timestamp,
    /// What happened.
    pub kind: InstanceEventKind,
    /// The host that had the instance afterwards.
    pub host: NamedHost,
    /// Why the instance failed.
    pub error: Option<String>,
    /// Where the data came from, for a rollback or a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restoration: Option<Restoration>,
}

/// A rollback or a restore, which gave an instance the data of an earlier time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Restoration {
    /// When it happened.
    pub at: Timestamp,
    /// Where the data came from.
    pub source: RestorationSource,
    /// The snapshot's name or the backup's ID.
    pub name: Option<String>,
    /// When the snapshot or the backup was taken, or the instance was deleted.
    pub data_at: Timestamp,
}

/// What an instance was rolled back to or restored from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RestorationSource {
    /// One of its snapshots.
    Snapshot,
    /// A backup.
    Backup,
    /// The recycle bin.
    RecycleBin,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl Restoration {
    /// Returns whether it changed the disks of an existing instance. Every other kind brings an instance to its host.
    pub fn is_rollback(&self) -> bool {
        self.source == RestorationSource::Snapshot
    }
}

/// What happened to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstanceEventKind {
    /// It was created.
    Created,
    /// Its guest was powered on.
    Started,
    /// It stopped.
    Stopped,
    /// It failed.
    Failed,
    /// It arrived on the host by a migration.
    Arrived,
    /// The host took it over from a failed host.
    FailedOver,
    /// It was rolled back to a snapshot.
    RolledBack,
    /// It was restored from a backup or from the recycle bin.
    Restored,
    /// It was deleted.
    Deleted,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A finished task and the host that ran it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceTask {
    /// The host, which may have left the pool since.
    pub host: NamedHost,
    /// The task.
    pub task: Task,
}

/// A part of an instance's history, which one agent sends to another.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryTransfer {
    /// When the instance was created, which tells it from an earlier instance with the same ID.
    pub created_at: Timestamp,
    /// Events and tasks to add.
    pub history: InstanceHistory,
    /// Slots of the metrics archive, Base64-encoded.
    pub metrics: String,
}
