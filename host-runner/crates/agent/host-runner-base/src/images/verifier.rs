//! Verifies blobs against their digests and caches the results.
//!
//! Successful results are persisted next to the images, so blobs are not hashed again after an agent restart.
//! Large blobs are hashed on a background thread, and only callers that boot from them wait for it.

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use rustix::fs::{Mode, OFlags};
use tokio::sync::watch;

use super::ImageError;
use super::digest::{BlobDigest, into_io_error};
use super::manifest::BlobRef;

/// Largest blob that is hashed synchronously: about 0.1 s of work.
const SYNC_VERIFY_BYTES_MAX: u64 = 64 << 20;

/// Result of checking a blob against its manifest entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlobStatus {
    Intact,
    /// The size is correct and the content is being hashed in the background.
    Pending,
    Missing,
    NotAFile,
    WrongSize {
        actual: u64,
    },
    WrongDigest,
}

/// File metadata that changes when the content does.
///
/// Excludes ctime, which also changes whenever an instance hard-links the blob as its base disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileFingerprint {
    inode: u64,
    size: u64,
    modified_ns: i128,
}

impl FileFingerprint {
    fn from_metadata(metadata: &fs::Metadata) -> Self {
        let ns = |s: i64, ns: i64| i128::from(s) * 1_000_000_000 + i128::from(ns);
        Self {
            inode: metadata.ino(),
            size: metadata.size(),
            modified_ns: ns(metadata.mtime(), metadata.mtime_nsec()),
        }
    }

    /// Returns whether a persisted record matches. Records of earlier versions have ctime as a fourth field,
    /// which is ignored.
    fn matches_record(&self, record: &str) -> bool {
        let fields = record.split_whitespace().take(3);
        fields.eq(self.to_string().split_whitespace())
    }
}

/// The format of a persisted record.
impl fmt::Display for FileFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            inode,
            size,
            modified_ns,
        } = self;
        writeln!(f, "{inode} {size} {modified_ns}")
    }
}

/// Verifies the blobs of one store. Clones share the cache.
#[derive(Debug, Clone)]
pub(super) struct BlobVerifier(Arc<VerifierInner>);

#[derive(Debug)]
struct VerifierInner {
    /// Directory of the persisted records of intact blobs; `None` for a read-only store.
    record_dir: Option<PathBuf>,
    state: Mutex<VerifierState>,
    /// Signalled whenever the background thread finishes a blob.
    completed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct VerifierState {
    /// Whether each blob was intact. A blob is hashed again only if its fingerprint changes.
    results: HashMap<PathBuf, (FileFingerprint, bool)>,
    /// Background read errors that have not been reported to a caller yet.
    errors: HashMap<PathBuf, io::Error>,
    /// Blobs to hash in the background, oldest last.
    queue: Vec<(PathBuf, BlobDigest)>,
    is_worker_running: bool,
}

impl BlobVerifier {
    pub(super) fn new(record_dir: Option<PathBuf>) -> Self {
        Self(Arc::new(VerifierInner {
            record_dir,
            state: Mutex::default(),
            completed: watch::Sender::default(),
        }))
    }

    /// Returns a receiver that is notified whenever a [`Pending`](BlobStatus::Pending) blob has been hashed.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.completed.subscribe()
    }

    /// Checks a blob against its manifest entry. On a cache miss, a small blob is hashed immediately and a
    /// large one is queued.
    pub(super) fn check(&self, path: &Path, expected: &BlobRef) -> Result<BlobStatus, ImageError> {
        // Do not follow symbolic links: an attacker who can create one could point it anywhere.
        let metadata = match fs::symlink_metadata(path) {
            Ok(metadata) => metadata,
            Err(err) if err.kind() == ErrorKind::NotFound => {
                self.0.lock_state().results.remove(path);
                return Ok(BlobStatus::Missing);
            }
            Err(err) => return Err(ImageError::io("stat", path, err)),
        };
        if !metadata.is_file() {
            return Ok(BlobStatus::NotAFile);
        }
        if metadata.len() != expected.size {
            return Ok(BlobStatus::WrongSize {
                actual: metadata.len(),
            });
        }
        let fingerprint = FileFingerprint::from_metadata(&metadata);
        let is_intact = match self.0.cached_result(path, fingerprint) {
            Some(is_intact) => is_intact,
            None if expected.size <= SYNC_VERIFY_BYTES_MAX => self
                .0
                .verify(path, &expected.digest)
                .map_err(|err| ImageError::io("read", path, err))?,
            None => {
                self.enqueue(path, &expected.digest)
                    .map_err(|err| ImageError::io("read", path, err))?;
                return Ok(BlobStatus::Pending);
            }
        };
        Ok(if is_intact {
            BlobStatus::Intact
        } else {
            BlobStatus::WrongDigest
        })
    }

