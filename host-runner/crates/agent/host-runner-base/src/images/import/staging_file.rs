//! Sparse output files of an import. Zeroes are not written, and writes fail before the host's file system
//! fills up.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::StatVfs;

use super::progress::{ImportCallback, ImportStep, report_progress};
use super::{DISK_BYTES_MAX, ImportError};
use crate::images::ImageError;
use crate::sys::sparse;

/// An import leaves 2% of the file system free, up to this many bytes.
const RESERVED_BYTES_MAX: u64 = 1 << 30;
/// Number of bytes written between free-space checks.
const SPACE_CHECK_INTERVAL_BYTES: u64 = 64 << 20;
/// Size of each write when copying a stream.
const CHUNK_BYTES: usize = 1 << 20;

/// Checks that the file system of `file` can take `bytes` more without using the host's reserve.
///
/// # Errors
/// `StorageFull`, with the free, needed and reserved amounts.
pub fn check_free_space(file: &Path, bytes: u64) -> io::Result<()> {
    check_available(&rustix::fs::statvfs(file)?, bytes)
}

fn check_available(stats: &StatVfs, bytes: u64) -> io::Result<()> {
    let reserved = (stats.f_blocks.saturating_mul(stats.f_frsize) / 50).min(RESERVED_BYTES_MAX);
    let free = stats.f_bavail.saturating_mul(stats.f_frsize);
    if free < reserved.saturating_add(bytes) {
        let message = format!(
            "{} MiB free, {} MiB needed, {} MiB reserved for the host",
            free >> 20,
            bytes >> 20,
            reserved >> 20
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }
    Ok(())
}

/// A sparse file that an import writes to.
#[derive(Debug)]
pub struct StagingFile {
    file: File,
    path: PathBuf,
    /// Bytes written since the last free-space check.
    bytes_since_space_check: AtomicU64,
}

impl StagingFile {
    pub(super) fn new(path: PathBuf) -> Result<Self, ImportError> {
        let created = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path);
        Self::from_opened(created, path)
    }

    pub(super) fn existing(path: PathBuf) -> Result<Self, ImportError> {
        Self::from_opened(File::options().read(true).write(true).open(&path), path)
    }

    /// Creates a file of `length` bytes, or opens the one that an interrupted import has partly written.
    pub fn open(path: PathBuf, length: u64) -> Result<Self, ImportError> {
        let opened = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path);
        let target = Self::from_opened(opened, path)?;
        target.set_length(length)?;
        Ok(target)
    }

    /// Creates a nameless file of `length` bytes in `dir`, which even a crash does not leave behind.
    pub fn temporary(dir: &Path, length: u64) -> Result<Self, ImportError> {
        let target = Self::from_opened(tempfile::tempfile_in(dir), dir.to_owned())?;
        target.set_length(length)?;
        Ok(target)
    }

    fn from_opened(opened: io::Result<File>, path: PathBuf) -> Result<Self, ImportError> {
        let file = opened.map_err(|err| ImageError::io("create", &path, err))?;
        let target = Self {
            file,
            path,
            bytes_since_space_check: AtomicU64::new(0),
        };
        target.check_reserve().map_err(|err| target.write_error(err))?;
        Ok(target)
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Wraps a write error with the file's path.
    pub fn write_error(&self, err: io::Error) -> ImportError {
        ImportError::Store(ImageError::io("write", &self.path, err))
    }

    pub(super) fn set_length(&self, length: u64) -> Result<(), ImportError> {
        self.file.set_len(length).map_err(|err| self.write_error(err))
    }

    /// Writes to a range that has not been written before, skipping zeroes.
    ///
    /// # Errors
    /// Also fails with `StorageFull` if the free space drops below the host's reserve.
    pub fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let written = sparse::write_data(&self.file, bytes, offset)?;
        if self.bytes_since_space_check.fetch_add(written, Ordering::Relaxed) + written
            >= SPACE_CHECK_INTERVAL_BYTES
        {
            self.bytes_since_space_check.store(0, Ordering::Relaxed);
            self.check_reserve()?;
        }
        Ok(())
    }

    fn check_reserve(&self) -> io::Result<()> {
        // Use the descriptor: the thread that serves `qemu-img` has dropped its privileges and may not have
        // access to the path.
        check_available(&rustix::fs::fstatvfs(&self.file)?, 0)
    }

    /// Copies a stream into the file and returns its length.
    pub(super) fn copy_from_stream(
        &self,
        input: InputStream<'_>,
        on_progress: ImportCallback<'_>,
    ) -> Result<u64, ImportError> {
        let InputStream {
            reader,
            name,
            step,
            progress: done,
            map_error,
        } = input;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut offset = 0;
        loop {
            chunk.clear();
            // Read full chunks: a pipe delivers a few KiB at a time, and zeroes are detected per block.
            let read = (&mut *reader).take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            if read.map_err(map_error)? == 0 {
                break;
            }
            self.write(&chunk, offset).map_err(|err| self.write_error(err))?;
            offset += chunk.len() as u64;
            if offset > DISK_BYTES_MAX {
                return Err(ImportError::TooLarge {
                    disk: name.to_owned(),
                });
            }
            let (done, total) = done(offset);
            report_progress(on_progress, step, done, total)?;
        }
        self.set_length(offset)?;
        Ok(offset)
    }
}

/// A sequential input, with its progress and error reporting.
pub(super) struct InputStream<'a> {
    pub(super) reader: &'a mut dyn Read,
    /// Name to use in messages.
    pub(super) name: &'a str,
    pub(super) step: ImportStep,
    /// Maps the bytes written to the bytes done and the total, if known.
    pub(super) progress: &'a dyn Fn(u64) -> (u64, Option<u64>),
    /// Converts a read error.
    pub(super) map_error: &'a dyn Fn(io::Error) -> ImportError,
}
