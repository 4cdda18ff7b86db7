use std::path::PathBuf;

use api::{ApiError, BACKUP_HOURS_MAX, ErrorCode, Mib};

use super::diagnostics::Diagnostics;
use crate::apart::Unfinished;
use crate::copies::CopyError;
use crate::files::FileError;

/// Why there is no backup, or nothing comes back from one.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// restic cannot be run.
    #[error("restic is not installed on this machine")]
    NoRestic,
    /// restic did not do it.
    #[error("restic failed: {said}")]
    Restic {
        /// What it wrote.
        said: String,
    },
    /// A check or a restore found damage.
    #[error("the backup repository is damaged: {reason}")]
    Damaged {
        /// What restic reported.
        reason: String,
    },
    /// The settings file cannot be read; the error has the cause and the remedy.
    #[error("backups are suspended: {}", .0.message)]
    SettingsUnreadable(Box<ApiError>),
    /// The request needs backups to be set up.
    #[error("backups are not set up on this host")]
    Disabled,
    /// The repository has no readable backup with this ID.
    #[error("cannot restore backup {backup}: it was removed, or is unreadable; choose another one")]
    NoSuchBackup {
        /// The ID.
        backup: String,
    },
    /// The data does not fit on the chosen storage, or on any if none was chosen.
    #[error(
        "cannot restore to storage {storage}: needs {needed}, {free} usable; free some space or choose another storage"
    )]
    NoRoom {
        /// The storage with the most room among those considered.
        storage: String,
        /// The size of the data.
        needed: Mib,
        /// What a restore may use there.
        free: Mib,
    },
    /// The disks of a migrating instance cannot be snapshotted.
    #[error(
        "cannot back up {name} while it is migrating; the destination host backs it up on arrival if backups are set up there"
    )]
    Migrating {
        /// The instance's name.
        name: String,
    },
    /// The host that holds the repository refused a request or did not answer.
    #[error("cannot reach the repository on the other host: {cause}")]
    Holder {
        /// What went wrong.
        cause: String,
    },
    /// The folder is not there.
    #[error("there is no folder {folder} on this machine")]
    NoFolder {
        /// It.
        folder: String,
    },
    /// The folder is another user's.
    #[error("the user that host-runner runs as on this machine may not write in {folder}")]
    Denied {
        /// It.
        folder: String,
    },
    /// What was there before is not.
    #[error("the backups are not at {}: their disk is not attached, or their share not mounted", path.display())]
    Away {
        /// Where they were.
        path: PathBuf,
    },
    /// Another machine had them, and has them no more.
    #[error("{machine} does not have the backups any more")]
    Gone {
        /// What people call it.
        machine: String,
    },
    /// Another machine knows nothing of backups for others.
    #[error("host-runner on the other machine is too old to keep backups; update it there")]
    TooOld,
    /// A disk or a share does not answer.
    #[error("the folder does not answer")]
    Silent,
    /// A number or text breaks its rule.
    #[error("{field} {rule}")]
    Rule {
        /// Which.
        field: &'static str,
        /// What it has to be.
        rule: String,
    },
    /// The key does not open the backups, or is none.
    #[error("{0}")]
    Key(String),
    /// There is nothing to bring back.
    #[error("there are no backups that this opens")]
    Nothing,
    /// It is another machine's.
    #[error(
        "this machine holds the second copy of this instance: bring it back where it runs, or as a new one; where its machine is lost, start it from \
         that copy first"
    )]
    RunsElsewhere,
    /// One at a time.
    #[error("another instance is being brought back; wait until that is done")]
    Busy,
    /// It ends agents, or they end for other reasons.
    #[error("host-runner has ended {times} times while it was being brought back")]
    BrokenOff {
        /// How often.
        times: u32,
    },
    /// The disks cannot be read, or an instance not be made of them.
    #[error(transparent)]
    Copy(#[from] CopyError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The work broke off.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl BackupError {
    /// The error for a restic process that failed.
    pub(super) fn restic(failure: &Diagnostics) -> Self {
        Self::Restic {
            said: failure.reason(),
        }
    }

    /// What is wrong with the hours between two.
    pub fn hours() -> Self {
        Self::Rule {
            field: "every_hours",
            rule: format!("is 1 to {BACKUP_HOURS_MAX}"),
        }
    }

    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        let with_remedy = |remedy: &str| {
            ApiError::new(ErrorCode::BackupFailed, format!("{message}; {remedy}")).with("remedy", remedy)
        };
        match self {
            Self::NoRestic => with_remedy("install it: `sudo apt-get install restic`"),
            Self::Denied { .. } => {
                with_remedy("give this machine's backups a folder of their own, which that user may write in")
            }
            Self::Rule { field, .. } => ApiError::new(ErrorCode::OutOfRange, message).with("field", *field),
            Self::NoRoom {
                storage,
                needed,
                free,
            } => ApiError::new(ErrorCode::InsufficientDisk, message)
                .with("storage", storage.as_str())
                .with("needed_mib", *needed)
                .with("free_mib", *free),
            Self::Copy(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::Busy => ApiError::new(ErrorCode::WrongState, message).with("action", "restore"),
            Self::Unfinished(_) => ApiError::new(ErrorCode::Internal, message),
            _ => ApiError::new(ErrorCode::BackupFailed, message),
        }
    }
}
