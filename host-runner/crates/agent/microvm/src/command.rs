//! Commands from the control API to the state driver, and their results.

use std::fs::File;

use microvm_api::{ErrorCode, RunState, SnapshotInfo, VmStatus};

use crate::devices::virtio::balloon::BalloonTargetError;
use crate::devices::virtio::block::{BackingChainError, BackingFile, GrowDiskError, OverlayError};
use crate::snapshot::SaveError;
use crate::vm::DeviceStats;

/// A command for the state driver.
#[derive(Debug)]
pub enum VmCommand {
    /// Returns the VM's status.
    GetStatus,
    /// Pauses the vCPUs.
    Pause,
    /// Resumes the vCPUs.
    Resume,
    /// Presses the ACPI power button.
    PressPowerButton,
    /// Writes a snapshot. A running VM is paused for the duration.
    Snapshot {
        /// Snapshot name, used as a subdirectory of the snapshot directory.
        name: String,
        /// Whether to save only the changes since the previous snapshot.
        incremental: bool,
        /// File to write to instead of a directory. The result is a full snapshot that cannot be the parent
        /// of an increment.
        file: Option<File>,
    },
    /// Returns device statistics.
    GetStats,
    /// Inflates or deflates the balloon.
    SetBalloon {
        /// Target size in MiB.
        size_mib: u32,
    },
    /// Enlarges a disk.
    GrowDisk {
        /// Disk ID from the configuration.
        id: String,
        /// New size in MiB.
        size_mib: u32,
    },
    /// Freezes a disk's top layer and redirects writes to a new overlay.
    AddOverlay {
        /// Disk ID from the configuration.
        id: String,
        /// The overlay image.
        file: File,
    },
    /// Replaces the files below a disk's top layer.
    ReopenBackingChain {
        /// Disk ID from the configuration.
        id: String,
        /// The new files, uppermost first.
        files: Vec<BackingFile>,
    },
}

/// Response to a successful [`VmCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandResponse {
    /// Current VM status.
    Status(VmStatus),
    /// The snapshot that was written.
    Snapshot(SnapshotInfo),
    /// Device statistics.
    Stats(Box<DeviceStats>),
}

/// Errors from executing a [`VmCommand`].
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The VM is already in the requested state.
    #[error("the VM is already {0:?}")]
    AlreadyInState(RunState),
    /// A paused guest would not see the power button.
    #[error("cannot press the power button while the VM is paused")]
    PowerButtonWhilePaused,
    /// The snapshot failed.
    #[error(transparent)]
    Snapshot(#[from] SaveError),
    /// The VM has no balloon device.
    #[error("the VM has no balloon device")]
    NoBalloon,
    /// The balloon size is out of range.
    #[error(transparent)]
    Balloon(#[from] BalloonTargetError),
    /// The VM has no such disk.
    #[error("the VM has no disk {0}")]
    NoDisk(String),
    /// The disk cannot be enlarged.
    #[error(transparent)]
    Grow(#[from] GrowDiskError),
    /// The disk does not support overlays, or rejected this one.
    #[error(transparent)]
    Overlay(#[from] OverlayError),
    /// The disk has no backing files, or rejected the new ones.
    #[error(transparent)]
    BackingChain(#[from] BackingChainError),
}

impl CommandError {
    /// Returns the control API error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::AlreadyInState(_) | Self::PowerButtonWhilePaused => ErrorCode::WrongState,
            Self::Snapshot(_) => ErrorCode::SnapshotFailed,
            Self::NoBalloon => ErrorCode::NoBalloon,
            Self::Balloon(_) => ErrorCode::OutOfRange,
            Self::NoDisk(_) => ErrorCode::NoDisk,
            Self::Grow(_) => ErrorCode::CannotGrow,
            Self::Overlay(_) => ErrorCode::CannotOverlay,
            Self::BackingChain(_) => ErrorCode::CannotReopen,
        }
    }
}
