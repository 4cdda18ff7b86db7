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
    #[error("a download or a restore from this backup is in progress; wait for it, or cancel it")]
    Busy,
    #[error(transparent)]
    Restore(#[from] FileRestoreError),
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
            Self::Restore(error) => error.to_api(),
            Self::Backup(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            _ => with_code(ErrorCode::BackupFailed),
        }
    }
}

/// Why a file or folder cannot be restored into its instance.
#[derive(Debug, thiserror::Error)]
pub enum FileRestoreError {
    #[error(
        "cannot restore into {name}: it is deleted, or this host cannot reach its host; download the file instead"
    )]
    InstanceAbsent { name: String },
    #[error("cannot restore into {name}: it is not running; start it, or download the file instead")]
    NotRunning { name: String },
    #[error(
        "cannot restore into {name}: the owners and permissions of Windows cannot be kept; download the file, and copy it there"
    )]
    Windows { name: String },
    #[error("cannot tell where this path of the volume is in the guest; name the folder to restore into")]
    NotMounted,
    #[error("the guest has no folder {folder}; restore that folder, or name another to restore into")]
    NoFolder { folder: String },
    #[error("{folder} leads through a symbolic link in the guest; name the real folder to restore into")]
    ThroughLink { folder: String },
    #[error("the name with the date is taken in {folder}; rename that file, or name another folder")]
    NameTaken { folder: String },
    #[error("cannot restore into {folder}: needs {needed}, {free} free; make room, or name another folder")]
    NoSpace { folder: String, needed: Mib, free: Mib },
    #[error(
        "the guest lacks sh, tar or coreutils; install them, or download the file and use `instance file push`"
    )]
    MissingPrograms,
    #[error("cannot restore the folder, because the backup yields an invalid archive: {reason}")]
    InvalidArchive { reason: &'static str },
    #[error("the restore failed in the guest: {reason}")]
    Script { reason: String },
    /// The guest's host or its guest agent has refused, or was lost.
    #[error("{0}")]
    Session(ApiError),
}

impl FileRestoreError {
    fn to_api(&self) -> ApiError {
        let error = ApiError::new(ErrorCode::BackupFailed, self.to_string());
        let about_instance = |why: &str, name: &str| error.clone().with("why", why).with("name", name);
        let about_folder = |why: &str, folder: &str| error.clone().with("why", why).with("path", folder);

        match self {
            Self::InstanceAbsent { name } => about_instance("instance_absent", name),
            Self::NotRunning { name } => about_instance("not_running", name),
            Self::Windows { name } => about_instance("windows", name),
            Self::NotMounted => error.with("why", "not_mounted"),
            Self::NoFolder { folder } => about_folder("no_folder", folder),
            Self::ThroughLink { folder } => about_folder("through_link", folder),
            Self::NameTaken { folder } => about_folder("dated_name_taken", folder),
            Self::NoSpace { folder, needed, free } => about_folder("guest_disk_full", folder)
                .with("needed_mib", *needed)
                .with("free_mib", *free),
            Self::MissingPrograms => error.with("why", "missing_programs"),
            Self::InvalidArchive { .. } | Self::Script { .. } => error,
            Self::Session(refusal) => refusal.clone(),
        }
    }
}
