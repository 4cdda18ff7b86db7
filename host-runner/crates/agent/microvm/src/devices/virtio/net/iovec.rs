#![expect(
    unsafe_code,
    reason = "readv and writev take raw addresses to transfer frames directly to and from guest memory"
)]
//! Scatter-gather I/O on guest memory: one system call transfers a frame without an intermediate copy.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use vm_memory::bitmap::Bitmap as _;
use vm_memory::{Bytes as _, GuestAddress, GuestMemoryBackend as _};

use crate::memory::GuestMemory;

/// Maximum number of slices per system call: `UIO_MAXIOV` (1024) minus one for a buffer outside guest memory.
pub const SLICES_MAX: usize = 1023;

/// An address range is partly or entirely outside guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("buffer is outside guest memory")]
pub struct OutsideMemory;

/// A range of guest memory that is contiguous in both the guest and the VMM.
#[derive(Debug, Clone, Copy)]
struct GuestSlice {
    /// Host virtual address. Only passed to the kernel, never dereferenced here.
    host_addr: *mut u8,
    guest_addr: GuestAddress,
    length: usize,
}

/// An ordered list of guest memory slices for `readv` and `writev`.
pub struct IoVecBuffer {
    /// Keeps the mappings that the slices point into alive.
    memory: GuestMemory,
    slices: VecDeque<GuestSlice>,
    total_bytes: usize,
    /// Scratch array for system calls, stored only to reuse its allocation.
    iovecs: Vec<libc::iovec>,
}

// SAFETY: The pointers refer to mappings that `memory` keeps alive and that are valid on every thread.
// `iovecs` is read only within the call that fills it. Nothing is tied to the creating thread.
unsafe impl Send for IoVecBuffer {}

impl IoVecBuffer {
    pub fn new(memory: GuestMemory) -> Self {
        Self {
            memory,
            slices: VecDeque::new(),
            total_bytes: 0,
            iovecs: Vec::new(),
        }
    }

    pub fn memory(&self) -> &GuestMemory {
        &self.memory
    }

    /// Returns the total size of the slices.
    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Returns the number of slices.
    pub fn len(&self) -> usize {
        self.slices.len()
    }

    /// Appends a guest buffer. If it is not entirely in guest memory, some of its slices may have been
    /// appended, and the caller must [remove](Self::truncate) them.
    pub fn push(&mut self, guest_addr: GuestAddress, length: u32) -> Result<(), OutsideMemory> {
        let mut next_addr = guest_addr;
        for slice in self.memory.get_slices(guest_addr, length as usize) {
            let slice = slice.map_err(|_| OutsideMemory)?;
            let length = slice.len();
            let host_addr = slice.ptr_guard_mut().as_ptr();
            self.slices.push_back(GuestSlice {
                host_addr,
                guest_addr: next_addr,
                length,
            });
            self.total_bytes += length;
            // `get_slices` rejects ranges that wrap around, and the address after the last slice is unused.
            next_addr = GuestAddress(next_addr.0.wrapping_add(length as u64));
        }
        Ok(())
    }

    /// Removes all but the first `count` slices.
    pub fn truncate(&mut self, count: usize) {
        for slice in self.slices.drain(count.min(self.slices.len())..) {
            self.total_bytes -= slice.length;
        }
    }

    /// Removes the first `count` slices.
    pub fn drop_front(&mut self, count: usize) {
        for slice in self.slices.drain(..count.min(self.slices.len())) {
            self.total_bytes -= slice.length;
        }
    }

    pub fn clear(&mut self) {
        self.slices.clear();
        self.total_bytes = 0;
    }

