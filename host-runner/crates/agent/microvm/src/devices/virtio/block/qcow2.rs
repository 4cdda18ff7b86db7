//! qcow2 disk images and their backing chains, implemented with the imago crate.
//!
//! Image headers are untrusted. A backing file is opened only if it is named by a plain path and is a regular
//! file, and then only read-only and in the format that the header declares. Formats are never probed,
//! because a guest could write a qcow2 header to its raw disk and so read any host file.
//!
//! imago requires buffers that do not change while it uses them. Guest memory can, so data passes through a
//! bounce buffer.
//!
//! Memory use: for each file in a chain, imago caches up to 128 L2 tables and 32 refcount blocks of one
//! cluster each, on demand. With 64 KiB clusters, one L2 table maps 512 MiB.

use std::any::Any;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use imago::FormatAccess;
use imago::file::File as Storage;
use imago::format::PreallocateMode;
use imago::qcow2::Qcow2;
use imago::raw::Raw;

use super::bounce_buffer::{BounceBuffer, CHUNK_BYTES, chunk_len};
use super::error::{GrowDiskError, OpenDiskError, Qcow2Error};
use super::image_file::{FileId, OpenContext};
use super::operation::{DataSegment, DiskOp, SegmentCursor};
use super::refcounts;
use super::{CHAIN_MAX, image_file};
use crate::config::DiskFormat;
use crate::memory::GuestMemory;
use crate::panics::catch_panic;

/// Maximum size to which an image can grow: 64 TiB, which needs a 1 MiB L1 table with 64 KiB clusters.
pub const VIRTUAL_SIZE_MAX: u64 = 64 << 40;
/// Maximum number of backing file clusters masked with zeroes when a disk grows: 1 TiB with 64 KiB clusters.
/// Each needs an L2 entry that is written synchronously, which blocks all other commands for the VM.
const MASKED_CLUSTERS_MAX: u64 = 1 << 24;

/// A read-only backing image, which several overlays can share.
pub type BackingImage = Arc<FormatAccess<Storage>>;
/// A single qcow2 file of a chain.
pub type Qcow2Layer = Qcow2<Storage, BackingImage>;

/// A qcow2 image with its backing chain.
#[derive(Debug)]
pub struct Qcow2Image {
    /// Locked exclusively to free clusters or replace the backing image, and shared for operations that keep
    /// existing mappings valid.
    access: RwLock<FormatAccess<Storage>>,
    /// The top file. Syncing it directly avoids imago's sync, which would block readers.
    file: File,
    /// Buffer alignment that the chain's files require, in bytes. Accessed only while `access` is locked.
    alignment: AtomicUsize,
    /// If `access` is needed too, lock that first.
    chain: Mutex<OpenChain>,
    /// Set after imago has panicked, because its caches can no longer be trusted.
    poisoned: AtomicBool,
}

/// The files that an image currently consists of.
#[derive(Debug)]
struct OpenChain {
    backing: Option<BackingImage>,
    /// IDs of all files, top first.
    ids: Vec<FileId>,
}

impl Qcow2Image {
    /// Opens the image in `file` and its backing chain.
    pub fn open(file: File, path: &Path, context: &OpenContext<'_>) -> Result<Self, OpenDiskError> {
        let storage = file
            .try_clone()
            .map_err(|err| context.qcow2_error(path, Qcow2Error::InvalidImage(err)))?;
        let mut chain_ids = Vec::new();
        let (layer, backing) =
            catch_panic(|| open_chain(storage, path, context, context.writable, &mut chain_ids))
                .unwrap_or_else(|| Err(context.qcow2_error(path, Qcow2Error::InconsistentMetadata)))?;
        Ok(Self::new(file, layer, backing, chain_ids))
    }

    /// Creates an image with the given `backing`, regardless of its header. `chain_ids` identifies the files
    /// of the chain, top first.
    pub fn new(file: File, layer: Qcow2Layer, backing: Option<BackingImage>, chain_ids: Vec<FileId>) -> Self {
        let access = attach_backing(layer, backing.clone());
        let alignment = AtomicUsize::new(required_alignment(&access));
        Self {
            access: RwLock::new(access),
            file,
            alignment,
            chain: Mutex::new(OpenChain {
                backing,
                ids: chain_ids,
            }),
            poisoned: AtomicBool::new(false),
        }
    }

    /// Returns the top file.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the IDs of the files in the chain, top first.
    pub fn chain_ids(&self) -> Vec<FileId> {
        self.lock_chain().ids.clone()
    }

