//! File system helpers whose errors name the operation and the path.

use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode};
use serde::Serialize;

/// A storage pool is unavailable. Used as the source of a [`FileError`] for a path on that pool.
#[derive(Debug, thiserror::Error)]
#[error("storage {storage} is unavailable: {problem}")]
pub struct StorageUnavailable {
    /// Name of the storage pool.
    pub storage: String,
    /// The cause, as a clause.
    pub problem: String,
}

/// A failed file operation.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}", path.display())]
pub struct FileError {
    /// The verb that completes "cannot ...", such as "read".
    pub operation: &'static str,
    pub path: PathBuf,
    #[source]
    pub err: io::Error,
}

impl FileError {
    /// Returns whether the file system is full or a quota is exceeded.
    pub fn is_disk_full(&self) -> bool {
        matches!(
            self.err.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// Returns the unavailable storage pool that caused this error, if any.
    pub fn unavailable_storage(&self) -> Option<&StorageUnavailable> {
        self.err.get_ref()?.downcast_ref()
    }

    /// Converts this error to its API representation. A cause that is an [`ApiError`] is returned as it is.
    pub fn to_api(&self) -> ApiError {
        if let Some(error) = self
            .err
            .get_ref()
            .and_then(|cause| cause.downcast_ref::<ApiError>())
        {
            return error.clone();
        }
        let path = self.path.display().to_string();
        if let Some(unavailable) = self.unavailable_storage() {
            return ApiError::new(ErrorCode::StorageLost, unavailable.to_string())
                .with("storage", unavailable.storage.as_str())
                .with("path", path);
        }
        if self.is_disk_full() {
            let message = format!("the disk that holds {path} is full; free some space and try again");
            return ApiError::new(ErrorCode::DiskFull, message).with("path", path);
        }
        ApiError::new(ErrorCode::Internal, format!("{self}: {}", self.err))
    }
}

/// Returns a `map_err` adapter that wraps an I/O error in a [`FileError`].
pub fn file_error<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> FileError + 'a {
    move |err| FileError {
        operation,
        path: path.to_owned(),
        err,
    }
}

/// Creates a directory and any missing parents with mode 0700.
pub fn create_private_dir(path: &Path) -> Result<(), FileError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(file_error("create", path))
}

/// Atomically replaces a file with one that only the agent's user can read, and flushes the file and its directory to disk.
pub fn write_atomic(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let write = || {
        let dir = path.parent().unwrap_or(Path::new("/"));
        // Named after the target, so that a file left behind by a crash can be recognised.
        let mut staged = tempfile::Builder::new()
            .prefix(path.file_name().unwrap_or_default())
            .suffix(".tmp")
            .tempfile_in(dir)?;
        staged.write_all(content)?;
        staged.as_file().sync_all()?;
        staged.persist(path).map_err(|err| err.error)?;
        match std::fs::File::open(dir)?.sync_all() {
            // Some network and FUSE file systems cannot flush a directory.
            Err(err)
                if matches!(
                    err.kind(),
                    io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
                ) =>
            {
                Ok(())
            }
            flushed => flushed,
        }
    };
    write().map_err(file_error("write", path))
}

/// [`write_atomic`] for JSON. State that the agent reads back belongs in a [`StateFile`](crate::sys::state_file::StateFile).
pub fn write_json(path: &Path, content: &impl Serialize) -> Result<(), FileError> {
    write_atomic(path, &to_json_text(path, content)?)
}

/// Returns the content of the JSON file at `path`.
pub(super) fn to_json_text(path: &Path, content: &impl Serialize) -> Result<Vec<u8>, FileError> {
    let mut text = serde_json::to_vec_pretty(content).map_err(|err| file_error("write", path)(err.into()))?;
    text.push(b'\n');
    Ok(text)
}

/// Renames a file or directory within one file system.
pub fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    std::fs::rename(from, to).map_err(file_error("rename", from))
}

/// Flushes a directory to disk, which makes new and renamed entries durable.
pub fn sync_dir(dir: &Path) -> Result<(), FileError> {
    std::fs::File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(file_error("write", dir))
}

/// Writes a file, creating it with mode 0600. The write is neither atomic nor flushed.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(bytes))
        .map_err(file_error("write", path))
}

/// Removes a file. Succeeds if it does not exist.
pub fn remove_file_if_exists(path: &Path) -> Result<(), FileError> {
    match std::fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(file_error("remove", path)(err)),
        _ => Ok(()),
    }
}

/// Removes a directory recursively. Succeeds if it does not exist.
pub fn remove_dir_if_exists(dir: &Path) -> Result<(), FileError> {
    match std::fs::remove_dir_all(dir) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(file_error("remove", dir)(err)),
        _ => Ok(()),
    }
}

/// Sets or clears an attribute of a file or directory, as chattr(1) does.
pub fn set_attribute(path: &Path, attribute: rustix::fs::IFlags, is_set: bool) -> std::io::Result<()> {
    let file = std::fs::File::open(path)?;
    let mut attributes = rustix::fs::ioctl_getflags(&file)?;
    attributes.set(attribute, is_set);
    Ok(rustix::fs::ioctl_setflags(&file, attributes)?)
}
