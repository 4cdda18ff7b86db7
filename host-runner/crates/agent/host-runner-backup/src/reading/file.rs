//! One file of a backup, as the sequence of its blobs.

use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use rustic_core::{DataId, Id};
use sha2::{Digest as _, Sha256};

use super::BlobReader;
use crate::storage::disks::LayerSource;

/// restic cuts a run of zeroes into blobs of its minimum size, so nearly all holes of a disk are this one blob.
static ZERO_BLOB: LazyLock<DataId> =
    LazyLock::new(|| Id::new(Sha256::digest(vec![0; 512 << 10]).into()).into());

#[derive(Debug, Clone)]
pub struct Blob {
    pub id: DataId,
    /// Its place in the file.
    pub range: Range<u64>,
}

impl Blob {
    /// Returns whether it is known to be zeroes, without being read.
    pub fn is_hole(&self) -> bool {
        self.id == *ZERO_BLOB
    }
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct BackupFile {
    pub reader: Arc<BlobReader>,
    /// In order and without gaps.
    pub blobs: Arc<[Blob]>,
}

impl BackupFile {
    pub fn size(&self) -> u64 {
        self.blobs.last().map_or(0, |blob| blob.range.end)
    }

    /// Returns the indexes of the blobs that have some of the `length` bytes at `offset`.
    pub fn blobs_at(&self, offset: u64, length: usize) -> Range<usize> {
        let end = offset.saturating_add(length as u64);
        let first = self.blobs.partition_point(|blob| blob.range.end <= offset);
        first
            ..self
                .blobs
                .partition_point(|blob| blob.range.start < end)
                .max(first)
    }
}

/// Reads straight from the repository, and stores nothing.
impl LayerSource for BackupFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.size())
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        buffer.fill(0);
        let blobs = self
            .blobs
            .get(self.blobs_at(offset, buffer.len()))
            .unwrap_or_default();

        for blob in blobs.iter().filter(|blob| !blob.is_hole()) {
            let data = self.reader.read_cached(blob.id).map_err(io::Error::other)?;

            // One of the two starts before the other.
            let skip = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
            let source = data.get(skip(blob.range.start, offset)..).unwrap_or_default();
            let target = buffer
                .get_mut(skip(offset, blob.range.start)..)
                .unwrap_or_default();
            let length = source.len().min(target.len());
            target[..length].copy_from_slice(&source[..length]);
        }
        Ok(())
    }
}
