//! Refusals that protect a container's volumes.

use api::{ApiError, ErrorCode};

/// Why a change to a container's disks or volumes is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    #[error(
        "cannot assign the volume {path} to another disk: it is on disk {disk}; move that disk to another storage, or copy the files to a new volume"
    )]
    Reassigned { path: String, disk: usize },
    #[error(
        "disk {disk} has the files of the volume {path}; to give the disk up, first delete them in the container while it is attached"
    )]
    HasFiles { path: String, disk: usize },
    #[error(
        "cannot tell whether disk {disk} has the files of a volume: {reason}; if it is on a shared storage, move it to a local one first"
    )]
    Unreadable { disk: usize, reason: String },
}

impl VolumeError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let error = |why: &str, disk: &usize| {
            ApiError::new(ErrorCode::ConflictingSpec, self.to_string())
                .with("why", why)
                .with("disk", u32::try_from(*disk).unwrap_or(u32::MAX))
        };
        match self {
            Self::Reassigned { path, disk } => error("volume_reassigned", disk).with("path", path.as_str()),
            Self::HasFiles { path, disk } => error("volume_has_files", disk).with("path", path.as_str()),
            Self::Unreadable { disk, reason } => {
                error("volumes_unreadable", disk).with("reason", reason.as_str())
            }
        }
    }
}
