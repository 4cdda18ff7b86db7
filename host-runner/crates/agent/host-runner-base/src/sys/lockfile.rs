//! Lock files that allow only one agent per state directory and per socket. The kernel releases a lock when
//! its process exits.

use std::fs::{File, Metadata, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::client::Retry;

use crate::sys::fs::{FileError, file_error};

/// Number of attempts to acquire a lock that is held.
const ACQUIRE_ATTEMPTS: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of bytes read from a lock file.
const READ_BYTES_MAX: u64 = 64;
/// Second line of the lock file if its holder was asked to shut down. Later agents read it, so the text must
/// not change.
const SHUTDOWN_MARKER: &str = "told to end";

/// Error from acquiring a lock file.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another agent holds the lock.
    #[error("another host-runner{} is already running and holds {}", pid_suffix(*pid), path.display())]
    Held {
        path: PathBuf,
        /// PID of the holder, if it has recorded one.
        pid: Option<u32>,
    },
    /// An operation on the lock file failed.
    #[error(transparent)]
    File(#[from] FileError),
}

fn pid_suffix(pid: Option<u32>) -> String {
    pid.map(|pid| format!(" (process {pid})")).unwrap_or_default()
}

/// An exclusive lock, released on drop. The file contains the holder's PID.
#[derive(Debug)]
pub struct LockFile {
    file: File,
    follows_shutdown: bool,
}

impl LockFile {
    /// Returns whether the previous holder was asked to shut down, as opposed to being killed or crashing.
    pub fn follows_requested_shutdown(&self) -> bool {
        self.follows_shutdown
    }

    /// Records for the next holder whether this process was asked to shut down. A write failure is only
    /// logged.
    pub fn set_shutdown_requested(&self, shutdown_requested: bool) {
        if let Err(error) = self.write(shutdown_requested) {
            tracing::warn!(%error, "cannot write the lock file");
        }
    }

    /// Returns the metadata of the locked file, which identifies it.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    fn write(&self, shutdown_requested: bool) -> io::Result<()> {
        let marker = if shutdown_requested { SHUTDOWN_MARKER } else { "" };
        let text = format!("{}\n{marker}", std::process::id());
        self.file.set_len(0)?;
        self.file.write_all_at(text.as_bytes(), 0)
    }
}

/// Returns the path of the lock file that protects `socket`.
pub fn path_for_socket(socket: &Path) -> PathBuf {
    let mut name = socket.as_os_str().to_owned();
    name.push(".lock");
    name.into()
}

/// Acquires the lock, retrying briefly if it is held.
///
/// If an agent is killed while spawning a guest, its forked child keeps the lock until it executes QEMU.
pub async fn acquire(path: &Path) -> Result<LockFile, LockError> {
    let is_contended = |error: &LockError| matches!(error, LockError::Held { .. });
    Retry::attempts(ACQUIRE_ATTEMPTS, RETRY_INTERVAL)
        .run(|| std::future::ready(try_acquire(path)), is_contended)
        .await
}

/// Returns whether a process holds the lock on a file, without modifying the file.
///
/// The file is opened for writing because NFS grants exclusive locks only on writable descriptors.
pub fn is_held(path: &Path) -> io::Result<bool> {
    let file = File::options().read(true).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(err)) => Err(err),
    }
}

/// Acquires the lock without waiting.
pub fn try_acquire(path: &Path) -> Result<LockFile, LockError> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
        .map_err(file_error("open", path))?;
    let held = match file.try_lock() {
        Ok(()) => false,
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(err)) => return Err(file_error("lock", path)(err).into()),
    };
    let mut text = String::new();
    // The contents are informational; the lock works without them.
    let _ = (&file).take(READ_BYTES_MAX).read_to_string(&mut text);
    let mut lines = text.lines();
    if held {
        return Err(LockError::Held {
            path: path.to_owned(),
            pid: lines.next().and_then(|pid| pid.trim().parse().ok()),
        });
    }
    let lock = LockFile {
        file,
        follows_shutdown: lines.nth(1) == Some(SHUTDOWN_MARKER),
    };
    // Preserve the marker until this holder sets its own, in case it exits during startup.
    lock.write(lock.follows_shutdown)
        .map_err(file_error("write", path))?;
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn second_acquire_fails_and_names_holder_pid() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.lock");
        let first = acquire(&path).await.unwrap();
        let error = acquire(&path).await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("(process {})", std::process::id())),
            "{error}"
        );
        drop(first);
        acquire(&path).await.unwrap();
    }

    #[test]
    fn next_holder_sees_whether_shutdown_was_requested() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.lock");
        let follows_shutdown = || try_acquire(&path).unwrap().follows_requested_shutdown();
        assert!(!follows_shutdown(), "there was no previous holder");
        try_acquire(&path).unwrap().set_shutdown_requested(true);
        assert!(follows_shutdown());
        assert!(
            follows_shutdown(),
            "a holder that exits early preserves the marker"
        );
        try_acquire(&path).unwrap().set_shutdown_requested(false);
        assert!(!follows_shutdown());
    }
}
