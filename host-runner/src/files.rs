//! File operations whose errors say what was attempted, and on which file.

use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode};
use serde::Serialize;

/// A storage cannot be used now: the cause of a [`FileError`] about a file there.
#[derive(Debug, thiserror::Error)]
#[error("the storage {storage} is lost: {problem}")]
pub struct StorageLost {
    /// Its name.
    pub storage: String,
    /// What is wrong, as a clause.
    pub problem: String,
}

/// A file operation failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}", path.display())]
pub struct FileError {
    /// What was attempted.
    pub operation: &'static str,
    /// On which file.
    pub path: PathBuf,
    /// What the system said.
    #[source]
    pub err: io::Error,
}

impl FileError {
    /// Whether there was no room for it.
    pub fn is_full(&self) -> bool {
        matches!(
            self.err.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// The storage that is missing, where that is the cause.
    pub fn lost(&self) -> Option<&StorageLost> {
        self.err.get_ref()?.downcast_ref()
    }

    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let path = self.path.display().to_string();
        if let Some(lost) = self.lost() {
            return ApiError::new(ErrorCode::StorageLost, lost.to_string())
                .with("storage", lost.storage.as_str())
                .with("path", path);
        }
        if self.is_full() {
            let message = format!("the disk that holds {path} is full; free some space and try again");
            return ApiError::new(ErrorCode::DiskFull, message).with("path", path);
        }
        ApiError::new(ErrorCode::Internal, format!("{self}: {}", self.err))
    }
}

/// Turns what the system said into a [`FileError`].
pub(crate) fn failed<'a>(
    operation: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> FileError + 'a {
    move |err| FileError {
        operation,
        path: path.to_owned(),
        err,
    }
}

/// Makes a folder for the agent's user alone, and its parents.
pub(crate) fn private_dir(path: &Path) -> Result<(), FileError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(failed("make", path))
}

/// Atomically replaces a file with one that only the agent's user can read, and flushes the file and its directory to disk.
pub(crate) fn write_atomic(path: &Path, content: &[u8]) -> Result<(), FileError> {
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
    write().map_err(failed("write", path))
}

/// [`write_atomic`] for JSON. State that the agent reads back belongs in a [`StateFile`](crate::state_file::StateFile).
pub(crate) fn write_json(path: &Path, content: &impl Serialize) -> Result<(), FileError> {
    let mut text = serde_json::to_vec_pretty(content).map_err(|err| failed("write", path)(err.into()))?;
    text.push(b'\n');
    write_atomic(path, &text)
}

/// Gives a file or folder another name, on the same file system.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    std::fs::rename(from, to).map_err(failed("move", from))
}

/// A name is on disk only when its folder is.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), FileError> {
    std::fs::File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(failed("write", dir))
}

/// Writes a file for the agent's user alone.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(bytes))
        .map_err(failed("write", path))
}

/// Removes a file; none there is no error.
pub fn remove_if_there(path: &Path) -> Result<(), FileError> {
    match std::fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(err)),
        _ => Ok(()),
    }
}

/// Removes a folder with all that is in it; none there is no error.
pub(crate) fn remove_dir(dir: &Path) -> Result<(), FileError> {
    match std::fs::remove_dir_all(dir) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(failed("remove", dir)(err)),
        _ => Ok(()),
    }
}
