//! The system calls that have no safe wrapper.

#![expect(unsafe_code, reason = "neither rustix nor nix wraps these calls")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// A request to a mounted file system. Source: Linux, `linux/fs.h` and `linux/ext4.h`.
#[derive(Clone, Copy)]
pub enum FileSystemRequest {
    Freeze,
    Thaw,
    Resize { blocks: u64 },
}

pub fn control(mount_point: &Path, request: FileSystemRequest) -> io::Result<()> {
    let (code, mut argument) = match request {
        FileSystemRequest::Freeze => (0xc004_5877, 0),
        FileSystemRequest::Thaw => (0xc004_5878, 0),
        FileSystemRequest::Resize { blocks } => (0x4008_6610, blocks),
    };
    let directory = File::open(mount_point)?;
    // SAFETY: the descriptor is open, and each request accesses at most the 8 bytes of `argument`.
    match unsafe { libc::ioctl(directory.as_raw_fd(), code, &raw mut argument) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Sends any signal, including the real-time one that stops systemd. The process may have exited.
pub fn kill(pid: u32, signal: u8) {
    // SAFETY: the call takes no pointers.
    unsafe { libc::kill(pid.cast_signed(), signal.into()) };
}