    /// Reads one datagram into the first `count` slices and any excess into `overflow`, up to its capacity.
    ///
    /// Returns the datagram's length and marks the written guest pages dirty.
    pub fn read_from(
        &mut self,
        file: BorrowedFd<'_>,
        count: usize,
        overflow: &mut Vec<u8>,
    ) -> io::Result<usize> {
        overflow.clear();
        self.iovecs.clear();
        let mut capacity = 0;
        for slice in self.slices.iter().take(count.min(SLICES_MAX)) {
            capacity += slice.length;
            self.iovecs.push(make_iovec(slice.host_addr, slice.length));
        }
        let spare = overflow.spare_capacity_mut();
        self.iovecs
            .push(make_iovec(spare.as_mut_ptr().cast::<u8>(), spare.len()));
        // At most `SLICES_MAX` + 1.
        let iovec_count = libc::c_int::try_from(self.iovecs.len()).map_err(io::Error::other)?;
        // SAFETY: Each iovec is either a slice of a mapping that `self.memory` keeps alive, or the spare
        // capacity of `overflow`, which is borrowed for the call. The guest may access its memory
        // concurrently, but this process holds no references to it.
        let read = unsafe { libc::readv(file.as_raw_fd(), self.iovecs.as_ptr(), iovec_count) };
        let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
        self.mark_dirty(read.min(capacity));
        let overflow_len = read.saturating_sub(capacity).min(overflow.capacity());
        // SAFETY: The kernel fills the iovecs in order, so the first `overflow_len` bytes of the spare
        // capacity are initialized.
        unsafe { overflow.set_len(overflow_len) };
        Ok(read)
    }

    /// Writes `prefix`, followed by the slices without their first `skip` bytes, in one system call. Returns
    /// the number of bytes written.
    pub fn write_to(&mut self, file: BorrowedFd<'_>, prefix: &[u8], skip: usize) -> io::Result<usize> {
        self.iovecs.clear();
        if !prefix.is_empty() {
            self.iovecs
                .push(make_iovec(prefix.as_ptr().cast_mut(), prefix.len()));
        }
        let mut skip = skip;
        for slice in self.slices.iter().take(SLICES_MAX) {
            let skipped = skip.min(slice.length);
            skip -= skipped;
            if skipped < slice.length {
                self.iovecs.push(make_iovec(
                    slice.host_addr.wrapping_add(skipped),
                    slice.length - skipped,
                ));
            }
        }
        let iovec_count = libc::c_int::try_from(self.iovecs.len()).map_err(io::Error::other)?;
        // SAFETY: As in `read_from`. The kernel only reads, and `prefix` is borrowed for the call.
        let written = unsafe { libc::writev(file.as_raw_fd(), self.iovecs.as_ptr(), iovec_count) };
        usize::try_from(written).map_err(|_| io::Error::last_os_error())
    }

    /// Copies `data` into the slices at `offset`, truncating it if it does not fit.
    pub fn copy_in(&self, offset: usize, data: &[u8]) -> Result<(), OutsideMemory> {
        let mut data = data;
        for (guest_addr, length) in self.ranges(offset, data.len()) {
            let (chunk, remainder) = data.split_at(length.min(data.len()));
            self.memory
                .write_slice(chunk, guest_addr)
                .map_err(|_| OutsideMemory)?;
            data = remainder;
        }
        Ok(())
    }

    /// Appends `length` bytes of the slices, starting at `offset`, to `data`.
    pub fn copy_out(&self, offset: usize, length: usize, data: &mut Vec<u8>) -> Result<(), OutsideMemory> {
        for (guest_addr, length) in self.ranges(offset, length) {
            let start = data.len();
            data.resize(start + length, 0);
            if let Some(dest) = data.get_mut(start..) {
                self.memory
                    .read_slice(dest, guest_addr)
                    .map_err(|_| OutsideMemory)?;
            }
        }
        Ok(())
    }

    /// Returns the guest address ranges of the `length` bytes at `offset`.
    fn ranges(&self, offset: usize, length: usize) -> impl Iterator<Item = (GuestAddress, usize)> {
        let (mut skip, mut rest) = (offset, length);
        self.slices
            .iter()
            .map_while(move |slice| {
                if rest == 0 {
                    return None;
                }
                let skipped = skip.min(slice.length);
                skip -= skipped;
                let taken = rest.min(slice.length - skipped);
                rest -= taken;
                Some((
                    GuestAddress(slice.guest_addr.0.wrapping_add(skipped as u64)),
                    taken,
                ))
            })
            .filter(|(_, length)| *length > 0)
    }

    /// Marks the first `bytes` bytes dirty, so that the next snapshot includes what the kernel wrote.
    fn mark_dirty(&self, bytes: usize) {
        for (guest_addr, length) in self.ranges(0, bytes) {
            if let Ok(slice) = self.memory.get_slice(guest_addr, length) {
                slice.bitmap().mark_dirty(0, length);
            }
        }
    }
}

fn make_iovec(base: *mut u8, length: usize) -> libc::iovec {
    libc::iovec {
        iov_base: base.cast(),
        iov_len: length,
    }
}
