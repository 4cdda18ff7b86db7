//! The `rbd` commands that act on one image. They block, and know nothing of who owns the image.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::ceph::{CephError, CephErrorKind, CephPool};
use crate::sys::fs::{FileError, StorageUnavailable, file_error};
use crate::sys::sparse::ProgressCallback;

/// Time limit for a command that needs the image's exclusive lock. Ceph takes 30 seconds to notice that the
/// lock's holder was killed.
const LOCKING_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for one percent of a command that reads or writes the whole image.
const STALL_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for reading the start of an image.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// An image in a Ceph pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RbdImage {
    /// Name of the storage on this host.
    pub storage: String,
    pub pool: CephPool,
    pub name: String,
}

/// A lock on an image.
#[derive(Debug, Deserialize)]
pub struct ImageLock {
    id: String,
    locker: String,
    /// The address of the client that holds it.
    pub address: String,
}

/// Kills a process that is still running when this is dropped.
pub(super) struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl RbdImage {
    /// Returns another image in the same pool.
    #[must_use]
    pub fn sibling(&self, name: String) -> Self {
        Self { name, ..self.clone() }
    }

    /// Returns `POOL/NAME`.
    fn spec(&self) -> String {
        self.pool.image(&self.name)
    }

    fn snapshot_spec(&self, snapshot: &str) -> String {
        format!("{}@{snapshot}", self.spec())
    }

    /// Returns an error about this image.
    pub fn error(&self, operation: &'static str, err: io::Error) -> FileError {
        file_error(operation, &PathBuf::from(format!("rbd:{}", self.spec())))(err)
    }

    fn timed_out(&self, operation: &'static str) -> FileError {
        let unavailable = StorageUnavailable {
            storage: self.storage.clone(),
            problem: format!("Ceph did not {operation} {} in time", self.name),
        };
        self.error(operation, io::Error::other(unavailable))
    }

    /// Keeps `NotFound` and `AlreadyExists` recognizable, and reports a timeout as an unavailable storage, so
    /// that the step is retried.
    fn command_error(&self, operation: &'static str, error: &CephError) -> FileError {
        let kind = match error.kind {
            CephErrorKind::TimedOut => return self.timed_out(operation),
            CephErrorKind::NotFound => io::ErrorKind::NotFound,
            CephErrorKind::Exists => io::ErrorKind::AlreadyExists,
            _ => io::ErrorKind::Other,
        };
        self.error(operation, io::Error::new(kind, error.to_api()))
    }

    fn change(&self, operation: &'static str, arguments: &[&str]) -> Result<(), FileError> {
        let output = self.pool.rbd(arguments).timeout(LOCKING_TIMEOUT).run();
        output
            .map(drop)
            .map_err(|error| self.command_error(operation, &error))
    }

    fn query<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, FileError> {
        let output = self.pool.rbd(arguments).json();
        output.map_err(|error| self.command_error("inspect", &error))
    }

    /// Runs a command whose duration depends on the image's size. It is killed if it stalls or is cancelled.
    fn run_with_progress(
        &self,
        operation: &'static str,
        arguments: &[&OsStr],
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let io_error = |err| self.error(operation, io::Error::other(err));
        let mut command = self.pool.rbd(arguments).into_command();
        let spawned = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child = KillOnDrop(spawned.map_err(io_error)?);
        let stderr = child.0.stderr.take();
        let (sender, lines) = mpsc::sync_channel(16);
        let forward = move || {
            let lines = stderr
                .into_iter()
                .flat_map(|pipe| BufReader::new(pipe).split(b'\r'));
            lines.map_while(Result::ok).try_for_each(|line| sender.send(line))
        };
        std::thread::Builder::new().spawn(forward).map_err(io_error)?;
        let (mut percent, mut progressed_at, mut last_line) = (0, Instant::now(), Vec::new());
        loop {
            match lines.recv_timeout(CANCEL_POLL_INTERVAL) {
                Ok(line) => {
                    if let Some(reported) = parse_percent(&line).filter(|reported| *reported > percent) {
                        (percent, progressed_at) = (reported, Instant::now());
                    }
                    // A cause may be logged between two progress reports.
                    if line.contains(&b'\n') {
                        last_line = line;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if on_progress(percent).is_break() {
                return Err(self.error(operation, io::ErrorKind::Interrupted.into()));
            }
            if progressed_at.elapsed() > STALL_TIMEOUT {
                return Err(self.timed_out(operation));
            }
        }
        let status = child.0.wait().map_err(io_error)?;
        if status.success() {
            return Ok(());
        }
        let error = CephError::from_exit(format!("{operation} {}", self.name), status, &last_line);
        Err(self.command_error(operation, &error))
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> Result<u64, FileError> {
        #[derive(Deserialize)]
        struct ImageInfo {
            size: u64,
        }
        self.query(&["info", &self.spec()])
            .map(|info: ImageInfo| info.size)
    }

    /// Returns the size of each snapshot in bytes, by name.
    pub fn snapshots(&self) -> Result<BTreeMap<String, u64>, FileError> {
        #[derive(Deserialize)]
        struct SnapshotInfo {
            name: String,
            size: u64,
        }
        let snapshots: Vec<SnapshotInfo> = self.query(&["snap", "ls", &self.spec()])?;
        Ok(snapshots.into_iter().map(|info| (info.name, info.size)).collect())
    }

    /// Returns whether any image, even a deleted one that still has clones, is a clone of this one.
    pub fn has_clones(&self) -> Result<bool, FileError> {
        let clones: Vec<IgnoredAny> = self.query(&["children", "--all", &self.spec()])?;
        Ok(!clones.is_empty())
    }

    /// Returns the names of all images in this image's pool.
    pub fn list_pool(&self) -> Result<Vec<String>, FileError> {
        self.query(&["ls", &self.pool.pool])
    }

    pub fn metadata(&self) -> Result<BTreeMap<String, String>, FileError> {
        let arguments = ["image-meta", "list", &self.spec(), "--format", "json"];
        let output = self.pool.rbd(arguments).run();
        let output = output.map_err(|error| self.command_error("inspect", &error))?;
        // `rbd` prints nothing for an image without metadata.
        if output.trim_ascii().is_empty() {
            return Ok(BTreeMap::new());
        }
        serde_json::from_slice(&output).map_err(|err| self.error("inspect", io::Error::other(err)))
    }

    pub fn set_metadata(&self, key: &str, value: &str) -> Result<(), FileError> {
        self.change("label", &["image-meta", "set", &self.spec(), key, value])
    }

    pub fn remove_metadata(&self, key: &str) -> Result<(), FileError> {
        ignore_missing(self.change("label", &["image-meta", "remove", &self.spec(), key]))
    }

    /// Returns the addresses of the clients that have the image open for writing, and are responsive.
    pub fn watchers(&self) -> Result<BTreeSet<String>, FileError> {
        #[derive(Deserialize)]
        struct ImageStatus {
            watchers: Vec<Watcher>,
        }
        #[derive(Deserialize)]
        struct Watcher {
            address: String,
        }
        let status: ImageStatus = self.query(&["status", &self.spec()])?;
        Ok(status
            .watchers
            .into_iter()
            .map(|watcher| watcher.address)
            .collect())
    }

    pub fn locks(&self) -> Result<Vec<ImageLock>, FileError> {
        self.query(&["lock", "ls", &self.spec()])
    }

    /// Breaks a lock whose holder is blocklisted. Succeeds if it is gone.
    pub fn break_lock(&self, lock: &ImageLock) -> Result<(), FileError> {
        // By default `rbd` blocklists the holder again, for only an hour.
        let keep_ban = "--rbd-blocklist-on-break-lock=false";
        ignore_missing(self.change(
            "unlock",
            &["lock", "rm", keep_ban, &self.spec(), &lock.id, &lock.locker],
        ))
    }

    /// Makes the cluster refuse all requests of a client of this image for `duration`.
    pub fn blocklist(&self, address: &str, duration: Duration) -> Result<(), FileError> {
        let seconds = duration.as_secs().to_string();
        let added = self
            .pool
            .ceph(["osd", "blocklist", "add", address, &seconds])
            .run();
        added
            .map(drop)
            .map_err(|error| self.command_error("fence", &error))
    }

    /// Creates a blank image of `size` bytes.
    pub fn create(&self, size: u64) -> Result<(), FileError> {
        self.change("create", &["create", "--size", &format!("{size}B"), &self.spec()])
    }

    /// Creates the image as a clone, which inherits the parent's metadata. Clone format 2 lets the snapshot
    /// and the parent be deleted while the clone exists.
    pub fn create_clone(&self, parent: &Self, snapshot: &str) -> Result<(), FileError> {
        let parent = parent.snapshot_spec(snapshot);
        self.change(
            "create",
            &["clone", "--rbd-default-clone-format=2", &parent, &self.spec()],
        )
    }

    /// Creates the image from a raw file. Zeroes are not stored.
    pub fn import(&self, raw: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        let spec = self.spec();
        let arguments = [OsStr::new("import"), raw.as_os_str(), OsStr::new(&spec)];
        self.run_with_progress("upload", &arguments, on_progress)
    }

    /// Writes a snapshot to a new, sparse raw file.
    pub fn export(
        &self,
        snapshot: &str,
        raw: &Path,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let spec = self.snapshot_spec(snapshot);
        let arguments = [OsStr::new("export"), OsStr::new(&spec), raw.as_os_str()];
        self.run_with_progress("download", &arguments, on_progress)
    }

    /// Returns the first `length` bytes.
    pub fn read_start(&self, length: usize) -> Result<Vec<u8>, FileError> {
        let io_error = |err| self.error("read", io::Error::other(err));
        let mut command = (self.pool.rbd(["export", "--no-progress", &self.spec(), "-"])).into_command();
        let spawned = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = KillOnDrop(spawned.map_err(io_error)?);
        let stdout = child.0.stdout.take();
        let (sender, result) = mpsc::sync_channel(1);
        let read = move || {
            let mut start = vec![0; length];
            let pipe = stdout.ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe));
            let filled = pipe.and_then(|mut pipe| pipe.read_exact(&mut start));
            sender.send(filled.map(|()| start))
        };
        std::thread::Builder::new().spawn(read).map_err(io_error)?;
        let start = result.recv_timeout(READ_TIMEOUT);
        start.map_err(|_| self.timed_out("read"))?.map_err(io_error)
    }

    /// Grows the image to at least `size` bytes.
    pub fn grow(&self, size: u64) -> Result<(), FileError> {
        if self.size()? >= size {
            return Ok(());
        }
        let size = format!("{size}B");
        self.change(
            "resize",
            &["resize", "--no-progress", "--size", &size, &self.spec()],
        )
    }

    /// Renames the image atomically. Fails with `AlreadyExists` if the name is taken.
    pub fn rename(&self, to: &Self) -> Result<(), FileError> {
        self.change("rename", &["rename", &self.spec(), &to.spec()])
    }

    pub fn create_snapshot(&self, snapshot: &str) -> Result<(), FileError> {
        self.change("snapshot", &["snap", "create", &self.snapshot_spec(snapshot)])
    }

    /// Removes a snapshot. Succeeds if it does not exist.
    pub fn remove_snapshot(&self, snapshot: &str) -> Result<(), FileError> {
        let spec = self.snapshot_spec(snapshot);
        ignore_missing(self.change("delete a snapshot of", &["snap", "rm", "--no-progress", &spec]))
    }

    /// Restores the contents and the size of a snapshot. Not atomic, but can be repeated.
    pub fn roll_back(&self, snapshot: &str) -> Result<(), FileError> {
        let spec = self.snapshot_spec(snapshot);
        let arguments = ["snap", "rollback", &spec].map(OsStr::new);
        self.run_with_progress("roll back", &arguments, &mut |_| ControlFlow::Continue(()))
    }

    /// Removes the image and its snapshots, or completes an interrupted removal. If it has clones, Ceph keeps
    /// it in the trash and removes it with the last one. Fails while a client has it open.
    pub fn remove(&self, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        let spec = self.spec();
        let purge = ["snap", "purge", &spec].map(OsStr::new);
        ignore_missing(self.run_with_progress("remove", &purge, on_progress))?;
        let remove = ["rm", "--rbd-move-parent-to-trash-on-remove=true", &spec].map(OsStr::new);
        ignore_missing(self.run_with_progress("remove", &remove, on_progress))
    }
}

/// Returns whether a command failed because its image or snapshot does not exist.
pub fn is_missing(error: &FileError) -> bool {
    error.err.kind() == io::ErrorKind::NotFound
}

fn ignore_missing(result: Result<(), FileError>) -> Result<(), FileError> {
    result.or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })
}

/// Parses a report such as `Importing image: 62% complete...`.
fn parse_percent(line: &[u8]) -> Option<u8> {
    let (before, _) = str::from_utf8(line).ok()?.split_once("% complete")?;
    before
        .rsplit(' ')
        .next()?
        .parse()
        .ok()
        .filter(|percent| *percent <= 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_parsed_from_reports_only() {
        assert_eq!(parse_percent(b"Importing image: 62% complete..."), Some(62));
        assert_eq!(
            parse_percent(b"Removing image: 100% complete...done.\n"),
            Some(100)
        );
        assert_eq!(parse_percent(b"Removing image: 250% complete..."), None);
        assert_eq!(
            parse_percent(b"rbd: error opening image 5: (2) No such file"),
            None
        );
    }
}