    /// Returns the virtual size of the backing image in bytes, if there is one.
    pub fn backing_size(&self) -> Option<u64> {
        self.lock_chain().backing.as_ref().map(|backing| backing.size())
    }

    /// Switches to a backing image with the same contents, between two operations, and closes the previous
    /// one. The top file keeps its cached metadata. `chain_ids` is as for [`new`](Self::new).
    pub fn replace_backing(&self, backing: BackingImage, chain_ids: Vec<FileId>) -> io::Result<()> {
        let previous = self.catch_corruption(|| {
            let mut access = self.write_lock();
            let driver: &mut dyn Any = access.inner_mut();
            let layer = driver
                .downcast_mut::<Qcow2Layer>()
                .ok_or_else(|| io::Error::other("the top file is not a qcow2 image"))?;
            layer.set_backing(Some(Arc::clone(&backing)));
            self.alignment
                .store(required_alignment(&access), Ordering::Relaxed);
            let chain = OpenChain {
                backing: Some(backing),
                ids: chain_ids,
            };
            Ok(std::mem::replace(&mut *self.lock_chain(), chain))
        })?;
        // Closing a large deleted file is slow, so it must not block the guest's I/O.
        drop(previous);
        Ok(())
    }

    /// Reopens the image read-only on the same descriptors, for use as an overlay's backing image. The result
    /// reflects neither unflushed metadata nor later writes.
    pub fn to_backing(&self) -> io::Result<BackingImage> {
        let read = || {
            let mut layer = Qcow2Layer::open_image(image_file::read_only_storage(&self.file)?, false)?;
            layer.set_data_file(None);
            Ok(Arc::new(attach_backing(layer, self.lock_chain().backing.clone())))
        };
        catch_panic(read).unwrap_or_else(|| Err(io::Error::other(Qcow2Error::InconsistentMetadata)))
    }

    /// Returns the virtual size in bytes.
    pub fn size(&self) -> u64 {
        self.read_lock().size()
    }

    /// Runs one operation to completion.
    pub fn run(
        &self,
        op: DiskOp,
        data: &[DataSegment],
        memory: &GuestMemory,
        bounce: &mut BounceBuffer,
    ) -> io::Result<()> {
        self.catch_corruption(|| match op {
            DiskOp::Read { offset } => {
                let access = self.read_lock();
                bounce.copy_to_guest(
                    self.alignment(),
                    offset,
                    SegmentCursor::new(data),
                    memory,
                    |chunk, position| access.read(chunk, position),
                )
            }
            DiskOp::Write { offset, durable } => {
                let access = self.read_lock();
                bounce.copy_from_guest(
                    self.alignment(),
                    offset,
                    SegmentCursor::new(data),
                    memory,
                    |chunk, position| access.write(chunk, position),
                )?;
                drop(access);
                self.sync_if(durable)
            }
            DiskOp::Flush => self.sync_if(true),
            DiskOp::Discard {
                offset,
                length,
                durable,
            } => {
                // Discard is only a hint. It is ignored for partial clusters and for version 2 images.
                if let Some(aligned) = self.complete_clusters(offset, length) {
                    self.write_lock()
                        .discard_to_any(aligned.start, aligned.end - aligned.start)?;
                }
                self.sync_if(durable)
            }
            DiskOp::WriteZeroes {
                offset,
                length,
                unmap,
                durable,
            } => {
                self.zero_range(offset, length, unmap, bounce)?;
                self.sync_if(durable)
            }
        })
    }

    /// Writes cached metadata to the file, so that other processes see it.
    pub fn flush_metadata(&self) -> io::Result<()> {
        self.catch_corruption(|| self.read_lock().flush())
    }

    /// Makes the file's contents durable, including any metadata flushed so far.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Grows the virtual size to `bytes`.
    pub fn grow(&self, bytes: u64) -> Result<(), GrowDiskError> {
        if bytes > VIRTUAL_SIZE_MAX {
            return Err(GrowDiskError::TooLarge {
                requested: bytes,
                max: VIRTUAL_SIZE_MAX,
            });
        }
        let zero_end = self.zero_fill_end(bytes)?;
        let grown = self.catch_corruption(|| {
            let access = self.write_lock();
            access.resize_grow(zero_end, PreallocateMode::Zero)?;
            // No file in the chain has data past this point, so nothing needs zeroing.
            access.resize_grow(bytes, PreallocateMode::None)?;
            drop(access);
            self.sync_if(true)
        });
        grown.map_err(GrowDiskError::Io)
    }