    /// Records a blob as intact without reading it, because the caller has just hashed it.
    pub(super) fn mark_intact(&self, path: &Path) {
        if let Ok(metadata) = fs::symlink_metadata(path) {
            self.0
                .store_result(path, FileFingerprint::from_metadata(&metadata), true);
        }
    }

    /// Queues a blob for the background thread. Returns the error of the previous attempt, if there was one.
    fn enqueue(&self, path: &Path, expected: &BlobDigest) -> io::Result<()> {
        let mut state = self.0.lock_state();
        if let Some(err) = state.errors.remove(path) {
            return Err(err);
        }
        if state.queue.iter().all(|(queued, _)| queued != path) {
            state.queue.insert(0, (path.to_owned(), expected.clone()));
        }
        if !state.is_worker_running {
            let shared = Arc::clone(&self.0);
            // Use a detached thread: hashing can take minutes and must not delay process exit.
            thread::Builder::new()
                .name("images".to_owned())
                .spawn(move || shared.run_worker())?;
            state.is_worker_running = true;
        }
        Ok(())
    }
}

impl VerifierInner {
    fn lock_state(&self) -> MutexGuard<'_, VerifierState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drains the queue. A blob stays queued until its result is cached, so that it is not queued twice.
    fn run_worker(&self) {
        loop {
            let next = {
                let mut state = self.lock_state();
                let next = state.queue.last().cloned();
                state.is_worker_running = next.is_some();
                next
            };
            let Some((path, expected)) = next else { return };
            tracing::info!(path = %path.display(), "verifying an image file in the background");
            let result = self.verify(&path, &expected);
            let mut state = self.lock_state();
            state.queue.retain(|(queued, _)| *queued != path);
            if let Err(err) = result {
                state.errors.insert(path, err);
            }
            drop(state);
            self.completed.send_replace(());
        }
    }

    /// Hashes a blob, caches the result and returns whether the digest matches.
    fn verify(&self, path: &Path, expected: &BlobDigest) -> io::Result<bool> {
        let file = open_regular(path)?;
        let fingerprint = FileFingerprint::from_metadata(&file.metadata()?);
        let digest = BlobDigest::compute(&file, expected.algorithm(), &mut |_| ControlFlow::Continue(()))
            .map_err(into_io_error)?;
        let is_intact = digest == *expected;
        self.store_result(path, fingerprint, is_intact);
        Ok(is_intact)
    }

    fn cached_result(&self, path: &Path, fingerprint: FileFingerprint) -> Option<bool> {
        let mut state = self.lock_state();
        if let Some((cached, is_intact)) = state.results.get(path)
            && *cached == fingerprint
        {
            return Some(*is_intact);
        }
        let record = fs::read_to_string(self.record_path(path)?).ok()?;
        if !fingerprint.matches_record(&record) {
            return None;
        }
        state.results.insert(path.to_owned(), (fingerprint, true));
        Some(true)
    }

    fn store_result(&self, path: &Path, fingerprint: FileFingerprint, is_intact: bool) {
        self.lock_state()
            .results
            .insert(path.to_owned(), (fingerprint, is_intact));
        let Some(record_path) = self.record_path(path).filter(|_| is_intact) else {
            return;
        };
        // If the record is missing or torn, the blob is merely hashed again after a restart.
        if let Err(error) = fs::write(&record_path, fingerprint.to_string()) {
            tracing::debug!(%error, path = %record_path.display(), "cannot save a verification record");
        }
    }

    /// Returns the path of a blob's record, which is named after the blob and therefore after its digest.
    fn record_path(&self, path: &Path) -> Option<PathBuf> {
        Some(self.record_dir.as_ref()?.join(path.file_name()?))
    }
}

/// Opens a regular file for reading. Does not follow symbolic links, and does not block if the file has been
/// replaced by a FIFO.
pub(super) fn open_regular(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file"));
    }
    Ok(file)
}
