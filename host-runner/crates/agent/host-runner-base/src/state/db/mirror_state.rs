//! What an instance's record says about its synchronous replica.

use api::SyncState;
use uuid::Uuid;

use super::mirror::{Mirror, MirrorPhase};
use super::record::{InstanceRecord, SnapshotRecord};

impl InstanceRecord {
    /// Returns whether the instance is configured for synchronous replication.
    pub fn is_synchronous(&self) -> bool {
        let job = self.intent.replication.as_ref();
        job.is_some_and(|job| job.settings.is_synchronous())
    }

    /// Returns the mirror, if the replica has every acknowledged write.
    pub fn mirror_in_sync(&self) -> Option<Mirror> {
        (self.intent.mirror).filter(|_| self.runtime.mirror_phase == MirrorPhase::InSync)
    }

    /// Returns the mirror, if `host` has every acknowledged write through it.
    pub fn mirror_to(&self, host: Uuid) -> Option<Mirror> {
        self.mirror_in_sync().filter(|mirror| mirror.host == host)
    }

    /// Returns the checkpoint that was last sent to another host.
    pub fn replicated_checkpoint(&self) -> Option<&SnapshotRecord> {
        let mut snapshots = self.snapshots.iter();
        snapshots.rfind(|snapshot| snapshot.is_replicated && !snapshot.deleting)
    }

    /// Returns whether a step is waiting that QEMU cannot perform on a mirrored disk. Only a mirror that is in
    /// sync tolerates a snapshot: before that, its job still reads the layers that the snapshot replaces.
    pub fn needs_exclusive_disks(&self) -> bool {
        let is_in_sync = self.mirror_in_sync().is_some();
        let conflicts = |snapshot: &SnapshotRecord| {
            // A snapshot that is deleted while it is being taken is still completed.
            let is_unfinished = snapshot.layers.is_empty() && snapshot.info.failure.is_none();
            is_unfinished && (snapshot.with_memory || !is_in_sync)
        };
        self.intent.disks_before.is_some()
            || self.is_moving_disk()
            || self.intent.rollback_to.is_some()
            || self.snapshots.iter().any(conflicts)
    }

    /// Returns whether the disk steps must wait for the mirror to end.
    pub fn waits_for_mirror(&self) -> bool {
        self.intent.mirror.is_some() && self.needs_exclusive_disks()
    }

    /// Returns whether a running instance's synchronous replica is neither in sync nor receiving data.
    pub fn is_sync_stalled(&self) -> bool {
        self.sync_state().is_some_and(|state| state != SyncState::InSync)
            && self.runtime.sent_percent.is_none()
    }

    /// Returns the state of a running instance's synchronous replica.
    pub(super) fn sync_state(&self) -> Option<SyncState> {
        let job = self.intent.replication.as_ref()?;
        let is_catching_up = self.runtime.sent_percent.is_some() || job.problem.is_none();
        let state = match self.mirror_to(job.settings.machine) {
            Some(_) => SyncState::InSync,
            None if is_catching_up => SyncState::Resynchronizing,
            None => SyncState::Stale,
        };
        (job.settings.is_synchronous() && self.may_be_running()).then_some(state)
    }
}
