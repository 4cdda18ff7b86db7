//! Bounce buffer for I/O that cannot use guest memory directly.

use std::io;

use imago::io_buffers::{IoBuffer, IoBufferMut, IoBufferRef};

use super::operation::SegmentCursor;
use crate::memory::GuestMemory;

/// Size of the buffer, and therefore of each read or write.
pub const CHUNK_BYTES: usize = 64 << 10;

/// A lazily allocated, per-thread bounce buffer.
#[derive(Default)]
pub struct BounceBuffer(Option<IoBuffer>);

impl BounceBuffer {
    /// Returns the buffer of [`CHUNK_BYTES`] bytes, allocating it on first use.
    pub fn buffer(&mut self, alignment: usize) -> io::Result<&mut IoBuffer> {
        let buffer = match self.0.take() {
            Some(buffer) => buffer,
            None => IoBuffer::new(CHUNK_BYTES, alignment.max(512))?,
        };
        Ok(self.0.insert(buffer))
    }

    /// Fills `data` in guest memory, calling `read` with each chunk and its disk offset.
    pub fn copy_to_guest(
        &mut self,
        alignment: usize,
        mut offset: u64,
        mut data: SegmentCursor<'_>,
        memory: &GuestMemory,
        mut read: impl FnMut(IoBufferMut<'_>, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let buffer = self.buffer(alignment)?;
        while data.remaining() > 0 {
            let count = data.remaining().min(CHUNK_BYTES as u64);
            read(buffer.as_mut_range(0..chunk_len(count)), offset)?;
            data.write(memory, buffer.as_ref_range(0..chunk_len(count)).into_slice())?;
            offset += count;
        }
        Ok(())
    }

    /// Writes out `data` from guest memory, calling `write` with each chunk and its disk offset.
    pub fn copy_from_guest(
        &mut self,
        alignment: usize,
        mut offset: u64,
        mut data: SegmentCursor<'_>,
        memory: &GuestMemory,
        mut write: impl FnMut(IoBufferRef<'_>, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let buffer = self.buffer(alignment)?;
        while data.remaining() > 0 {
            let count = data.remaining().min(CHUNK_BYTES as u64);
            data.read(memory, buffer.as_mut_range(0..chunk_len(count)).into_slice())?;
            write(buffer.as_ref_range(0..chunk_len(count)), offset)?;
            offset += count;
        }
        Ok(())
    }
}

/// Converts a length of at most [`CHUNK_BYTES`] to `usize`.
pub fn chunk_len(count: u64) -> usize {
    usize::try_from(count).unwrap_or(CHUNK_BYTES)
}
