//! I/O engine: dispatches each disk operation to `io_uring` or to the thread pool.

use std::fs::File;
use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;

use rustix::fs::FileType;

use super::image::DiskImage;
use super::operation::{DataSegment, DiskOp, IoCompletion};
use super::thread_pool::{ThreadPool, WorkerInit};
use super::uring::Uring;
use crate::memory::GuestMemory;

/// File system type from `statfs(2)`.
const XFS_SUPER_MAGIC: i64 = 0x5846_5342;
/// File system type from `statfs(2)`.
const BTRFS_SUPER_MAGIC: i64 = 0x9123_683e;

/// Executes a disk's I/O. The caller identifies each operation by a slot below
/// [`SLOT_COUNT`](super::SLOT_COUNT), which holds one operation at a time.
///
/// If `io_uring` is available, it handles everything except buffered writes on file systems that cannot
/// accept them without blocking. The kernel would hand each of those to an `io_uring` worker, which takes
/// twice as long as the thread pool (24 µs versus 11 µs for 4 KiB at queue depth 32, on ext4 with Linux
/// 6.18).
pub struct IoEngine {
    image: Arc<DiskImage>,
    ring: Option<Box<Uring>>,
    ring_handles_writes: bool,
    pool: ThreadPool,
}

impl IoEngine {
    /// Creates the engine for `image`. A raw image uses `io_uring` if `ring` is set and the host permits it.
    /// Worker threads are named `name`.
    pub fn new(image: Arc<DiskImage>, ring: bool, name: String, thread_init: WorkerInit) -> io::Result<Self> {
        let raw = match &*image {
            DiskImage::Raw(raw) if ring => Some(raw),
            _ => None,
        };
        // `None` if the image is not raw, or `io_uring` is unsupported or forbidden.
        let ring = raw.and_then(|raw| Uring::new(&raw.file).ok());
        let ring_handles_writes =
            raw.is_some_and(|raw| raw.direct.is_some() || supports_async_buffered_writes(&raw.file));
        let pool = match &ring {
            Some(ring) => ThreadPool::new(Arc::clone(&image), name, thread_init, ring.clone_event()?),
            None => ThreadPool::with_own_event(Arc::clone(&image), name, thread_init)?,
        };
        Ok(Self {
            image,
            ring: ring.map(Box::new),
            ring_handles_writes,
            pool,
        })
    }

    /// Returns the eventfd that signals completions.
    pub fn completion_fd(&self) -> RawFd {
        self.pool.completion_fd()
    }

    /// Sets the guest memory for later operations. Nothing may be in flight.
    pub fn set_memory(&mut self, memory: Option<GuestMemory>) {
        if let Some(ring) = &mut self.ring {
            ring.set_memory(memory.clone());
        }
        self.pool.set_memory(memory);
    }

    /// Switches to another image. Later operations all use the thread pool, because the `io_uring` instance
    /// is restricted to its original file. Nothing may be in flight.
    pub fn set_image(&mut self, image: Arc<DiskImage>) {
        debug_assert_eq!(self.in_flight(), 0, "cannot switch images with I/O in flight");
        self.ring = None;
        self.pool.set_image(Arc::clone(&image));
        self.image = image;
    }

    /// Starts an operation. It may stay queued until the next [`submit`](Self::submit).
    pub fn start(&mut self, slot: u16, op: DiskOp, data: &[DataSegment]) -> io::Result<()> {
        let use_ring = match &*self.image {
            DiskImage::Raw(raw) => {
                raw.supports_zero_copy(data)
                    && (self.ring_handles_writes || !matches!(op, DiskOp::Write { .. }))
            }
            DiskImage::Qcow2(_) => false,
        };
        match &mut self.ring {
            Some(ring) if use_ring => ring.start(slot, op, data),
            _ => self.pool.start(slot, op, data.to_vec()),
        }
    }

    /// Submits queued operations to the kernel.
    pub fn submit(&mut self) {
        if let Some(ring) = &mut self.ring {
            ring.submit();
        }
    }

    /// Suppresses or re-enables completion events, as an optimization. The caller must poll for completions
    /// while they are suppressed, and once more after re-enabling them.
    pub fn suppress_events(&mut self, suppress: bool) {
        if let Some(ring) = &mut self.ring {
            ring.suppress_events(suppress);
        }
    }

    /// Clears the completion eventfd. Call this before collecting completions.
    pub fn clear_event(&mut self) {
        self.pool.clear_event();
    }

    /// Returns the next completed operation, if any.
    pub fn take_completion(&mut self) -> Option<IoCompletion> {
        let ring = self.ring.as_mut().and_then(|ring| ring.take_completion());
        ring.or_else(|| self.pool.take_completion())
    }

    /// Blocks until an in-flight operation makes progress. Returns immediately if there is none.
    pub fn wait(&mut self) {
        match &mut self.ring {
            Some(ring) if ring.in_flight() > 0 => ring.wait(),
            _ => self.pool.wait(),
        }
    }

    /// Returns the number of operations that were started and whose completions have not been collected.
    pub fn in_flight(&self) -> usize {
        self.ring.as_ref().map_or(0, |ring| ring.in_flight()) + self.pool.in_flight()
    }
}

/// Returns whether `io_uring` can perform buffered writes to `file` without a kernel worker thread.
fn supports_async_buffered_writes(file: &File) -> bool {
    let is_block_device = rustix::fs::fstat(file)
        .is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::BlockDevice);
    is_block_device
        || rustix::fs::fstatfs(file)
            .is_ok_and(|filesystem| matches!(filesystem.f_type, XFS_SUPER_MAGIC | BTRFS_SUPER_MAGIC))
}
