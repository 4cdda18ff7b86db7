//! Opens and locks a disk image, and probes its size, block sizes and direct I/O alignment.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use imago::StorageOpenOptions;
use imago::file::File as Storage;
use rustix::fs::{OFlags, StatxFlags};

use super::image::{DirectIoAlignment, DiskImage, RawImage};
use super::lock::{self, ImageLockError};
use super::qcow2::{Qcow2Error, Qcow2Image};
use super::{BlockSizes, SECTOR_BYTES};
use crate::config::{DiskConfig, DiskFormat};

const LOCK_ATTEMPTS: u32 = 25;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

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

/// Settings shared by all files of the disk that is being opened.
#[derive(Debug, Clone, Copy)]
pub struct OpenContext<'a> {
    /// Disk ID, for error messages.
    pub id: &'a str,
    pub writable: bool,
    /// Whether to bypass the host's page cache with `O_DIRECT`.
    pub direct: bool,
}

impl OpenContext<'_> {
    /// Wraps a qcow2 error with the disk ID and `path`.
    pub fn qcow2_error(&self, path: &Path, err: Qcow2Error) -> OpenDiskError {
        OpenDiskError::Qcow2 {
            id: self.id.to_owned(),
            path: path.into(),
            err,
        }
    }

    fn size_error(&self, path: &Path, err: io::Error) -> OpenDiskError {
        OpenDiskError::Size {
            id: self.id.to_owned(),
            path: path.into(),
            err,
        }
    }
}

/// Identifies a file independently of its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    pub fn from_file(file: &File) -> io::Result<Self> {
        use std::os::unix::fs::MetadataExt as _;
        let metadata = file.metadata()?;
        Ok(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
        })
    }
}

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

/// Opens and locks a backing file read-only. It must be a regular file.
pub fn open_backing_file(path: &Path, context: &OpenContext<'_>) -> Result<File, OpenDiskError> {
    let (file, metadata) = open_file(path, context, false)?;
    require_regular_file(path, context, &metadata)?;
    Ok(file)
}

/// Duplicates the descriptor of `file` as read-only imago storage.
pub fn read_only_storage(file: &File) -> io::Result<Storage> {
    let options = StorageOpenOptions::new().write(false).direct(is_direct(file)?);
    Storage::from_open_file(file.try_clone()?, options)
}

/// Returns whether `file` is open with `O_DIRECT`.
pub fn is_direct(file: &File) -> io::Result<bool> {
    Ok(rustix::fs::fcntl_getfl(file)?.contains(OFlags::DIRECT))
}

fn require_regular_file(
    path: &Path,
    context: &OpenContext<'_>,
    metadata: &Metadata,
) -> Result<(), OpenDiskError> {
    if metadata.is_file() {
        return Ok(());
    }
    Err(OpenDiskError::WrongFileType {
        id: context.id.to_owned(),
        path: path.into(),
        file_type: "a block device",
        requirement: "a qcow2 image and its backing files must be regular files",
    })
}

fn open_file(
    path: &Path,
    context: &OpenContext<'_>,
    writable: bool,
) -> Result<(File, Metadata), OpenDiskError> {
    // Without `O_NONBLOCK`, opening a FIFO would block until its other end is opened.
    let mut flags = libc::O_NONBLOCK;
    if context.direct {
        flags |= libc::O_DIRECT;
    }
    let file = OpenOptions::new()
        .read(true)
        .write(writable)
        .custom_flags(flags)
        .open(path)
        .map_err(|err| OpenDiskError::Open {
            id: context.id.to_owned(),
            path: path.into(),
            writable,
            err,
        })?;
    let metadata = file.metadata().map_err(|err| context.size_error(path, err))?;
    let file_type = metadata.file_type();
    if !file_type.is_file() && !file_type.is_block_device() {
        return Err(OpenDiskError::WrongFileType {
            id: context.id.to_owned(),
            path: path.into(),
            file_type: describe_file_type(file_type),
            requirement: "a disk must be a regular file or a block device",
        });
    }
    set_blocking(&file).map_err(|err| context.size_error(path, err))?;
    lock_with_retry(&file, writable).map_err(|error| match error {
        ImageLockError::InUse => OpenDiskError::InUse {
            id: context.id.to_owned(),
            path: path.into(),
            writable,
        },
        ImageLockError::Io(err) => OpenDiskError::Lock {
            id: context.id.to_owned(),
            path: path.into(),
            err,
        },
    })?;
    Ok((file, metadata))
}

/// Clears `O_NONBLOCK`. With it, `io_uring` fails a request with `EAGAIN` on every attempt if a lower layer
/// such as dm-crypt cannot complete it immediately.
///
/// Source: `REQ_F_NOWAIT` in the kernel's `io_uring/rw.c`, Linux 5.19 to 6.4.
fn set_blocking(file: &File) -> io::Result<()> {
    let flags = rustix::fs::fcntl_getfl(file)?;
    Ok(rustix::fs::fcntl_setfl(file, flags - OFlags::NONBLOCK)?)
}

/// Locks `file`, retrying briefly if it is in use. After a VM exits, the kernel releases its lock only when
/// its last write has completed.
pub fn lock_with_retry(file: &File, writable: bool) -> Result<(), ImageLockError> {
    let mut attempts_left = LOCK_ATTEMPTS;
    loop {
        attempts_left -= 1;
        match lock::lock(file, writable) {
            Err(ImageLockError::InUse) if attempts_left > 0 => std::thread::sleep(LOCK_RETRY_DELAY),
            locked => return locked,
        }
    }
}

/// Returns the size of a regular file or block device, in bytes.
pub fn size(file: &File, metadata: &Metadata) -> io::Result<u64> {
    if metadata.is_file() {
        return Ok(metadata.len());
    }
    Ok(rustix::fs::seek(file, rustix::fs::SeekFrom::End(0))?)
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

/// Describes a file type other than a regular file, for error messages.
pub fn describe_file_type(file_type: std::fs::FileType) -> &'static str {
    if file_type.is_dir() {
        "a directory"
    } else if file_type.is_block_device() {
        "a block device"
    } else if file_type.is_fifo() {
        "a named pipe"
    } else if file_type.is_socket() {
        "a socket"
    } else if file_type.is_char_device() {
        "a character device"
    } else {
        "of an unknown type"
    }
}
