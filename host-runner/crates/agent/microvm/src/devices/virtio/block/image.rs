//! Synchronous access to a raw or qcow2 disk image, as used by the worker threads.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use imago::FormatAccess;
use imago::raw::Raw;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::bounce_buffer::BounceBuffer;
use super::error::GrowDiskError;
use super::image_file::{self, FileId};
use super::iovec::IoVecList;
use super::operation::{DataSegment, DiskOp, SegmentCursor};
use super::qcow2::{BackingImage, Qcow2Image};
use crate::memory::GuestMemory;

/// A disk image. Several threads can run operations on it concurrently.
#[derive(Debug)]
pub enum DiskImage {
    Raw(RawImage),
    Qcow2(Qcow2Image),
}

/// A raw image file or host block device.
#[derive(Debug)]
pub struct RawImage {
    pub file: File,
    /// Buffer alignment requirements, if the file is open with `O_DIRECT`.
    pub direct: Option<DirectIoAlignment>,
}

/// Buffer alignment that direct I/O requires, in bytes. Both values are powers of two of at most one page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirectIoAlignment {
    /// Each segment's address must be a multiple of this.
    pub address: u32,
    /// Each segment's length must be a multiple of this.
    pub length: u32,
}

impl DirectIoAlignment {
    /// Returns whether all segments are aligned. Checking guest addresses is enough, because guest memory is
    /// page-aligned in both address spaces.
    pub fn is_satisfied_by(self, data: &[DataSegment]) -> bool {
        data.iter().all(|segment| {
            segment.address.0.is_multiple_of(self.address.into())
                && segment.length.is_multiple_of(self.length)
        })
    }
}

impl RawImage {
    /// Returns whether the kernel can use these segments directly, without a bounce buffer.
    pub fn supports_zero_copy(&self, data: &[DataSegment]) -> bool {
        self.direct
            .is_none_or(|alignment| alignment.is_satisfied_by(data))
    }
}

impl DiskImage {
    /// Returns the top file of the backing chain, which receives the writes.
    pub fn file(&self) -> &File {
        match self {
            Self::Raw(raw) => &raw.file,
            Self::Qcow2(image) => image.file(),
        }
    }

    /// Returns the IDs of all files in the backing chain, starting with [`file`](Self::file).
    pub fn chain_ids(&self) -> io::Result<Vec<FileId>> {
        match self {
            Self::Raw(raw) => Ok(vec![FileId::from_file(&raw.file)?]),
            Self::Qcow2(image) => Ok(image.chain_ids()),
        }
    }

    /// Returns the format name that an overlay's header uses for this image.
    pub fn format(&self) -> &'static str {
        match self {
            Self::Raw(_) => "raw",
            Self::Qcow2(_) => "qcow2",
        }
    }

    /// Returns the virtual size in bytes.
    pub fn size(&self) -> io::Result<u64> {
        match self {
            Self::Raw(raw) => image_file::size(&raw.file, &raw.file.metadata()?),
            Self::Qcow2(image) => Ok(image.size()),
        }
    }

    /// Returns a read-only view of the image, for use as an overlay's backing image.
    pub fn to_backing(&self) -> io::Result<BackingImage> {
        match self {
            Self::Raw(raw) => {
                let raw = Raw::open_image(image_file::read_only_storage(&raw.file)?, false)?;
                Ok(Arc::new(FormatAccess::new(raw)))
            }
            Self::Qcow2(image) => image.to_backing(),
        }
    }

    /// Grows the image to `bytes`, which must be sector-aligned. The new range reads as zeroes.
    pub fn grow(&self, bytes: u64, read_only: bool) -> Result<(), GrowDiskError> {
        match self {
            Self::Raw(raw) => grow_raw(&raw.file, bytes, read_only),
            Self::Qcow2(image) if bytes <= image.size() => Ok(()),
            Self::Qcow2(_) if read_only => Err(GrowDiskError::ReadOnly),
            Self::Qcow2(image) => image.grow(bytes),
        }
    }

    /// Writes cached qcow2 metadata to the file, so that other processes see it. Does not make it durable.
    pub fn flush_metadata(&self) -> io::Result<()> {
        match self {
            Self::Raw(_) => Ok(()),
            Self::Qcow2(image) => image.flush_metadata(),
        }
    }

    /// Makes the file's contents durable. Call [`flush_metadata`](Self::flush_metadata) first to include
    /// cached metadata.
    pub fn sync(&self) -> io::Result<()> {
        match self {
            Self::Raw(raw) => raw.file.sync_data(),
            Self::Qcow2(image) => image.sync(),
        }
    }

    /// Runs one operation to completion.
    ///
    /// A read does not always mark guest memory dirty; the caller must do that.
    pub fn run(
        &self,
        op: DiskOp,
        data: &[DataSegment],
        memory: &GuestMemory,
        bounce: &mut BounceBuffer,
    ) -> io::Result<()> {
        match self {
            Self::Raw(raw) if !raw.supports_zero_copy(data) => run_raw_bounced(raw, op, data, memory, bounce),
            Self::Raw(raw) => run_raw(&raw.file, op, data, memory),
            Self::Qcow2(image) => image.run(op, data, memory, bounce),
        }
    }
}

