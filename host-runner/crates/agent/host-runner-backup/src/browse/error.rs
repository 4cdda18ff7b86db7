//! Errors of browsing a backup, and their mapping to API errors.

use api::{ApiError, ErrorCode, Mib};

use crate::BackupError;
use crate::sys::fs::FileError;

/// Why a backup cannot be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum BrowseError {
    #[error("the backup is no longer open: its session was closed or has expired; open it again")]
    SessionNotFound,
    #[error("the backup is still being opened; wait for its task")]
    NotReady,
    #[error(
        "cannot open the backup: this host already has {limit} open; close one, or wait until it expires"
    )]
    TooManySessions { limit: usize },
    #[error(
        "cannot open the backup: reading it needs {needed} of memory, {free} free; stop an instance first"
    )]
    InsufficientMemory { needed: Mib, free: Mib },
    #[error("cannot open the backup without libguestfs: {reason}")]
    NotInstalled { reason: String },
    #[error(
        "cannot start the libguestfs appliance: {reason}; run `libguestfs-test-tool` on the host to find the cause"
    )]
    Launch { reason: String },
    /// The appliance has exited, hangs, or has broken the protocol. This ends the session.
    #[error("the appliance that reads the backup has failed: {reason}; open the backup again")]
    Appliance { reason: String },
    /// One operation failed, for instance because a file does not exist.
    #[error("cannot read from the backup: {reason}")]
    Read { reason: String },
    #[error("the backup has no volume {name:?} that can be browsed")]
    NoSuchVolume { name: String },
    #[error("path {rule}")]
    InvalidPath { rule: &'static str },
    #[error("cannot list the folder: it has too many entries; download it as an archive instead")]
    DirectoryTooLarge,
    #[error("the download has ended, or was read out of order; start it again")]
    DownloadEnded,
    #[error("another download from this backup is in progress; wait for it, or cancel it")]
    Busy,
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    File(#[from] FileError),
}

impl BrowseError {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let with_code = |code| ApiError::new(code, self.to_string());
        match self {
            Self::SessionNotFound | Self::Appliance { .. } => with_code(ErrorCode::BackupSessionNotFound),
            Self::InvalidPath { .. } => with_code(ErrorCode::OutOfRange).with("field", "path"),
            Self::NoSuchVolume { .. } => with_code(ErrorCode::OutOfRange).with("field", "volume"),
            Self::Backup(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            _ => with_code(ErrorCode::BackupFailed),
        }
    }
}
