//! The part of an instance's record that tracks synchronous replication.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One unbroken stream of a guest's writes to its replica.
///
/// It is persisted before it starts, and removed only after the cluster store has recorded the replica as stale.
/// In between, nothing may write to the disks except through the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub id: Uuid,
    /// The replica's host.
    pub host: Uuid,
}

/// Progress of an instance's mirror. It is not persisted, because a mirror does not outlive its agent or guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MirrorPhase {
    /// There is no mirror, or it is ending.
    #[default]
    Inactive,
    /// The mirror is copying what the guest has written since the last checkpoint.
    Copying,
    /// The replica has every acknowledged write.
    InSync,
}
