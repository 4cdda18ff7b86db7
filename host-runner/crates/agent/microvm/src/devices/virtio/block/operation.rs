//! Validated disk operations and the guest buffers that they use.

use std::io;

use vm_memory::{Bytes, GuestAddress};

use crate::memory::GuestMemory;

/// A contiguous range of guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataSegment {
    pub address: GuestAddress,
    /// Length in bytes.
    pub length: u32,
}

impl DataSegment {
    /// Returns the length as `usize`.
    pub fn bytes(&self) -> usize {
        // Lossless: `usize` has at least 32 bits on every target that supports KVM.
        self.length as usize
    }

    /// Drops the first `count` bytes. Returns `None` and leaves the segment unchanged if it is shorter.
    pub fn skip(&mut self, count: usize) -> Option<()> {
        let count = u32::try_from(count).ok()?;
        let length = self.length.checked_sub(count)?;
        self.address = GuestAddress(self.address.0.checked_add(u64::from(count))?);
        self.length = length;
        Some(())
    }
}

/// Sequential reader and writer over a list of segments.
#[derive(Debug, Clone, Copy)]
pub struct SegmentCursor<'a> {
    rest: &'a [DataSegment],
    /// Bytes already consumed from the first remaining segment.
    consumed: u32,
}

impl<'a> SegmentCursor<'a> {
    pub fn new(segments: &'a [DataSegment]) -> Self {
        Self {
            rest: segments,
            consumed: 0,
        }
    }

    /// Returns the number of bytes remaining.
    pub fn remaining(&self) -> u64 {
        let total: u64 = self.rest.iter().map(|segment| u64::from(segment.length)).sum();
        total - u64::from(self.consumed)
    }

    /// Fills `bytes` from guest memory.
    pub fn read(&mut self, memory: &GuestMemory, mut bytes: &mut [u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (address, count) = self.next_range(bytes.len())?;
            let (chunk, tail) = bytes.split_at_mut(count);
            memory.read_slice(chunk, address).map_err(io::Error::other)?;
            bytes = tail;
        }
        Ok(())
    }

    /// Writes `bytes` to guest memory.
    pub fn write(&mut self, memory: &GuestMemory, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (address, count) = self.next_range(bytes.len())?;
            let (chunk, tail) = bytes.split_at(count);
            memory.write_slice(chunk, address).map_err(io::Error::other)?;
            bytes = tail;
        }
        Ok(())
    }

    /// Advances by up to `max_bytes` bytes within one segment, and returns their address and length.
    fn next_range(&mut self, max_bytes: usize) -> io::Result<(GuestAddress, usize)> {
        while let Some((first, rest)) = self.rest.split_first() {
            let mut unread = *first;
            // Never exceeds the segment's length.
            let consumed = self.consumed as usize;
            if unread.skip(consumed).is_some() && unread.length > 0 {
                let count = unread.bytes().min(max_bytes);
                self.consumed += u32::try_from(count).map_err(io::Error::other)?;
                return Ok((unread.address, count));
            }
            self.rest = rest;
            self.consumed = 0;
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// A disk operation. Offsets and lengths are in bytes, sector-aligned and within the disk. If `durable` is
/// set, the change must be on stable storage before the operation completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOp {
    /// Reads from the disk into guest memory.
    Read { offset: u64 },
    /// Writes guest memory to the disk.
    Write { offset: u64, durable: bool },
    /// Makes all previously completed writes durable.
    Flush,
    /// Hints that a range is unused. Its contents are unspecified afterwards.
    Discard { offset: u64, length: u64, durable: bool },
    /// Makes a range read as zeroes.
    WriteZeroes {
        offset: u64,
        length: u64,
        /// Whether the range may be deallocated on the host.
        unmap: bool,
        durable: bool,
    },
}

/// Result of a finished operation.
#[derive(Debug)]
pub struct IoCompletion {
    /// The slot in which the operation was started.
    pub slot: u16,
    pub result: io::Result<()>,
}
