//! Replaces the files below a disk's active qcow2 layer while the guest runs.
//!
//! ```text
//! before   guest <--> active layer <-- C <-- B <-- A
//! after    guest <--> active layer <-- C <-- A and B, merged
//! ```
//!
//! Each overlay lengthens the open chain, and a client can merge only the files on disk. Reopening the chain
//! keeps it short and releases the space of deleted files.
//!
//! The sandboxed VMM cannot open files. It receives them as descriptors, in the formats that the client
//! states, and never follows the names in their headers. The client guarantees that the new chain has the
//! same contents as the old one; only its structure is checked here.
//!
//! The active layer stays open and is not flushed, so this also works while the host is out of space. Every
//! fallible step precedes the switch.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex};

use imago::FormatAccess;
use imago::raw::Raw;
use microvm_api::BACKING_FILES_MAX;
use rustix::fs::OFlags;

use super::error::Qcow2Error;
use super::image::DiskImage;
use super::image_file::FileId;
use super::lock::ImageLockError;
use super::qcow2::{self, BackingImage};
use super::{Block, image_file};
use crate::config::DiskFormat;
use crate::devices::event_loop::lock as lock_device;
use crate::panics::catch_panic;

/// One file of a backing chain.
#[derive(Debug)]
pub struct BackingFile {
    /// Must be open read-only.
    pub file: File,
    pub format: DiskFormat,
}