    /// Returns the offset up to which zeroes must be written when growing to `bytes`: the end of the current
    /// last cluster, or of the backing file if that is larger.
    fn zero_fill_end(&self, bytes: u64) -> Result<u64, GrowDiskError> {
        let access = self.read_lock();
        let current = access.size();
        let Some(cluster_size) = access.inner().zero_granularity() else {
            // Version 2 has no zero clusters; leave that case to imago.
            return Ok(bytes);
        };
        let cluster_end = current.checked_next_multiple_of(cluster_size).unwrap_or(bytes);
        let backing_size = self.backing_size().unwrap_or(0);
        let zero_end = cluster_end.max(backing_size).min(bytes);
        let max = current.saturating_add(cluster_size.saturating_mul(MASKED_CLUSTERS_MAX));
        if zero_end > max {
            return Err(GrowDiskError::BackingTooLarge { max });
        }
        Ok(zero_end)
    }

    /// Zeroes a range: complete clusters through metadata, and the unaligned head and tail by writing. imago
    /// can do both, but miscalculates if the range ends in a partial last cluster.
    fn zero_range(&self, offset: u64, length: u64, unmap: bool, bounce: &mut BounceBuffer) -> io::Result<()> {
        let end = offset + length;
        let aligned = self.complete_clusters(offset, length).unwrap_or(end..end);
        self.write_zeroes(offset..aligned.start, bounce)?;
        self.write_zeroes(aligned.end..end, bounce)?;
        let count = aligned.end - aligned.start;
        match count {
            0 => Ok(()),
            _ if unmap => self.write_lock().discard_to_zero(aligned.start, count),
            _ => self.read_lock().write_zeroes(aligned.start, count),
        }
    }

    /// Returns the part of a range that consists of complete clusters, or `None` if there is none or the
    /// image has no zero clusters. A partial last cluster of the disk counts as complete.
    fn complete_clusters(&self, offset: u64, length: u64) -> Option<Range<u64>> {
        let access = self.read_lock();
        let cluster_size = access.inner().zero_granularity()?;
        let end = offset.checked_add(length)?;
        let start = offset.checked_next_multiple_of(cluster_size)?;
        let aligned_end = if end == access.size() {
            end
        } else {
            end - end % cluster_size
        };
        (start < aligned_end).then_some(start..aligned_end)
    }

    fn write_zeroes(&self, range: Range<u64>, bounce: &mut BounceBuffer) -> io::Result<()> {
        let access = self.read_lock();
        let buffer = bounce.buffer(self.alignment())?;
        buffer.as_mut().into_slice().fill(0);
        let mut offset = range.start;
        while offset < range.end {
            let count = (range.end - offset).min(CHUNK_BYTES as u64);
            access.write(buffer.as_ref_range(0..chunk_len(count)), offset)?;
            offset += count;
        }
        Ok(())
    }

    fn sync_if(&self, durable: bool) -> io::Result<()> {
        if !durable {
            return Ok(());
        }
        self.read_lock().flush()?;
        self.sync()
    }

    fn alignment(&self) -> usize {
        self.alignment.load(Ordering::Relaxed)
    }

    fn lock_chain(&self) -> MutexGuard<'_, OpenChain> {
        self.chain.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_lock(&self) -> RwLockReadGuard<'_, FormatAccess<Storage>> {
        self.access.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_lock(&self) -> RwLockWriteGuard<'_, FormatAccess<Storage>> {
        self.access.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an imago operation and catches panics, which inconsistent metadata can cause. After a panic, all
    /// later operations fail.
    fn catch_corruption<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let poisoned_error = || io::Error::other("the qcow2 metadata is inconsistent");
        if self.poisoned.load(Ordering::Acquire) {
            return Err(poisoned_error());
        }
        catch_panic(operation).unwrap_or_else(|| {
            self.poisoned.store(true, Ordering::Release);
            Err(poisoned_error())
        })
    }
}

fn required_alignment(access: &FormatAccess<Storage>) -> usize {
    access.mem_align().max(access.req_align())
}

/// Puts `layer` on top of `backing`, regardless of its header.
pub fn attach_backing(mut layer: Qcow2Layer, backing: Option<BackingImage>) -> FormatAccess<Storage> {
    layer.set_backing(backing);
    FormatAccess::new(layer)
}