fn grow_raw(file: &File, bytes: u64, read_only: bool) -> Result<(), GrowDiskError> {
    let metadata = file.metadata().map_err(GrowDiskError::Io)?;
    let current = image_file::size(file, &metadata).map_err(GrowDiskError::Io)?;
    if bytes <= current {
        // The file is already large enough.
        return Ok(());
    }
    if !metadata.is_file() {
        return Err(GrowDiskError::DeviceTooSmall { bytes: current });
    }
    if read_only {
        return Err(GrowDiskError::ReadOnly);
    }
    file.set_len(bytes).map_err(GrowDiskError::Io)
}

/// Runs a read or write through an aligned bounce buffer.
fn run_raw_bounced(
    raw: &RawImage,
    op: DiskOp,
    data: &[DataSegment],
    memory: &GuestMemory,
    bounce: &mut BounceBuffer,
) -> io::Result<()> {
    /// Satisfies the direct I/O alignment of any file.
    const ALIGNMENT: usize = 4096;
    let cursor = SegmentCursor::new(data);
    match op {
        DiskOp::Read { offset } => {
            bounce.copy_to_guest(ALIGNMENT, offset, cursor, memory, |chunk, position| {
                raw.file.read_exact_at(chunk.into_slice(), position)
            })
        }
        DiskOp::Write { offset, durable } => {
            bounce.copy_from_guest(ALIGNMENT, offset, cursor, memory, |chunk, position| {
                raw.file.write_all_at(chunk.into_slice(), position)
            })?;
            sync_if(&raw.file, durable)
        }
        // These operations have no data buffers to align.
        DiskOp::Flush | DiskOp::Discard { .. } | DiskOp::WriteZeroes { .. } => {
            run_raw(&raw.file, op, &[], memory)
        }
    }
}

fn run_raw(file: &File, op: DiskOp, data: &[DataSegment], memory: &GuestMemory) -> io::Result<()> {
    let mut iovecs = IoVecList::default();
    iovecs.set_segments(memory, data).map_err(io::Error::other)?;
    match op {
        DiskOp::Read { offset } => iovecs.read_from(file, offset),
        DiskOp::Write { offset, durable } => iovecs.write_to(file, offset, durable),
        DiskOp::Flush => file.sync_data(),
        DiskOp::Discard {
            offset,
            length,
            durable,
        } => {
            match fallocate(file, FallocateFlags::PUNCH_HOLE, offset, length) {
                // Discard is only a hint, so ignore it if the file system cannot punch holes.
                Err(Errno::OPNOTSUPP) => return Ok(()),
                punched => punched?,
            }
            sync_if(file, durable)
        }
        DiskOp::WriteZeroes {
            offset,
            length,
            unmap,
            durable,
        } => {
            let mode = if unmap {
                FallocateFlags::PUNCH_HOLE
            } else {
                FallocateFlags::ZERO_RANGE
            };
            match fallocate(file, mode, offset, length) {
                Err(Errno::OPNOTSUPP) => write_zeroes(file, offset, length)?,
                zeroed => zeroed?,
            }
            sync_if(file, durable)
        }
    }
}

fn fallocate(file: &File, mode: FallocateFlags, offset: u64, length: u64) -> Result<(), Errno> {
    rustix::io::retry_on_intr(|| {
        rustix::fs::fallocate(file, mode | FallocateFlags::KEEP_SIZE, offset, length)
    })
}

fn write_zeroes(file: &File, mut offset: u64, length: u64) -> io::Result<()> {
    let mut iovecs = IoVecList::default();
    let end = offset.saturating_add(length);
    while offset < end {
        let count = iovecs.set_zeroes(end - offset);
        iovecs.write_to(file, offset, false)?;
        offset += count;
    }
    Ok(())
}

fn sync_if(file: &File, durable: bool) -> io::Result<()> {
    if durable { file.sync_data() } else { Ok(()) }
}
