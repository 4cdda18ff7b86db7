//! Errors from opening and growing a disk.

use std::io;
use std::path::PathBuf;

use super::{CHAIN_MAX, SECTOR_BYTES};

/// Errors from opening a disk. In every variant, `id` is the disk's ID.
#[derive(Debug, thiserror::Error)]
pub enum OpenDiskError {
    #[error("disk {id}: cannot open {}; check that it exists and that this user can {} it", path.display(), if *writable { "write" } else { "read" })]
    Open {
        id: String,
        path: PathBuf,
        writable: bool,
        #[source]
        err: io::Error,
    },
    #[error("disk {id}: {} is {file_type}; {requirement}", path.display())]
    WrongFileType {
        id: String,
        path: PathBuf,
        /// The actual file type, with its article.
        file_type: &'static str,
        /// A sentence that states which file types are allowed.
        requirement: &'static str,
    },
    #[error(
        "disk {id}: {} is in use by another VM or program{}; stop it first",
        path.display(),
        if *writable { "" } else { " that writes to it" }
    )]
    InUse {
        id: String,
        path: PathBuf,
        /// Whether write access was requested.
        writable: bool,
    },
    #[error("disk {id}: cannot lock {}", path.display())]
    Lock {
        id: String,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("disk {id}: cannot use image {}", path.display())]
    Qcow2 {
        id: String,
        /// The top image or one of its backing files.
        path: PathBuf,
        #[source]
        err: Qcow2Error,
    },
    #[error("disk {id}: cannot determine the size of {}", path.display())]
    Size {
        id: String,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("disk {id}: {} has only {bytes} bytes, less than one {SECTOR_BYTES}-byte sector; check that it is the right file", path.display())]
    TooSmall { id: String, path: PathBuf, bytes: u64 },
    #[error(
        "disk {id}: direct I/O on {} requires {bytes}-byte blocks, but the guest uses {SECTOR_BYTES}-byte sectors; disable `direct`",
        path.display()
    )]
    DirectIoUnsupported { id: String, path: PathBuf, bytes: u32 },
    #[error("disk {id}: cannot create an eventfd or timer; check the limit on open files")]
    CreateEvents {
        id: String,
        #[source]
        err: io::Error,
    },
}

/// Problems with one file of a backing chain.
#[derive(Debug, thiserror::Error)]
pub enum Qcow2Error {
    #[error("not a usable qcow2 image")]
    InvalidImage(#[from] io::Error),
    /// imago panicked while processing the image.
    #[error("the qcow2 metadata is inconsistent")]
    InconsistentMetadata,
    #[error("the qcow2 refcounts are corrupt; repair them with qemu-img check -r all")]
    CorruptRefcounts,
    #[error("external data files are not supported; convert the image with qemu-img convert")]
    ExternalDataFile,
    #[error("the backing file name {name:?} is not a plain file path")]
    InvalidBackingName { name: String },
    #[error("the backing file format is not specified; set it with qemu-img rebase -u -F FORMAT")]
    NoBackingFormat,
    #[error("the backing file format {format:?} is not supported; use raw or qcow2")]
    UnsupportedBackingFormat { format: String },
    #[error("the backing chain has more than {CHAIN_MAX} files; shorten it with qemu-img commit or convert")]
    ChainTooLong,
}

/// Errors from growing a disk.
#[derive(Debug, thiserror::Error)]
pub enum GrowDiskError {
    #[error(
        "cannot resize the disk from {current} to {requested} bytes: the new size must not be smaller and must be a multiple of {SECTOR_BYTES}"
    )]
    InvalidSize { current: u64, requested: u64 },
    #[error("the disk is read-only and its file is smaller than the requested size")]
    ReadOnly,
    #[error("the block device has only {bytes} bytes; enlarge it first")]
    DeviceTooSmall { bytes: u64 },
    #[error("cannot grow the qcow2 image to {requested} bytes: the limit is {max}")]
    TooLarge { requested: u64, max: u64 },
    /// Too much of a larger backing file would have to be masked with zero clusters.
    #[error(
        "the backing file is larger than the disk, and masking its data would stall the VM for too long; the limit while the VM runs is {max} bytes"
    )]
    BackingTooLarge { max: u64 },
    #[error("cannot extend the disk's file")]
    Io(#[source] io::Error),
}
