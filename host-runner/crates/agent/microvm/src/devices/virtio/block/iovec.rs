#![expect(
    unsafe_code,
    reason = "no safe interface passes guest memory addresses to vectored I/O"
)]
//! Scatter-gather lists (`iovec`) over guest memory, for zero-copy vectored I/O.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestMemoryBackend, GuestMemoryError};

use super::operation::DataSegment;
use crate::memory::GuestMemory;

/// Maximum number of iovecs per system call. Within the kernel's `UIO_MAXIOV`, and a bound on what a slot
/// holds.
const IOVECS_MAX: usize = 1024;
/// Capacity retained for the next request.
const IOVECS_RETAINED: usize = 8;
/// Size of the shared zero buffer.
const ZEROES_BYTES: usize = 4096;
/// Number of times the zero buffer is repeated per write, for 1 MiB in total.
const ZEROES_IOVECS: usize = 256;

/// A zero-filled buffer, aligned for direct I/O.
#[repr(align(4096))]
struct ZeroBuffer([u8; ZEROES_BYTES]);

static ZEROES: ZeroBuffer = ZeroBuffer([0; ZEROES_BYTES]);

/// A list of iovecs that is consumed from the front as a transfer progresses.
///
/// The pointers are valid only while the [`GuestMemory`] they came from is mapped. The caller must keep it
/// alive for as long as the kernel uses them.
#[derive(Default)]
pub struct IoVecList {
    list: Vec<libc::iovec>,
    /// Number of fully transferred iovecs.
    consumed: usize,
}

// SAFETY: the pointers are not tied to a thread. Guest memory is mapped process-wide, and this type never
// dereferences them.
unsafe impl Send for IoVecList {}

impl IoVecList {
    /// Replaces the list with `segments`. Fails if a segment is outside guest memory.
    pub fn set_segments(
        &mut self,
        memory: &GuestMemory,
        segments: &[DataSegment],
    ) -> Result<(), GuestMemoryError> {
        self.clear();
        for segment in segments {
            for slice in GuestMemoryBackend::get_slices(memory, segment.address, segment.bytes()) {
                let slice = slice?;
                self.list.push(libc::iovec {
                    iov_base: slice.ptr_guard_mut().as_ptr().cast(),
                    iov_len: slice.len(),
                });
            }
        }
        Ok(())
    }

    /// Replaces the list with up to `length` bytes of zeroes to write. Returns the number of bytes covered.
    pub fn set_zeroes(&mut self, length: u64) -> u64 {
        self.clear();
        let mut covered = 0;
        while covered < length && self.list.len() < ZEROES_IOVECS {
            let count = (length - covered).min(ZEROES_BYTES as u64);
            self.list.push(libc::iovec {
                // The cast is sound because the kernel only reads from the iovecs of a write.
                iov_base: std::ptr::from_ref(&ZEROES.0).cast_mut().cast(),
                // At most `ZEROES_BYTES`.
                iov_len: usize::try_from(count).unwrap_or(ZEROES_BYTES),
            });
            covered += count;
        }
        covered
    }

    /// Empties the list and frees the excess capacity left by a large request.
    pub fn clear(&mut self) {
        self.consumed = 0;
        self.list.clear();
        self.list.shrink_to(IOVECS_RETAINED);
    }

    /// Returns the iovecs still to be transferred, limited to what one system call accepts.
    pub fn remaining(&self) -> &[libc::iovec] {
        let remaining = self.list.get(self.consumed..).unwrap_or_default();
        remaining.get(..IOVECS_MAX).unwrap_or(remaining)
    }

    /// Returns whether all iovecs have been transferred.
    pub fn is_done(&self) -> bool {
        self.consumed == self.list.len()
    }

    /// Consumes `count` bytes from the front.
    pub fn advance(&mut self, mut count: usize) {
        while let Some(front) = self.list.get_mut(self.consumed) {
            if count < front.iov_len {
                // `count` is less than the length, so the pointer stays within the buffer.
                front.iov_base = front.iov_base.wrapping_byte_add(count);
                front.iov_len -= count;
                return;
            }
            count -= front.iov_len;
            self.consumed += 1;
        }
    }

    /// Fills all iovecs from `file`, starting at `offset`. Does not mark guest memory dirty; see
    /// [`mark_dirty`].
    pub fn read_from(&mut self, file: &File, mut offset: u64) -> io::Result<()> {
        while !self.is_done() {
            let remaining = self.remaining();
            // SAFETY: `remaining` holds the given number of iovecs and outlives the call. They point into
            // guest memory, which the caller keeps mapped. The kernel's writes cannot alias a Rust reference,
            // because guest memory is only accessed as volatile memory.
            let read = unsafe {
                libc::preadv(
                    file.as_raw_fd(),
                    remaining.as_ptr(),
                    iovec_count(remaining),
                    file_offset(offset)?,
                )
            };
            offset = self.apply_result(read, offset, io::ErrorKind::UnexpectedEof)?;
        }
        Ok(())
    }

    /// Writes all iovecs to `file`, starting at `offset`. If `durable` is set, the data is synced before this
    /// returns.
    pub fn write_to(&mut self, file: &File, mut offset: u64, durable: bool) -> io::Result<()> {
        let flags = if durable { libc::RWF_DSYNC } else { 0 };
        while !self.is_done() {
            let remaining = self.remaining();
            // SAFETY: as in `read_from`, except that the kernel only reads the memory.
            let written = unsafe {
                libc::pwritev2(
                    file.as_raw_fd(),
                    remaining.as_ptr(),
                    iovec_count(remaining),
                    file_offset(offset)?,
                    flags,
                )
            };
            offset = self.apply_result(written, offset, io::ErrorKind::WriteZero)?;
        }
        Ok(())
    }

    /// Applies the result of a read or write system call and returns the next file offset. A result of 0
    /// fails with `zero_length_error`.
    fn apply_result(
        &mut self,
        result: isize,
        offset: u64,
        zero_length_error: io::ErrorKind,
    ) -> io::Result<u64> {
        match usize::try_from(result) {
            Err(_) => {
                let error = io::Error::last_os_error();
                match error.kind() {
                    io::ErrorKind::Interrupted => Ok(offset),
                    _ => Err(error),
                }
            }
            Ok(0) => Err(zero_length_error.into()),
            Ok(count) => {
                self.advance(count);
                Ok(offset + count as u64)
            }
        }
    }
}

/// Returns the number of iovecs, which [`IoVecList::remaining`] limits to a value that fits.
fn iovec_count(iovecs: &[libc::iovec]) -> libc::c_int {
    libc::c_int::try_from(iovecs.len()).unwrap_or(libc::c_int::MAX)
}

fn file_offset(offset: u64) -> io::Result<libc::off_t> {
    libc::off_t::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// Marks `segments` in the dirty bitmap. Writes by the kernel bypass the bitmap's own tracking.
pub fn mark_dirty(memory: &GuestMemory, segments: &[DataSegment]) {
    for segment in segments {
        for slice in GuestMemoryBackend::get_slices(memory, segment.address, segment.bytes()).flatten() {
            slice.bitmap().mark_dirty(0, slice.len());
        }
    }
}
