//! Opens a disk image, and probes its size, block sizes and direct I/O alignment.

use std::fs::{File, Metadata};

use rustix::fs::StatxFlags;

use super::error::OpenDiskError;
use super::image::{DirectIoAlignment, DiskImage, RawImage};
use super::image_file::{OpenContext, open_file, require_regular_file, size};
use super::qcow2::Qcow2Image;
use super::{BlockSizes, SECTOR_BYTES};
use crate::config::{DiskConfig, DiskFormat};

/// An opened and locked disk image.
#[derive(Debug)]
pub struct OpenedDisk {
    pub image: DiskImage,
    /// Virtual size of the disk.
    pub bytes: u64,
    pub topology: BlockSizes,
}

/// Opens and locks the image that `config` describes.
pub fn open(config: &DiskConfig) -> Result<OpenedDisk, OpenDiskError> {
    let path = &config.path;
    let context = OpenContext {
        id: &config.id,
        writable: !config.read_only,
        direct: config.direct,
    };
    match config.format {
        DiskFormat::Raw => {
            let (file, metadata) = open_file(path, &context, context.writable)?;
            let is_block_device = !metadata.is_file();
            let size_error = |err| context.size_error(path, err);
            let bytes = size(&file, &metadata).map_err(size_error)?;
            let topology = probe_block_sizes(&file, &metadata);
            let (memory_alignment, offset_alignment) = direct_alignment(&file, topology.logical_bytes);
            if config.direct && !is_block_device && u64::from(offset_alignment) > SECTOR_BYTES {
                return Err(OpenDiskError::DirectIoUnsupported {
                    id: config.id.clone(),
                    path: path.clone(),
                    bytes: offset_alignment,
                });
            }
            let alignment = DirectIoAlignment {
                address: memory_alignment,
                length: topology.logical_bytes,
            };
            Ok(OpenedDisk {
                bytes,
                topology,
                image: DiskImage::Raw(RawImage {
                    file,
                    direct: config.direct.then_some(alignment),
                }),
            })
        }
        DiskFormat::Qcow2 => {
            let (file, metadata) = open_file(path, &context, context.writable)?;
            require_regular_file(path, &context, &metadata)?;
            let topology = probe_block_sizes(&file, &metadata);
            let image = Qcow2Image::open(file, path, &context)?;
            Ok(OpenedDisk {
                bytes: image.size(),
                topology,
                image: DiskImage::Qcow2(image),
            })
        }
    }
}

fn probe_block_sizes(file: &File, metadata: &Metadata) -> BlockSizes {
    use std::os::unix::fs::MetadataExt as _;
    let (logical, physical) = if metadata.is_file() {
        (512, u32::try_from(metadata.blksize()).unwrap_or(4096))
    } else {
        let logical = rustix::fs::ioctl_blksszget(file).unwrap_or(512);
        (logical, rustix::fs::ioctl_blkpbszget(file).unwrap_or(logical))
    };
    let is_valid = |bytes: u32| bytes.is_power_of_two() && (512..=1 << 20).contains(&bytes);
    let logical_bytes = if is_valid(logical) { logical } else { 512 };
    BlockSizes {
        logical_bytes,
        physical_bytes: if is_valid(physical) { physical } else { 4096 }.max(logical_bytes),
    }
}

/// Returns the memory and offset alignment for direct I/O, in bytes. Both default to `logical_bytes` if
/// `statx` does not report them.
fn direct_alignment(file: &File, logical_bytes: u32) -> (u32, u32) {
    let flags = rustix::fs::AtFlags::EMPTY_PATH;
    match rustix::fs::statx(file, "", flags, StatxFlags::DIOALIGN) {
        Ok(status)
            if status.stx_mask & StatxFlags::DIOALIGN.bits() != 0
                && status.stx_dio_mem_align.is_power_of_two() =>
        {
            (status.stx_dio_mem_align, status.stx_dio_offset_align)
        }
        _ => (logical_bytes, logical_bytes),
    }
}
