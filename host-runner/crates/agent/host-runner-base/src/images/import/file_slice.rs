//! A byte range of a file that reads like a file of its own, so that a disk inside an archive need not be
//! extracted.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use super::ImportError;
use super::error::{input_io_error, invalid_input};
use crate::sys::sparse::{self, SparseCopyError};

/// Receives the index of a range, a chunk of its data, and the chunk's offset in the file.
pub type RangeCallback<'a> = &'a mut dyn FnMut(usize, &[u8], u64) -> Result<(), ImportError>;

/// A file that is not one local file: one on another host, or one in chunks.
pub trait RemoteFile: std::fmt::Debug + Send + Sync {
    /// Fills `buffer` starting at `offset`.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Reads ranges in bulk. Zeroes may be left out.
    fn read_ranges(&self, ranges: &[Range<u64>], on_data: RangeCallback<'_>) -> Result<(), ImportError>;
}

#[derive(Debug, Clone)]
enum SlicedFile {
    Local(Arc<File>),
    Remote(Arc<dyn RemoteFile>),
}

/// A byte range of an open file.
#[derive(Debug, Clone)]
pub struct FileSlice {
    file: SlicedFile,
    /// Path of the underlying file, for I/O errors.
    path: PathBuf,
    start: u64,
    length: u64,
    /// Name to use in messages.
    name: String,
}

impl FileSlice {
    /// Creates a slice that covers the entire file.
    pub fn from_file(mut file: File, path: PathBuf, name: String) -> Result<Self, ImportError> {
        // Unlike the metadata, seeking also gives the size of a block device.
        let length = file
            .seek(SeekFrom::End(0))
            .map_err(input_io_error("stat", &path))?;
        Ok(Self {
            file: SlicedFile::Local(Arc::new(file)),
            path,
            start: 0,
            length,
            name,
        })
    }

    /// Creates a slice that covers an entire remote file.
    pub fn from_remote(file: Arc<dyn RemoteFile>, path: &str, length: u64) -> Self {
        Self {
            file: SlicedFile::Remote(file),
            path: path.into(),
            start: 0,
            length,
            name: path.to_owned(),
        }
    }

    /// Returns a sub-range, clamped to the end of this slice.
    pub(super) fn subslice(&self, start: u64, length: u64, name: String) -> Self {
        let start = start.min(self.length);
        Self {
            start: self.start.saturating_add(start),
            length: length.min(self.length - start),
            name,
            ..self.clone()
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the underlying file, if it is on this host.
    pub fn local_file(&self) -> Option<&File> {
        match &self.file {
            SlicedFile::Local(file) => Some(file),
            SlicedFile::Remote(_) => None,
        }
    }

    /// Reads ranges of the slice, skipping holes. Offsets are relative to the slice.
    pub(super) fn read_ranges(
        &self,
        ranges: &[Range<u64>],
        on_data: RangeCallback<'_>,
    ) -> Result<(), ImportError> {
        if ranges.iter().any(|range| range.end > self.length) {
            return Err(invalid_input(&self.name, "truncated", "copy it again"));
        }
        let in_file = |range: &Range<u64>| self.start + range.start..self.start + range.end;
        let ranges: Vec<_> = ranges.iter().map(in_file).collect();
        let mut on_data =
            |index: usize, bytes: &[u8], offset: u64| on_data(index, bytes, offset - self.start);
        let file = match &self.file {
            SlicedFile::Remote(file) => return file.read_ranges(&ranges, &mut on_data),
            SlicedFile::Local(file) => file,
        };
        for (index, range) in ranges.into_iter().enumerate() {
            let read = sparse::read_data(file, range, &mut |bytes, offset| {
                on_data(index, bytes, offset).map_err(ReadFailure::Callback)
            });
            read.map_err(|failure| match failure {
                ReadFailure::Callback(err) => err,
                ReadFailure::Sparse(SparseCopyError::Read(err) | SparseCopyError::Write(err)) => {
                    self.read_error(err)
                }
                ReadFailure::Sparse(SparseCopyError::Cancelled) => ImportError::Cancelled,
            })?;
        }
        Ok(())
    }

    /// Wraps a read error with the file's path.
    pub fn read_error(&self, err: io::Error) -> ImportError {
        input_io_error("read", &self.path)(err)
    }

    /// Fills `buffer` starting at `offset`. Returns the number of bytes read, which is short only at the end
    /// of the slice.
    pub(super) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let remaining = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let count = buffer.len().min(remaining);
        let buffer = buffer.get_mut(..count).unwrap_or_default();
        let offset = self.start.saturating_add(offset);
        match &self.file {
            SlicedFile::Local(file) => file.read_exact_at(buffer, offset)?,
            SlicedFile::Remote(file) => file.read_exact_at(buffer, offset)?,
        }
        Ok(count)
    }

    /// Reads up to `max_len` bytes starting at `offset`.
    pub fn read_vec(&self, offset: u64, max_len: usize) -> Result<Vec<u8>, ImportError> {
        let mut bytes = vec![0; max_len];
        let read = self
            .read_at(&mut bytes, offset)
            .map_err(|err| self.read_error(err))?;
        bytes.truncate(read);
        Ok(bytes)
    }

    pub fn reader(&self) -> SliceReader {
        SliceReader {
            slice: self.clone(),
            position: 0,
        }
    }
}

enum ReadFailure {
    Sparse(SparseCopyError),
    Callback(ImportError),
}

impl From<SparseCopyError> for ReadFailure {
    fn from(err: SparseCopyError) -> Self {
        Self::Sparse(err)
    }
}

/// Implements `Read` and `Seek` for a [`FileSlice`].
#[derive(Debug)]
pub struct SliceReader {
    slice: FileSlice,
    position: u64,
}

impl Read for SliceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.slice.read_at(buffer, self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for SliceReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(delta) => self.position.checked_add_signed(delta),
            SeekFrom::End(delta) => self.slice.length.checked_add_signed(delta),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
