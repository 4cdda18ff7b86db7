//! A file of a backup that is being written to its destination, blob by blob and in any order. Every function blocks.
//!
//! A blob is only ever written with its own content, so writing it again is harmless, after a crash or concurrently.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::reading::{BackupFile, Blob};
use crate::storage::disks::{LayerSource as _, RESTORING_PREFIX};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};
use crate::sys::open_dir::OpenDir;
use crate::sys::sparse;
use crate::{BackupError, lock};

/// Ends the name of the [`Reserve`].
const RESERVE_SUFFIX: &str = ".reserve";
/// The reserve shrinks by at least this fraction at a time. Doing so for each blob would slow a restore by half.
const RESERVE_STEPS: u64 = 128;

/// Where a file goes.
#[derive(Debug, Clone)]
pub struct Destination {
    pub name: String,
    /// Open, because the directory moves with its instance.
    dir: Arc<OpenDir>,
    /// For messages.
    shown_path: PathBuf,
}

impl Destination {
    pub fn new(dir: &Path, name: &str) -> Result<Self, FileError> {
        Ok(Self {
            name: name.to_owned(),
            dir: Arc::new(OpenDir::open(dir)?),
            shown_path: dir.join(name),
        })
    }

    /// Returns the path of the complete file.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join(&self.name)
    }

    /// Returns whether the file has been created, and is not complete yet.
    pub fn is_partial(&self) -> Result<bool, FileError> {
        self.partial_path("").try_exists().map_err(self.error("open"))
    }

    fn partial_path(&self, suffix: &str) -> PathBuf {
        self.dir
            .path()
            .join(format!("{RESTORING_PREFIX}{}{suffix}", self.name))
    }

    fn open(&self, suffix: &str, may_create: bool) -> Result<File, FileError> {
        let mut options = File::options();
        options.read(true).write(true).create(may_create).mode(0o600);
        options
            .open(self.partial_path(suffix))
            .map_err(self.error("open"))
    }

    fn error(&self, operation: &'static str) -> impl FnOnce(io::Error) -> FileError {
        file_error(operation, &self.shown_path)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlobState {
    Missing,
    Fetching,
    Present,
}

/// The file that takes up the space which the data has yet to fill.
#[derive(Debug)]
struct Reserve {
    file: File,
    /// The bytes that it has given up, and that no data has taken yet.
    released: u64,
}

impl Reserve {
    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.released {
            let reserved = self.file.metadata()?.len();
            let step = reserved.min(bytes.max(reserved / RESERVE_STEPS));
            if step > 0 {
                self.file.set_len(reserved - step)?;
            }
            self.released += step;
        }

        self.released = self.released.saturating_sub(bytes);
        Ok(())
    }
}

#[derive(Debug)]
pub struct PartialFile {
    pub destination: Destination,
    pub source: BackupFile,
    file: File,
    reserve: Mutex<Reserve>,
    states: Mutex<Vec<BlobState>>,
    state_changed: Condvar,
    missing_bytes: AtomicU64,
}

impl PartialFile {
    /// Creates the file as one hole.
    pub fn create(destination: Destination, source: BackupFile) -> Result<Self, FileError> {
        let file = destination.open("", true)?;
        file.set_len(source.size()).map_err(destination.error("write"))?;
        Self::open(destination, source, &[])
    }

    /// Opens a file of which [`sync`](Self::sync) has reported the blobs in `durable`.
    pub fn open(
        destination: Destination,
        source: BackupFile,
        durable: &[Range<usize>],
    ) -> Result<Self, FileError> {
        let initial = |blob: &Blob| {
            if blob.is_hole() {
                BlobState::Present
            } else {
                BlobState::Missing
            }
        };
        let mut states: Vec<_> = source.blobs.iter().map(initial).collect();
        for range in durable {
            states
                .get_mut(range.clone())
                .unwrap_or_default()
                .fill(BlobState::Present);
        }

        let missing = source
            .blobs
            .iter()
            .zip(&states)
            .filter(|(_, state)| **state == BlobState::Missing);
        let missing_bytes = missing.map(|(blob, _)| blob.range.end - blob.range.start).sum();

        Ok(Self {
            file: destination.open("", false)?,
            reserve: Mutex::new(Reserve {
                file: destination.open(RESERVE_SUFFIX, true)?,
                released: 0,
            }),
            destination,
            source,
            states: Mutex::new(states),
            state_changed: Condvar::new(),
            missing_bytes: AtomicU64::new(missing_bytes),
        })
    }

