//! Errors of the image store.

use std::io;
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode};

use crate::sys::fs::FileError;

/// Error from listing, resolving or publishing an image.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("invalid image name {name:?}: use {rule}")]
    InvalidName {
        name: String,
        /// The violated naming rule.
        rule: &'static str,
    },
    #[error("image {name:?} not found on this host")]
    NotFound { name: String },
    /// A user adds an image under a name that stands for another.
    #[error("an image named {name} already exists; choose another name, or replace it with `--replace`")]
    NameTaken { name: String },
    /// The manifest or one of the blobs is missing or corrupt.
    #[error("image {name:?} is corrupt: {problem}; {remedy}")]
    Corrupt {
        name: String,
        /// The offending file.
        file: PathBuf,
        problem: String,
        remedy: String,
    },
    /// Another build, in this process or another, holds the store's lock.
    #[error("another image is being built or imported on this host; try again when it has finished")]
    Busy,
    /// The local disk must not fill up in place of the host's default storage.
    #[error(
        "cannot store an image, because the default storage {name} is unavailable; bring it back, or set another default"
    )]
    StorageUnavailable { name: String },
    /// The file system of the store is full or over quota.
    #[error("no space left on the disk while writing {}", path.display())]
    DiskFull {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    File(FileError),
    /// The blocking task that verifies blobs was cancelled or panicked.
    #[error("image verification was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
}

impl ImageError {
    /// Wraps a failed file operation, mapping out-of-space errors to [`Self::DiskFull`].
    pub(super) fn io(operation: &'static str, path: &Path, err: io::Error) -> Self {
        let path = path.to_owned();
        match err.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull { path, err },
            _ => Self::File(FileError { operation, path, err }),
        }
    }

    /// Creates a [`Self::Corrupt`] error with the remedy that fits the image.
    pub(super) fn corrupt(name: &str, file: PathBuf, problem: String) -> Self {
        let remedy = match name {
            super::tiny::NAME => "rebuild it with `millpondctl image build-tiny`".to_owned(),
            _ if api::is_pullable_image(name) => "download the image again".to_owned(),
            _ => "import the image again".to_owned(),
        };
        Self::Corrupt {
            name: name.to_owned(),
            file,
            problem,
            remedy,
        }
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::InvalidName { rule, .. } => ApiError::new(ErrorCode::InvalidName, message)
                .with("field", "image")
                .with("rule", *rule),
            Self::NotFound { name } => {
                ApiError::new(ErrorCode::ImageNotFound, message).with("image", name.as_str())
            }
            Self::NameTaken { name } => ApiError::new(ErrorCode::NameTaken, message)
                .with("name", name.as_str())
                .with("why", "image_exists"),
            Self::Corrupt {
                name, file, remedy, ..
            } => ApiError::new(ErrorCode::ImageCorrupt, message)
                .with("image", name.as_str())
                .with("file", file.display().to_string())
                .with("remedy", remedy.as_str()),
            Self::StorageUnavailable { name } => {
                ApiError::new(ErrorCode::StorageLost, message).with("storage", name.as_str())
            }
            Self::DiskFull { path, .. } => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            Self::File(FileError { err, .. }) => {
                ApiError::new(ErrorCode::Internal, format!("{message}: {err}"))
            }
            Self::Busy | Self::Interrupted(_) => ApiError::new(ErrorCode::Internal, message),
        }
    }
}
