//! Live external snapshots: adds a qcow2 overlay on top of a disk's active image while the guest runs.
//!
//! ```text
//! before   guest <--> current image <-- backing files
//! after    guest <--> overlay <-- current image <-- backing files
//! ```
//!
//! The current image is frozen. It is never written again, so it can be copied or used as a backing file by
//! other VMs. The overlay is always qcow2, so a raw disk switches from `io_uring` to the thread pool.
//!
//! The sandboxed VMM cannot open files. It receives the overlay as a file descriptor and backs it with the
//! files it already has open. The backing file name in the overlay's header matters only to the next process
//! that opens the disk.
//!
//! Most dirty data is synced while the guest runs, so I/O is paused only to sync the latest writes. Every
//! fallible step precedes the switch, so the guest always has a working image.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use imago::file::File as Storage;
use imago::format::drivers::FormatDriverInstance as _;
use rustix::fs::OFlags;

use super::error::Qcow2Error;
use super::image::DiskImage;
use super::image_file::FileId;
use super::lock::{self, ImageLockError};
use super::qcow2::{self, Qcow2Image, Qcow2Layer};
use super::qcow2_header::Qcow2Header;
use super::{Block, SECTOR_BYTES};
use super::{OPEN_CHAIN_MAX, image_file};
use crate::devices::event_loop::lock as lock_device;
use crate::panics::catch_panic;

/// Maximum number of syncs while the guest runs. Each one writes out the data dirtied during the previous
/// one.
const PRESYNC_ROUNDS_MAX: u32 = 4;
/// Number of syncs after which write-through is forced. By then the guest is outpacing the host's disk, and
/// the syncs would not converge.
const UNTHROTTLED_ROUNDS: u32 = 2;
/// A sync faster than this leaves little data for the final one, during which I/O is paused.
const CONVERGED_SYNC_TIME: Duration = Duration::from_millis(50);