    /// Takes up `bytes` of space, which the data gets as it arrives. Allocating the file itself would fill its holes.
    pub fn reserve(&self, bytes: u64) -> Result<(), FileError> {
        match fallocate(
            &lock(&self.reserve).file,
            FallocateFlags::empty(),
            0,
            bytes.max(1),
        ) {
            // NFS before 4.2 cannot. If its space runs out, the restore waits for more.
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(self.destination.error("reserve space for")(error.into())),
        }
    }

    pub fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::Relaxed)
    }

    /// Returns the indexes of the blobs among `blobs` that are not present yet.
    pub fn missing(&self, blobs: Range<usize>) -> Vec<usize> {
        let states = lock(&self.states);
        let is_missing = |index: &usize| {
            states
                .get(*index)
                .is_some_and(|state| *state != BlobState::Present)
        };
        blobs.filter(is_missing).collect()
    }

    /// Makes a blob present. Waits if another thread is fetching it.
    pub fn fetch(&self, index: usize) -> Result<(), BackupError> {
        let is_fetching = |states: &mut Vec<BlobState>| states.get(index) == Some(&BlobState::Fetching);
        let states = self.state_changed.wait_while(lock(&self.states), is_fetching);
        let mut states = states.unwrap_or_else(PoisonError::into_inner);
        let (Some(state @ BlobState::Missing), Some(blob)) =
            (states.get_mut(index), self.source.blobs.get(index))
        else {
            return Ok(());
        };
        *state = BlobState::Fetching;
        drop(states);

        // The guard also ends the fetch if the library panics.
        let mut fetch = FetchGuard {
            file: self,
            index,
            outcome: BlobState::Missing,
        };
        let data = self.source.reader.read(blob.id)?;
        self.write(&data, blob.range.start)
            .map_err(self.destination.error("write"))?;

        fetch.outcome = BlobState::Present;
        self.missing_bytes
            .fetch_sub(blob.range.end - blob.range.start, Ordering::Relaxed);
        Ok(())
    }

    fn write(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let length = sparse::data_length(data);
        lock(&self.reserve).make_room(length)?;

        sparse::write_data(&self.file, data, offset)?;
        sparse::start_writeback(&self.file, offset, data.len());
        Ok(())
    }

    /// Reads what the caller has [fetched](Self::fetch).
    pub fn read_present(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.fill(buffer, offset)
    }

    /// Flushes the file, and returns the indexes of the blobs that it then has for good.
    pub fn sync(&self) -> Result<Vec<Range<usize>>, FileError> {
        // Listed before the flush: a blob that arrives during it may not be durable.
        let (mut durable, mut start) = (Vec::new(), 0);
        for run in lock(&self.states).chunk_by(|left, right| left == right) {
            let end = start + run.len();
            if run.first() == Some(&BlobState::Present) {
                durable.push(start..end);
            }
            start = end;
        }

        // Linux drops the pages that it cannot write, and reports that only once.
        self.file.sync_all().map_err(|error| {
            self.forget_data();
            self.destination.error("write")(error)
        })?;
        Ok(durable)
    }

    /// Has every blob fetched again.
    fn forget_data(&self) {
        for (blob, state) in self.source.blobs.iter().zip(lock(&self.states).iter_mut()) {
            if *state == BlobState::Present && !blob.is_hole() {
                *state = BlobState::Missing;
                self.missing_bytes
                    .fetch_add(blob.range.end - blob.range.start, Ordering::Relaxed);
            }
        }
    }

    /// Gives the complete file its name. Idempotent.
    pub fn finish(&self) -> Result<(), FileError> {
        let destination = &self.destination;
        if self.missing_bytes() > 0 {
            return Err(destination.error("complete")(io::ErrorKind::UnexpectedEof.into()));
        }

        self.sync()?;
        remove_file_if_exists(&destination.partial_path(RESERVE_SUFFIX))?;
        if destination.is_partial()? {
            rename(&destination.partial_path(""), &destination.path())?;
        }
        sync_dir(destination.dir.path())
    }
}

struct FetchGuard<'a> {
    file: &'a PartialFile,
    index: usize,
    outcome: BlobState,
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        if let Some(state) = lock(&self.file.states).get_mut(self.index) {
            *state = self.outcome;
        }
        self.file.state_changed.notify_all();
    }
}