/// Opens one image and, recursively, its backing files. Appends each file to `chain_ids`, up to [`CHAIN_MAX`]
/// in total.
fn open_chain(
    file: File,
    path: &Path,
    context: &OpenContext<'_>,
    writable: bool,
    chain_ids: &mut Vec<FileId>,
) -> Result<(Qcow2Layer, Option<BackingImage>), OpenDiskError> {
    let image_error = |error| context.qcow2_error(path, error);
    chain_ids.push(FileId::from_file(&file).map_err(|err| image_error(Qcow2Error::InvalidImage(err)))?);
    let storage = Storage::try_from(file).map_err(|err| image_error(Qcow2Error::InvalidImage(err)))?;
    let layer = open_layer(storage, writable).map_err(image_error)?;
    let Some((backing_path, format)) = declared_backing(&layer, path).map_err(image_error)? else {
        return Ok((layer, None));
    };
    if chain_ids.len() >= CHAIN_MAX {
        return Err(image_error(Qcow2Error::ChainTooLong));
    }
    let backing = open_backing(&backing_path, format, context, chain_ids).map_err(|error| match error {
        OpenBackingError::Open(error) => error,
        OpenBackingError::UnsupportedFormat => image_error(Qcow2Error::UnsupportedBackingFormat {
            format: format.to_owned(),
        }),
    })?;
    Ok((layer, Some(Arc::new(backing))))
}

/// Opens a qcow2 file without its backing chain.
pub fn open_layer(storage: Storage, writable: bool) -> Result<Qcow2Layer, Qcow2Error> {
    if writable {
        refcounts::check(&storage)?;
    }
    let mut layer = Qcow2Layer::open_image(storage, writable).map_err(Qcow2Error::InvalidImage)?;
    if layer.requires_external_data_file() {
        return Err(Qcow2Error::ExternalDataFile);
    }
    layer.set_data_file(None);
    Ok(layer)
}

/// Returns the path and format of the backing file that `layer`, located at `path`, declares.
pub fn declared_backing<'a>(
    layer: &'a Qcow2Layer,
    path: &Path,
) -> Result<Option<(PathBuf, &'a str)>, Qcow2Error> {
    let Some(name) = layer.implicit_backing_file() else {
        return Ok(None);
    };
    let backing_path = resolve_backing_path(path, name)
        .ok_or_else(|| Qcow2Error::InvalidBackingName { name: name.clone() })?;
    let format = layer
        .implicit_backing_format()
        .ok_or(Qcow2Error::NoBackingFormat)?;
    Ok(Some((backing_path, format)))
}

/// Returns the format of the backing file that `layer` declares, if any.
pub fn declared_backing_format(layer: &Qcow2Layer) -> Result<Option<DiskFormat>, Qcow2Error> {
    match declared_backing(layer, Path::new(""))? {
        None => Ok(None),
        Some((_, "raw")) => Ok(Some(DiskFormat::Raw)),
        Some((_, "qcow2")) => Ok(Some(DiskFormat::Qcow2)),
        Some((_, format)) => Err(Qcow2Error::UnsupportedBackingFormat {
            format: format.to_owned(),
        }),
    }
}

/// Errors from opening a backing file.
enum OpenBackingError {
    Open(OpenDiskError),
    UnsupportedFormat,
}

/// Opens a backing file in the declared format.
fn open_backing(
    path: &Path,
    format: &str,
    context: &OpenContext<'_>,
    chain_ids: &mut Vec<FileId>,
) -> Result<FormatAccess<Storage>, OpenBackingError> {
    if !matches!(format, "raw" | "qcow2") {
        return Err(OpenBackingError::UnsupportedFormat);
    }
    let file = image_file::open_backing_file(path, context).map_err(OpenBackingError::Open)?;
    if format == "qcow2" {
        let (layer, backing) =
            open_chain(file, path, context, false, chain_ids).map_err(OpenBackingError::Open)?;
        return Ok(attach_backing(layer, backing));
    }
    let raw = || {
        chain_ids.push(FileId::from_file(&file)?);
        Raw::open_image(Storage::try_from(file)?, false)
    };
    let raw = raw()
        .map_err(|err| OpenBackingError::Open(context.qcow2_error(path, Qcow2Error::InvalidImage(err))))?;
    Ok(FormatAccess::new(raw))
}

/// Resolves a backing file name relative to `image`. Returns `None` if the name is empty, a directory, or a
/// QEMU protocol specifier (`nbd:…`, `json:…`).
fn resolve_backing_path(image: &Path, name: &str) -> Option<PathBuf> {
    let path = Path::new(name);
    let is_file = matches!(path.components().next_back(), Some(Component::Normal(_))) && !name.ends_with('/');
    let first_component = name.split('/').next().unwrap_or_default();
    if !is_file || first_component.contains(':') || name.contains('\0') {
        return None;
    }
    // `join` replaces the parent directory if the name is absolute.
    Some(image.parent().unwrap_or(Path::new("")).join(path))
}
