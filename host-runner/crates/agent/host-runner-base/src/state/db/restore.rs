//! The state of an instance whose data is still being restored from a backup.

use api::RestoreStatus;
use uuid::Uuid;

use super::InstanceRecord;

/// How far such a restore has come. The restore's task takes it up to `Complete`, and the instance's worker from there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestorePhase {
    /// No guest can be launched, because nothing serves its disks yet.
    #[default]
    Opening,
    Serving,
    /// Every layer is an ordinary file.
    Complete,
    /// No guest reads through the agent any more.
    Detached,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreState {
    pub phase: RestorePhase,
    pub status: RestoreStatus,
}

impl InstanceRecord {
    /// Returns whether a restore has the disks to itself, and to the guest.
    pub fn is_restoring(&self) -> bool {
        self.intent.restore.is_some()
    }

    /// Returns whether snapshots and copies of the disks have to wait.
    pub fn has_reserved_disks(&self) -> bool {
        self.is_restoring() || self.is_moving_disk()
    }

    pub fn restore_phase(&self) -> Option<RestorePhase> {
        let state = self.runtime.restore.as_ref();
        self.is_restoring()
            .then(|| state.map(|state| state.phase).unwrap_or_default())
    }

    pub fn restore_status(&self) -> Option<RestoreStatus> {
        let state = self.runtime.restore.as_ref();
        self.is_restoring()
            .then(|| state.map(|state| state.status.clone()).unwrap_or_default())
    }

    /// Returns the state of the restore `id`, unless that has ended or another has taken over the instance's ID.
    pub fn restore_state_mut(&mut self, id: Uuid) -> Option<&mut RestoreState> {
        (self.intent.restore == Some(id)).then(|| self.runtime.restore.get_or_insert_default().as_mut())
    }
}
