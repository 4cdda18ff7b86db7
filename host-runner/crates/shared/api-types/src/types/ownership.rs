//! Messages that agents exchange to decide which host owns an instance and whose data is newer.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Timestamp;

/// States that a host owned an instance under an ownership epoch.
///
/// The epoch grows with every migration, failover and restore; [`Instance::moves`](super::Instance::moves) shows it. The order of the fields is the
/// order of precedence, so the greater of two claims wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OwnershipClaim {
    /// Instance ID.
    pub instance: Uuid,
    /// Distinguishes the instance from another one that was created with the same ID.
    pub created_at: Timestamp,
    /// The ownership epoch.
    pub epoch: u32,
    /// ID of the owning host. Breaks the tie if two hosts promoted replicas independently.
    pub host: Uuid,
}

/// A state of an instance's disks that left its host as a replica or a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The [term](Lineage::term) in which the checkpoint was taken.
    pub term: Uuid,
    /// Orders the checkpoints of a term without relying on a clock; 0 from agents that do not count them.
    pub sequence: u32,
    /// When the checkpoint was taken.
    pub taken_at: Timestamp,
}

/// The history of an instance's data.
///
/// Epochs determine which host may run an instance, but not whose data is newer, because a restore gives old
/// data a new epoch. The lineage determines that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Identifies the time since the last migration, failover, rollback or restore; nil before the first.
    pub term: Uuid,
    /// The number of checkpoints taken so far, over all terms.
    pub sequence: u32,
    /// The earlier terms, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Ancestor>,
}

impl Lineage {
    /// Number of earlier terms that are recorded. An older replica counts as diverged, which errs towards preserving it.
    pub const ANCESTORS_MAX: usize = 64;

    /// Starts a new term whose data continues from `base`.
    pub fn start_term(&mut self, base: Ancestor, term: Uuid) {
        self.push_term(base, term);
        // Zero would mean that no other host or backup ever had the data.
        self.sequence = self.sequence.max(1);
    }

    /// Starts a new term, and with it a new [branch](Self::branch), because the disks were rolled back.
    pub fn record_rollback(&mut self, term: Uuid, now: Timestamp) {
        // The user has chosen to discard what the replicas have, so their checkpoints count as included. Data that has
        // never left its host stays at zero.
        if self.sequence > 0 {
            self.sequence = self.sequence.saturating_add(1);
        }

        let checkpoint = Checkpoint {
            term: self.term,
            sequence: self.sequence,
            taken_at: now,
        };
        self.push_term(
            Ancestor {
                checkpoint,
                is_complete: false,
            },
            term,
        );
    }

    /// Returns the term that began when the data last went back, in a lossy failover, a rollback or a restore; nil if
    /// it never has. Within a branch, each state of the disks continues the one before.
    pub fn branch(&self) -> Uuid {
        let Some(last_loss) = self.last_loss() else {
            return Uuid::nil();
        };
        self.ancestors
            .get(last_loss + 1)
            .map_or(self.term, |next| next.checkpoint.term)
    }

    fn last_loss(&self) -> Option<usize> {
        self.ancestors.iter().rposition(|ancestor| !ancestor.is_complete)
    }

    fn push_term(&mut self, base: Ancestor, term: Uuid) {
        self.ancestors.push(base);
        self.term = term;

        // The last loss and the term after it name the branch, which no number of migrations may change.
        let excess = self.ancestors.len().saturating_sub(Self::ANCESTORS_MAX);
        let kept = self.last_loss().map_or(excess, |last_loss| last_loss.min(excess));
        if kept < excess {
            self.ancestors.drain(kept + 2..excess + 2);
        }
        self.ancestors.drain(..kept);
    }
}

/// How much of an earlier term an instance's data includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// The last checkpoint of that term that is included.
    pub checkpoint: Checkpoint,
    /// Whether the writes after that checkpoint are accounted for too, as they are after a migration.
    pub is_complete: bool,
}

/// One host's ownership records for an instance. Response of `GET /v1/ownership/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipReport {
    /// The greatest claim that the host has seen.
    pub latest: Option<OwnershipClaim>,
    /// The instance, if the host has it.
    pub instance: Option<InstanceReport>,
    /// The instance's replica, if the host has a complete one.
    pub replica: Option<ReplicaReport>,
    /// The host's CPU architecture.
    #[serde(default)]
    pub architecture: super::Architecture,
    /// Whether the host runs no instances.
    #[serde(default)]
    pub is_witness: bool,
    /// What speaks against the host as the place of a new replica.
    #[serde(default)]
    pub drawbacks: crate::protection_rules::ReplicaHostDrawbacks,
    /// Whether the host asks the owners to move their replicas elsewhere.
    #[serde(default)]
    pub moves_replicas: bool,
}

/// An instance on the reporting host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    /// The host's claim to the instance.
    pub claim: OwnershipClaim,
    /// The history of the instance's data.
    pub lineage: Lineage,
    /// Whether the guest may be executing.
    pub is_running: bool,
    /// Whether the host is releasing the instance after a deletion, migration or failover.
    pub is_retiring: bool,
    /// The hosts whose replicas the instance still needs.
    pub replica_hosts: Vec<Uuid>,
    /// Whether replication is enabled and has no complete replica yet.
    pub awaits_replica: bool,
}

/// A complete replica on the reporting host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The claim of the host that sent the replica.
    pub claim: OwnershipClaim,
    /// The state that the replica holds.
    pub checkpoint: Checkpoint,
    /// Why HA could not start the replica now. Checked only for instances with HA.
    pub start_obstacle: Option<String>,
    /// Whether the replica must leave a storage pool, which takes a new transfer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_move: bool,
}
