//! The persistent state of a disk's move to another storage pool.

use std::collections::BTreeSet;

use api::{ApiError, DiskMoveStatus, Mib};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::InstanceRecord;

/// A move of one disk. Whatever its phase, the spec names the storage pool that has the disk's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskMove {
    /// Position of the disk in the spec.
    pub index: usize,
    /// The storage pool that the disk leaves; `None` for the host's default one.
    pub source: Option<String>,
    /// The storage pool that the disk moves to; `None` for the host's default one.
    pub target: Option<String>,
    /// Space allocated on the target until the spec names it.
    pub reserved_mib: Mib,
    pub phase: DiskMovePhase,
    /// Why the move was aborted. Has the code `cancelled` if that was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
}

/// The step of a disk move. Each one is persisted before it has any effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskMovePhase {
    /// Earlier operations on the disks are finishing.
    Waiting,
    /// The guest writes to the source, and the target is incomplete.
    Copying,
    /// The guest is paused, and may already have the target open.
    Switching,
    /// The spec names the target. The guest is paused, and has yet to be redirected to it.
    Attaching,
    /// The spec names the target, and the guest uses it. It has yet to be resumed.
    Resuming,
    /// The guest stays on the source, and has yet to release the target.
    Aborting,
    /// The copy that the spec does not name has yet to be removed.
    CleaningUp,
}

impl DiskMove {
    /// Returns whether the move can still be cancelled.
    pub fn is_cancellable(&self) -> bool {
        matches!(self.phase, DiskMovePhase::Waiting | DiskMovePhase::Copying)
    }

    /// Returns whether the move has neither been committed nor aborted.
    pub fn is_undecided(&self) -> bool {
        self.is_cancellable() || self.phase == DiskMovePhase::Switching
    }

    /// Decides the move in favour of the source, unless it is decided already.
    pub fn abort(&mut self, error: ApiError) {
        self.phase = match self.phase {
            // The guest has not been touched yet.
            DiskMovePhase::Waiting => DiskMovePhase::CleaningUp,
            DiskMovePhase::Copying | DiskMovePhase::Switching => DiskMovePhase::Aborting,
            _ => return,
        };
        self.error = Some(error);
    }

    /// Returns the names of the source and the target, except for the host's default storage pool.
    pub fn storages(&self) -> impl Iterator<Item = &str> {
        [self.source.as_deref(), self.target.as_deref()]
            .into_iter()
            .flatten()
    }

    /// Returns the storage pool of the copy that is left over once the move is decided.
    pub fn leftover(&self) -> Option<&str> {
        match self.error {
            Some(_) => self.target.as_deref(),
            None => self.source.as_deref(),
        }
    }

    /// Converts the move to its API representation.
    pub fn to_api(&self) -> DiskMoveStatus {
        DiskMoveStatus {
            disk: u32::try_from(self.index).unwrap_or(u32::MAX),
            storage: self.target.clone(),
        }
    }
}

impl InstanceRecord {
    /// Returns the disk move that needs the disks to itself. Its cleanup does not, because that may have to
    /// wait for a storage pool that never returns.
    pub fn active_disk_move(&self) -> Option<&DiskMove> {
        let disk_move = self.intent.disk_move.as_deref();
        disk_move.filter(|disk_move| disk_move.phase != DiskMovePhase::CleaningUp)
    }

    /// Returns whether a disk is being moved, which excludes all other operations on the disks.
    pub fn is_moving_disk(&self) -> bool {
        self.active_disk_move().is_some()
    }

    /// Returns whether a disk move still assumes that the guest which it paused is the current one.
    pub fn is_switching_disk(&self) -> bool {
        let phase = self.active_disk_move().map(|disk_move| disk_move.phase);
        matches!(phase, Some(DiskMovePhase::Switching | DiskMovePhase::Attaching))
    }

    /// Returns the layer that each snapshot has of the disk at `index`.
    pub fn snapshot_layers_of(&self, index: usize) -> BTreeSet<String> {
        let snapshots = self.snapshots.iter().filter(|snapshot| !snapshot.deleting);
        let layers = snapshots.filter_map(|snapshot| snapshot.layers.get(index));
        layers.cloned().collect()
    }

    /// Returns the hosts that have, or are receiving, a replica of the instance.
    pub fn replica_hosts(&self) -> Vec<Uuid> {
        let Some(job) = &self.intent.replication else {
            return Vec::new();
        };
        let previous = job.previous.map(|previous| previous.machine);
        previous.into_iter().chain([job.settings.machine]).collect()
    }

    /// Returns the space allocated to the instance on a storage pool, including that for a disk on its way there.
    pub fn disk_allocated_on(&self, storage: Option<&str>) -> Mib {
        let incoming = self
            .active_disk_move()
            .filter(|disk_move| disk_move.is_undecided() && disk_move.target.as_deref() == storage);
        let reserved = incoming.map_or(Mib::ZERO, |disk_move| disk_move.reserved_mib);
        self.spec.disk_mib_on(storage).saturating_add(reserved)
    }
}
