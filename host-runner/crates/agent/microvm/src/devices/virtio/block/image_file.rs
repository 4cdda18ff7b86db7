//! Opens and locks one file of a disk, whatever its format.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use imago::StorageOpenOptions;
use imago::file::File as Storage;
use rustix::fs::OFlags;

use super::error::{OpenDiskError, Qcow2Error};
use super::lock::{self, ImageLockError};

const LOCK_ATTEMPTS: u32 = 25;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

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

    pub(super) fn size_error(&self, path: &Path, err: io::Error) -> OpenDiskError {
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

pub(super) fn require_regular_file(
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

pub(super) fn open_file(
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
