//! What agents exchange to decide which host owns an instance, and whose data is newer.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Timestamp;

/// States that a host owned an instance under an ownership epoch.
///
/// The epoch grows with every migration, failover and restore; [`Instance::moves`](super::Instance::moves) shows it. The order of the fields is the
/// order of precedence, so the greater of two claims wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OwnershipClaim {
    /// The instance's id.
    pub instance: Uuid,
    /// Tells the instance from another one that was created with the same id.
    pub created_at: Timestamp,
    /// The ownership epoch.
    pub epoch: u32,
    /// The owner. Breaks the tie when two hosts took over independently.
    pub host: Uuid,
}

/// A state of an instance's disks that left its host as a replica or a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The [term](Lineage::term) in which it was taken.
    pub term: Uuid,
    /// Orders the checkpoints of a term without relying on a clock; 0 from agents that do not count them.
    pub sequence: u32,
    /// When it was taken.
    pub taken_at: Timestamp,
}

/// Where an instance's data comes from.
///
/// Epochs say who may run an instance, but not whose data is newer: a restore gives old data a new epoch. The lineage answers that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Identifies the time since the last migration, failover or restore; nil before the first.
    pub term: Uuid,
    /// The number of checkpoints taken so far, over all terms.
    pub sequence: u32,
    /// The earlier terms, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Ancestor>,
}

/// How much of an earlier term an instance's data includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// The last checkpoint of that term that is included.
    pub checkpoint: Checkpoint,
    /// Whether the writes after that checkpoint are accounted for too, as they are after a migration.
    pub is_complete: bool,
}

/// What one host knows about an instance: the answer of `GET /v1/ownership/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipReport {
    /// The greatest claim that the host has seen.
    pub latest: Option<OwnershipClaim>,
    /// The instance, if the host has it.
    pub instance: Option<InstanceReport>,
    /// Its replica, if the host has a complete one.
    pub replica: Option<ReplicaReport>,
}

/// An instance on the reporting host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    /// The host's claim to it.
    pub claim: OwnershipClaim,
    /// Where its data comes from.
    pub lineage: Lineage,
    /// Whether its guest may be executing.
    pub is_running: bool,
    /// Whether the host is giving it up: it was deleted, migrated or taken over.
    pub is_retiring: bool,
    /// The hosts whose replicas it still needs.
    pub replica_hosts: Vec<Uuid>,
    /// Whether replication is enabled and has no complete replica yet.
    pub awaits_replica: bool,
}

/// A complete replica on the reporting host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The claim of the host that sent it.
    pub claim: OwnershipClaim,
    /// The state that it holds.
    pub checkpoint: Checkpoint,
    /// Why HA could not start it now. Checked only for instances with HA.
    pub start_obstacle: Option<String>,
}