/// Errors from reopening a backing chain. The disk is unchanged after any of them.
#[derive(Debug, thiserror::Error)]
pub enum BackingChainError {
    #[error("the disk has no backing files to replace")]
    NoBackingChain,
    #[error("a backing chain must have 1 to {BACKING_FILES_MAX} files, got {0}")]
    InvalidLength(usize),
    #[error("cannot use backing file {index}")]
    File {
        /// Position in the chain, where 0 is directly below the active layer.
        index: usize,
        #[source]
        err: BackingFileError,
    },
    #[error("the new backing chain's virtual size is {new} bytes, but the current one's is {current}")]
    SizeMismatch { new: u64, current: u64 },
    #[error("cannot access the disk's active layer")]
    ActiveLayer(#[source] io::Error),
}

/// Problems with one file of a new backing chain.
#[derive(Debug, thiserror::Error)]
pub enum BackingFileError {
    #[error("it is {0}, not a regular file")]
    WrongFileType(&'static str),
    #[error("it must be open for reading only")]
    WrongOpenMode,
    #[error("it must be opened {} O_DIRECT, like the disk's active layer", if *direct { "with" } else { "without" })]
    DirectIoMismatch {
        /// Whether the active layer uses `O_DIRECT`.
        direct: bool,
    },
    #[error("it is the disk's active layer, or appears twice in the chain")]
    Duplicate,
    #[error("it is in use by a VM or program that writes to it")]
    InUse,
    /// A file is missing from the chain, is surplus, or has the wrong format.
    #[error(
        "it needs {} backing file, but the chain continues with {} file",
        describe_format(*declared),
        describe_format(*next)
    )]
    BackingMismatch {
        declared: Option<DiskFormat>,
        next: Option<DiskFormat>,
    },
    #[error(transparent)]
    InvalidImage(#[from] Qcow2Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn describe_format(format: Option<DiskFormat>) -> &'static str {
    match format {
        None => "no",
        Some(DiskFormat::Raw) => "a raw",
        Some(DiskFormat::Qcow2) => "a qcow2",
    }
}

impl Block {
    /// Replaces the files below the disk's active layer with `files`, uppermost first, and closes the
    /// previous ones. The new chain must have the same contents, and may include files that are already open.
    ///
    /// The files stay locked after an error until the caller closes them. Unlocking them here could release
    /// the current chain's locks, because a descriptor that was sent before shares its locks with ours.
    ///
    /// # Errors
    /// Fails if the disk has no backing files or `files` is unsuitable. The guest then continues on the
    /// current chain.
    pub fn reopen_backing_chain(disk: &Mutex<Self>, files: &[BackingFile]) -> Result<(), BackingChainError> {
        // Release the device at once: locking and closing files can be slow.
        let image = Arc::clone(&lock_device(disk).image);
        let DiskImage::Qcow2(active) = &*image else {
            return Err(BackingChainError::NoBackingChain);
        };
        let current = active.backing_size().ok_or(BackingChainError::NoBackingChain)?;
        if files.len() > BACKING_FILES_MAX {
            return Err(BackingChainError::InvalidLength(files.len()));
        }
        let direct = image_file::is_direct(active.file()).map_err(BackingChainError::ActiveLayer)?;
        let mut chain_ids = vec![FileId::from_file(active.file()).map_err(BackingChainError::ActiveLayer)?];
        for (index, BackingFile { file, .. }) in files.iter().enumerate() {
            let checked = check_and_lock(file, direct, &chain_ids);
            chain_ids.push(checked.map_err(|err| BackingChainError::File { index, err })?);
        }
        let backing = open_chain(files)?;
        if backing.size() != current {
            return Err(BackingChainError::SizeMismatch {
                new: backing.size(),
                current,
            });
        }
        active
            .replace_backing(backing, chain_ids)
            .map_err(BackingChainError::ActiveLayer)
    }
}

/// Checks the type and open flags of `file`, takes a reader's lock on it, and returns its ID. `above`
/// identifies the files above it in the chain.
fn check_and_lock(file: &File, direct: bool, above: &[FileId]) -> Result<FileId, BackingFileError> {
    let file_type = file.metadata()?.file_type();
    if !file_type.is_file() {
        return Err(BackingFileError::WrongFileType(image_file::describe_file_type(
            file_type,
        )));
    }
    let flags = rustix::fs::fcntl_getfl(file).map_err(io::Error::from)?;
    if flags.intersects(OFlags::WRONLY | OFlags::RDWR | OFlags::PATH) {
        return Err(BackingFileError::WrongOpenMode);
    }
    if flags.contains(OFlags::DIRECT) != direct {
        return Err(BackingFileError::DirectIoMismatch { direct });
    }
    let id = FileId::from_file(file)?;
    if above.contains(&id) {
        return Err(BackingFileError::Duplicate);
    }
    image_file::lock_with_retry(file, false).map_err(|error| match error {
        ImageLockError::InUse => BackingFileError::InUse,
        ImageLockError::Io(err) => BackingFileError::Io(err),
    })?;
    Ok(id)
}

/// Opens `files` from the bottom up, each on top of the previous one, and returns the uppermost image.
fn open_chain(files: &[BackingFile]) -> Result<BackingImage, BackingChainError> {
    let mut below = None;
    for (index, file) in files.iter().enumerate().rev() {
        let next = files.get(index + 1).map(|next| next.format);
        let image = catch_panic(|| open_image(file, next, below.take()))
            .unwrap_or(Err(BackingFileError::InvalidImage(
                Qcow2Error::InconsistentMetadata,
            )))
            .map_err(|err| BackingChainError::File { index, err })?;
        below = Some(image);
    }
    below.ok_or(BackingChainError::InvalidLength(0))
}

/// Opens `file` on top of `below`, whose format is `next`.
fn open_image(
    file: &BackingFile,
    next: Option<DiskFormat>,
    below: Option<BackingImage>,
) -> Result<BackingImage, BackingFileError> {
    let storage = image_file::read_only_storage(&file.file)?;
    let (declared, image) = match file.format {
        DiskFormat::Raw => (None, FormatAccess::new(Raw::open_image(storage, false)?)),
        DiskFormat::Qcow2 => {
            let layer = qcow2::open_layer(storage, false)?;
            let declared = qcow2::declared_backing_format(&layer)?;
            (declared, qcow2::attach_backing(layer, below))
        }
    };
    if declared != next {
        return Err(BackingFileError::BackingMismatch { declared, next });
    }
    Ok(Arc::new(image))
}