/// Errors from adding an overlay. The disk is unchanged after any of them.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    #[error("cannot add an overlay to a read-only disk")]
    ReadOnly,
    #[error("cannot add an overlay to a block device: a backing file must be a regular file")]
    BlockDevice,
    #[error(
        "the disk's backing chain already has the maximum of {OPEN_CHAIN_MAX} files; merge some of them and reopen the chain"
    )]
    ChainTooLong,
    #[error("the overlay is {0}, not a regular file")]
    WrongFileType(&'static str),
    #[error("the overlay must be open for reading and writing, without O_APPEND")]
    WrongOpenMode,
    #[error("the overlay must be opened {} O_DIRECT, like the disk's current image", if *direct { "with" } else { "without" })]
    DirectIoMismatch {
        /// Whether the current image uses `O_DIRECT`.
        direct: bool,
    },
    #[error("the overlay is already one of the VM's disk images or backing files")]
    AlreadyAttached,
    #[error("the overlay is in use by another VM or program")]
    InUse,
    #[error("the overlay is not a usable image")]
    InvalidImage(#[source] Qcow2Error),
    /// Versions before 3 have no zero clusters.
    #[error("the overlay is qcow2 version {0}, but version 3 is required; create it with compat=1.1")]
    UnsupportedVersion(u32),
    #[error("the overlay has no backing file; it must name the disk's current image")]
    NoBackingFile,
    #[error("the overlay's backing format is {declared}, but the disk's current image is {current}")]
    FormatMismatch { declared: String, current: &'static str },
    #[error("the overlay's virtual size is {overlay} bytes, but the disk's is {current}")]
    SizeMismatch { overlay: u64, current: u64 },
    /// Data in the overlay would hide the disk's contents.
    #[error("the overlay is not empty")]
    NotEmpty,
    /// Some of the guest's writes did not reach the current image.
    #[error("the disk's current image {0}")]
    Incomplete(String),
    #[error("cannot {operation}")]
    System {
        operation: &'static str,
        #[source]
        err: io::Error,
    },
}

fn system_error(operation: &'static str) -> impl Fn(io::Error) -> OverlayError {
    move |err| OverlayError::System { operation, err }
}

impl Block {
    /// Freezes the disk's current image and redirects writes to `file`, which must be an empty qcow2 image of
    /// the same size, open for reading and writing. `all_disks` lists all disks of the VM.
    ///
    /// Succeeds without changes if `file` is already the active image, so a client that missed the response
    /// can retry.
    ///
    /// # Errors
    /// Fails if `file` is unsuitable or the current image cannot be synced. The guest then continues on the
    /// current image.
    pub fn add_overlay<'a>(
        disk: &Mutex<Self>,
        file: &File,
        all_disks: impl IntoIterator<Item = &'a Mutex<Self>>,
    ) -> Result<(), OverlayError> {
        let current = lock_device(disk).writable_image()?;
        let map_error = system_error("compare the overlay with the VM's disk images");
        let overlay = FileId::from_file(file).map_err(&map_error)?;
        if current.chain_ids().map_err(&map_error)?.first() == Some(&overlay) {
            return Ok(());
        }
        check_file(file, &current)?;
        // Locking cannot detect this case: a descriptor that was sent before shares its open file description
        // with ours, so locking it again succeeds.
        for disk in all_disks {
            let image = Arc::clone(&lock_device(disk).image);
            if image.chain_ids().map_err(&map_error)?.contains(&overlay) {
                return Err(OverlayError::AlreadyAttached);
            }
        }
        let locked = image_file::lock_with_retry(file, true).map_err(|error| match error {
            ImageLockError::InUse => OverlayError::InUse,
            ImageLockError::Io(err) => system_error("lock the overlay")(err),
        });
        let result = locked.and_then(|()| {
            let overlay = PreparedOverlay::open(file, &current)?;
            presync(disk, &current);
            lock_device(disk).pause_and_switch(overlay)
        });
        if result.is_err() {
            let _best_effort = lock::unlock(file);
        }
        result
    }

    /// Returns the current image if the disk is writable.
    fn writable_image(&self) -> Result<Arc<DiskImage>, OverlayError> {
        if self.read_only {
            return Err(OverlayError::ReadOnly);
        }
        Ok(Arc::clone(&self.image))
    }

    /// Pauses the disk's I/O, syncs the remaining writes and switches to the overlay.
    fn pause_and_switch(&mut self, overlay: PreparedOverlay) -> Result<(), OverlayError> {
        let was_running = self.active.as_mut().is_some_and(|active| {
            let was_running = !active.paused;
            active.paused = true;
            was_running
        });
        self.drain();
        let result = self.switch_to_overlay(overlay);
        self.force_write_through = false;
        if was_running {
            if let Some(active) = &mut self.active {
                active.paused = false;
            }
            // Same steps as in `resume`.
            self.pending_errors.metadata = None;
            self.schedule_all_queues();
        }
        result
    }

    /// Syncs the current image and makes the overlay active. Nothing may be in flight. Writes stalled for
    /// lack of space are retried later, on the overlay.
    fn switch_to_overlay(&mut self, overlay: PreparedOverlay) -> Result<(), OverlayError> {
        self.make_durable()
            .map_err(|error| OverlayError::Incomplete(error.reason))?;
        let image = Arc::new(DiskImage::Qcow2(overlay.with_backing(&self.image)?));
        // The switch cannot fail after this point.
        self.engine.set_image(Arc::clone(&image));
        let frozen = std::mem::replace(&mut self.image, image);
        if let Err(error) = lock::downgrade_to_read(frozen.file()) {
            let device = &self.name;
            let message = format_args!(
                "{device}: cannot downgrade the lock on the frozen image, so other processes cannot read it: {error}"
            );
            crate::log::log_once(&format!("{device} frozen"), &message);
        }
        Ok(())
    }
}

/// Syncs dirty data while the guest runs, to shorten the final pause. Errors are reported by the final sync.
fn presync(disk: &Mutex<Block>, current: &DiskImage) {
    let now = lock_device(disk).scheduler.now;
    for round in 0..PRESYNC_ROUNDS_MAX {
        lock_device(disk).force_write_through = round >= UNTHROTTLED_ROUNDS;
        let started = now();
        let _retried_in_final_sync = current.flush_metadata();
        if let Err(error) = current.sync() {
            // The kernel reports a writeback error only once, so record it for the final sync.
            lock_device(disk).pending_errors.record_writeback_error(error);
            return;
        }
        if now().saturating_duration_since(started) < CONVERGED_SYNC_TIME {
            return;
        }
    }
}

/// Checks the file types, open flags and chain length before `file` is locked or read.
fn check_file(file: &File, current: &DiskImage) -> Result<(), OverlayError> {
    let map_error = system_error("inspect the overlay and the current image");
    if !current.file().metadata().map_err(&map_error)?.is_file() {
        return Err(OverlayError::BlockDevice);
    }
    let file_type = file.metadata().map_err(&map_error)?.file_type();
    if !file_type.is_file() {
        return Err(OverlayError::WrongFileType(image_file::describe_file_type(
            file_type,
        )));
    }
    let flags = rustix::fs::fcntl_getfl(file).map_err(|err| map_error(err.into()))?;
    if flags & OFlags::RWMODE != OFlags::RDWR || flags.intersects(OFlags::APPEND | OFlags::PATH) {
        return Err(OverlayError::WrongOpenMode);
    }
    let direct = image_file::is_direct(current.file()).map_err(&map_error)?;
    if flags.contains(OFlags::DIRECT) != direct {
        return Err(OverlayError::DirectIoMismatch { direct });
    }
    if current.chain_ids().map_err(&map_error)?.len() >= OPEN_CHAIN_MAX {
        return Err(OverlayError::ChainTooLong);
    }
    Ok(())
}

/// A validated overlay that is not yet attached to a disk.
struct PreparedOverlay {
    file: File,
    layer: Qcow2Layer,
}

impl PreparedOverlay {
    /// Opens and validates the qcow2 image in `file`, which must be locked.
    fn open(file: &File, current: &DiskImage) -> Result<Self, OverlayError> {
        let open = || {
            let layer = qcow2::open_layer(Storage::try_from(file.try_clone()?)?, true)?;
            let storage = image_file::read_only_storage(file)?;
            let header = Qcow2Header::read(&storage)?;
            Ok((layer, header.version(), header.is_unallocated(&storage)?))
        };
        let (layer, version, is_unallocated) = catch_panic(open)
            .unwrap_or(Err(Qcow2Error::InconsistentMetadata))
            .map_err(OverlayError::InvalidImage)?;
        if version < 3 {
            return Err(OverlayError::UnsupportedVersion(version));
        }
        if !is_unallocated {
            return Err(OverlayError::NotEmpty);
        }
        let (_, format) = qcow2::declared_backing(&layer, Path::new(""))
            .map_err(OverlayError::InvalidImage)?
            .ok_or(OverlayError::NoBackingFile)?;
        if format != current.format() {
            return Err(OverlayError::FormatMismatch {
                declared: format.to_owned(),
                current: current.format(),
            });
        }
        let round_to_sectors = |bytes: u64| bytes - bytes % SECTOR_BYTES;
        let bytes = current
            .size()
            .map_err(system_error("determine the disk's size"))?;
        if round_to_sectors(layer.size()) != round_to_sectors(bytes) {
            return Err(OverlayError::SizeMismatch {
                overlay: layer.size(),
                current: bytes,
            });
        }
        let file = file
            .try_clone()
            .map_err(system_error("duplicate the overlay's file descriptor"))?;
        Ok(Self { file, layer })
    }

    /// Attaches `current` as the backing image.
    fn with_backing(self, current: &DiskImage) -> Result<Qcow2Image, OverlayError> {
        let map_error = system_error("open the disk's current image as a backing file");
        let backing = current.to_backing().map_err(&map_error)?;
        let mut chain_ids = current.chain_ids().map_err(&map_error)?;
        chain_ids.insert(0, FileId::from_file(&self.file).map_err(&map_error)?);
        Ok(Qcow2Image::new(self.file, self.layer, Some(backing), chain_ids))
    }
}
