//! Errors that are specific to moving a disk between storage pools, or deleting it.

use api::{ApiError, ErrorCode, Mib};

/// Why a disk cannot be moved or deleted, or why a move prevents another action.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskMoveError {
    #[error("a disk of the instance is being moved; cancel that task or wait for it to finish")]
    InProgress,
    #[error(
        "the previous disk move has yet to remove its copy from storage {storage}; make that storage available, or remove it from this host"
    )]
    CleanupPending { storage: String },
    #[error("the instance has no disk at index {index}")]
    NoSuchDisk { index: u32 },
    #[error("this host has no storage named {name}")]
    NoSuchStorage { name: String },
    #[error("the disk needs {} MiB on the target storage, which has {} MiB free", needed.0, free.0)]
    NoSpace { needed: Mib, free: Mib },
    #[error(
        "snapshots cannot be moved to or from Ceph, and the instance has {count}; delete them, or allow the move to delete them"
    )]
    HasSnapshots { count: usize },
    #[error(
        "a microVM cannot use a disk on Ceph; set the instance's hypervisor to QEMU, and restart it if it is running"
    )]
    NeedsQemu,
    #[error(
        "a failover could use an incomplete copy of the disk on storage {storage}; disable replication, move the disk, and enable it again"
    )]
    SharedWithReplica { storage: String },
    #[error(
        "the guest writes faster than its disk can be copied; try again when it is less busy, or stop it"
    )]
    TooBusy,
    #[error(
        "the disk has too many layers to be moved while the instance runs; delete a snapshot, or stop the instance"
    )]
    TooManyLayers,
    #[error("the disk move was cancelled")]
    Cancelled,
    #[error("cannot delete the disk: {0}")]
    NotDeletable(&'static str),
}

impl DiskMoveError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let with_code = |code| ApiError::new(code, self.to_string());
        let why = match self {
            Self::NoSuchDisk { .. } => return with_code(ErrorCode::MalformedRequest).with("field", "disk"),
            Self::NoSuchStorage { .. } => {
                return with_code(ErrorCode::MalformedRequest).with("field", "storage");
            }
            Self::NoSpace { needed, free } => {
                let error = with_code(ErrorCode::InsufficientDisk);
                return error.with("needed_mib", *needed).with("free_mib", *free);
            }
            Self::CleanupPending { .. } => return with_code(ErrorCode::DiskMoveFailed),
            Self::Cancelled => return with_code(ErrorCode::Cancelled),
            Self::NotDeletable(_) => return with_code(ErrorCode::WrongState),
            Self::InProgress => "in_progress",
            Self::HasSnapshots { .. } => "has_snapshots",
            Self::NeedsQemu => "needs_qemu",
            Self::SharedWithReplica { .. } => "shared_with_replica",
            Self::TooBusy => "too_busy",
            Self::TooManyLayers => "too_many_layers",
        };
        with_code(ErrorCode::DiskMoveFailed).with("why", why)
    }
}
