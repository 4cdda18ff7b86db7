//! Where the image store keeps its files: in the state directory, or on another of the host's own storages.
//!
//! Manifests always stay in the state directory, and so does the name of every blob. For a blob on a storage, that name
//! is a symbolic link to `millpond/image-stores/ID/blobs` there. File servers hold no blobs, because listing the images
//! must not hang.

use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::digest::into_io_error;
use crate::sys::sparse;

pub(super) const STORES_DIR: &str = "image-stores";
/// Stands in for the size of a download or a stream.
pub(super) const UNKNOWN_SIZE_BYTES: u64 = 16 << 30;
/// A file is unpacked and converted beside itself.
const WORK_SPACE_FACTOR: u64 = 3;

/// A directory with `blobs`, `staging` and `downloads`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Location(pub(super) PathBuf);

impl Location {
    pub(super) fn blobs(&self) -> PathBuf {
        self.0.join("blobs")
    }

    pub(super) fn staging(&self) -> PathBuf {
        self.0.join("staging")
    }

    pub(super) fn downloads(&self) -> PathBuf {
        self.0.join("downloads")
    }
}

/// Returns the space to look for when a file of this size becomes an image.
pub(super) fn work_space(file_bytes: Option<u64>) -> u64 {
    file_bytes.map_or(UNKNOWN_SIZE_BYTES, |bytes| {
        bytes.saturating_mul(WORK_SPACE_FACTOR)
    })
}

/// Returns the bytes that a file occupies, which excludes its holes.
pub(super) fn data_bytes(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |metadata| {
        metadata.blocks().saturating_mul(512).min(metadata.len())
    })
}

/// Returns the file that a blob's name stands for. Any other link is returned as it is, and so fails verification.
pub(super) fn resolve(entry: PathBuf) -> PathBuf {
    let is_blob = |target: &PathBuf| {
        let stores = target.ancestors().nth(3).and_then(Path::file_name);
        target.file_name() == entry.file_name() && stores.is_some_and(|name| name == STORES_DIR)
    };
    fs::read_link(&entry).ok().filter(is_blob).unwrap_or(entry)
}

/// Moves a file, or copies it across file systems, with its holes.
pub(super) fn move_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).or_else(|_| copy_sparse(from, File::create(to)?))
}

/// Hard-links a file, or copies it across file systems. A copy preserves holes, which make up most of a disk image.
pub(super) fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }

    copy_sparse(from, File::create_new(to)?)
}

fn copy_sparse(from: &Path, mut to: File) -> io::Result<()> {
    let mut from = File::open(from)?;
    sparse::copy(&mut from, &mut to, &mut |_| ControlFlow::Continue(())).map_err(into_io_error)
}
