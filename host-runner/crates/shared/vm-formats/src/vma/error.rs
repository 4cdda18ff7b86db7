//! Reasons why an archive cannot be read.

use std::io;

/// A VMA archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum VmaError {
    /// The input failed.
    #[error("cannot read the backup: {0}")]
    Io(#[source] io::Error),
    /// The input does not start with VMA's signature.
    #[error("the file is not a VMA archive; choose a vzdump-qemu backup")]
    NotVma,
    /// The archive has a newer format.
    #[error(
        "the backup has VMA version {0}, but only version 1 is supported; import from the Proxmox VE node instead"
    )]
    Version(u32),
    /// The input ends before all of the devices' data.
    #[error("the backup is incomplete; copy it again, or make a new one")]
    Truncated,
    /// The archive contradicts itself or exceeds a limit.
    #[error("the backup is damaged: {0}; copy it again, or make a new one")]
    Damaged(&'static str),
}

impl From<io::Error> for VmaError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Truncated
        } else {
            Self::Io(error)
        }
    }
}
