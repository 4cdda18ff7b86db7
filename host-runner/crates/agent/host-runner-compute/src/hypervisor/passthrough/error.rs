//! Errors of device assignment and shared folders, and their conversion to API errors.

use std::path::PathBuf;

use api::{ApiError, ErrorCode};
use planner::Refusal;

use crate::sys::fs::FileError;

/// Why a guest cannot get a device or a shared folder.
#[derive(Debug, thiserror::Error)]
pub enum PassthroughError {
    /// The host lacks the device or folder, or another instance has the device.
    #[error("{0}")]
    Refused(Refusal),
    /// A host driver has not let go of a device.
    #[error("a host driver is not releasing a device; stop the programs that use it, and check `dmesg`")]
    DriverStuck,
    /// The kernel has no `vfio-pci` driver.
    #[error("cannot load the kernel module vfio-pci; install the modules of the running kernel")]
    NoVfio,
    /// A registered folder is gone, or its path now leads elsewhere.
    #[error("shared folder {name} is no longer at {}; restore it, or add it again with `millpondctl folder add`", path.display())]
    FolderMoved {
        /// Name of the shared folder.
        name: String,
        /// Its registered path.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

impl PassthroughError {
    /// Converts this into an API error.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Refused(refusal) => ApiError::of_refusal(refusal, self.to_string()),
            Self::DriverStuck | Self::NoVfio | Self::FolderMoved { .. } => {
                ApiError::new(ErrorCode::EngineFailed, self.to_string())
            }
            Self::File(error) => error.to_api(),
        }
    }
}
