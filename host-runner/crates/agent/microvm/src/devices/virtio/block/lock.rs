#![expect(unsafe_code, reason = "open file description locks have no safe interface")]
//! QEMU-compatible image locking, which prevents two VMs from writing to one disk.
//!
//! These are the same open file description (OFD) locks that QEMU and `qemu-img` take, so they exclude QEMU
//! VMs as well. See "Image locking" in the QEMU manual, and `file-posix.c`.
//!
//! A lock on byte 100 + N means "I use permission N", and a lock on byte 200 + N means "I do not share
//! permission N". All locks are read locks. A process first locks its own bytes, then checks for conflicting
//! locks. Two racing processes can both fail, but never both succeed.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// A lock on this offset plus N means that the holder uses permission N.
const PERMISSION_BASE: libc::off_t = 100;
/// A lock on this offset plus N means that the holder denies permission N to others.
const UNSHARED_BASE: libc::off_t = 200;

/// QEMU block permissions, by bit index.
#[derive(Debug, Clone, Copy)]
enum ImagePermission {
    Read = 0,
    Write = 1,
    Resize = 3,
}

/// Errors from locking an image.
#[derive(Debug)]
pub enum ImageLockError {
    /// Another process holds a conflicting lock.
    InUse,
    /// The `fcntl` call failed.
    Io(io::Error),
}

/// Locks `file` until it is closed, so that no other process can write or resize it. If `writable` is set,
/// also takes the write and resize permissions, which excludes any process that does not share them.
///
/// Succeeds without locking if the file system does not support locks.
pub fn lock(file: &File, writable: bool) -> Result<(), ImageLockError> {
    let used: &[ImagePermission] = if writable {
        &[
            ImagePermission::Read,
            ImagePermission::Write,
            ImagePermission::Resize,
        ]
    } else {
        &[ImagePermission::Read]
    };
    let unshared = [ImagePermission::Write, ImagePermission::Resize];
    let own_bytes = (used
        .iter()
        .map(|permission| PERMISSION_BASE + *permission as libc::off_t))
    .chain(
        unshared
            .iter()
            .map(|permission| UNSHARED_BASE + *permission as libc::off_t),
    );
    for byte in own_bytes {
        match lock_byte(file, byte) {
            Ok(()) => {}
            Err(error) => match error.raw_os_error() {
                Some(libc::EAGAIN | libc::EACCES) => return Err(ImageLockError::InUse),
                Some(libc::EINVAL | libc::ENOSYS | libc::ENOTSUP | libc::ENOLCK) => return Ok(()),
                _ => return Err(ImageLockError::Io(error)),
            },
        }
    }
    let conflicting_bytes = (used
        .iter()
        .map(|permission| UNSHARED_BASE + *permission as libc::off_t))
    .chain(
        unshared
            .iter()
            .map(|permission| PERMISSION_BASE + *permission as libc::off_t),
    );
    for byte in conflicting_bytes {
        if is_locked_by_others(file, byte).map_err(ImageLockError::Io)? {
            return Err(ImageLockError::InUse);
        }
    }
    Ok(())
}

/// Downgrades a writer's lock to a reader's, so that other processes can open the file for reading.
pub fn downgrade_to_read(file: &File) -> io::Result<()> {
    for permission in [ImagePermission::Write, ImagePermission::Resize] {
        let mut lock = byte_lock(libc::F_UNLCK, PERMISSION_BASE + permission as libc::off_t);
        fcntl_lock(file, libc::F_OFD_SETLK, &mut lock)?;
    }
    Ok(())
}

/// Releases all locks. Closing is not enough if another process shares the open file description, because the
/// locks would persist.
pub fn unlock(file: &File) -> io::Result<()> {
    let mut lock = byte_lock(libc::F_UNLCK, PERMISSION_BASE);
    lock.l_len = UNSHARED_BASE + ImagePermission::Resize as libc::off_t + 1 - PERMISSION_BASE;
    fcntl_lock(file, libc::F_OFD_SETLK, &mut lock)
}

fn lock_byte(file: &File, byte: libc::off_t) -> io::Result<()> {
    let mut lock = byte_lock(libc::F_RDLCK, byte);
    fcntl_lock(file, libc::F_OFD_SETLK, &mut lock)
}

fn is_locked_by_others(file: &File, byte: libc::off_t) -> io::Result<bool> {
    let mut lock = byte_lock(libc::F_WRLCK, byte);
    fcntl_lock(file, libc::F_OFD_GETLK, &mut lock)?;
    Ok(i32::from(lock.l_type) != libc::F_UNLCK)
}

fn byte_lock(lock_type: libc::c_int, byte: libc::off_t) -> libc::flock {
    let narrow = |value: libc::c_int| libc::c_short::try_from(value).unwrap_or_default();
    libc::flock {
        l_type: narrow(lock_type),
        l_whence: narrow(libc::SEEK_SET),
        l_start: byte,
        l_len: 1,
        l_pid: 0,
    }
}

fn fcntl_lock(file: &File, command: libc::c_int, lock: &mut libc::flock) -> io::Result<()> {
    // SAFETY: both commands take a pointer to a `flock`, which the kernel reads, and for `F_OFD_GETLK`
    // writes, only during the call.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, std::ptr::from_mut(lock)) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
