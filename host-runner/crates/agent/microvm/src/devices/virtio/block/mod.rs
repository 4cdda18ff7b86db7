//! Virtio block device (5.2), backed by a raw file, a host block device or a qcow2 image.
//!
//! ```text
//!             pop                 start               completion
//! available ------> request.rs --------> engine.rs ------------> used
//!   ring            (validation)         uring.rs: io_uring      ring
//!                                        thread_pool.rs
//! ```
//!
//! Raw files and block devices use `io_uring` if it is permitted, with zero-copy transfers to and from guest
//! memory. Everything else, including I/O that the kernel would only hand off to its own workers, runs on two
//! threads.
//!
//! At most [`SLOT_COUNT`] requests are in flight, with at most [`IN_FLIGHT_BYTES_MAX`] bytes in total unless
//! there is only one. Further requests wait in the available ring. This bounds the time that pause, reset and
//! snapshot spend draining.
//!
//! - `adaptive_batching.rs` yields to a driver with a deep queue, so that one interrupt completes several
//!   requests.
//! - `backing_chain.rs` replaces the frozen layers with merged ones while the guest runs.
//! - `no_space.rs` stalls writes and has the VM paused when the host runs out of space.
//! - `overlay.rs` adds a qcow2 overlay while the guest runs. Snapshots and replicas are made from the frozen
//!   layers below it.
//!
//! # Ordering and durability
//!
//! Requests complete in any order, as the specification allows. A flush is submitted as soon as it is popped,
//! and makes every previously completed write durable: the guest sees a completion only after the kernel has
//! finished the write, so `fdatasync` covers it. If the driver did not negotiate flushes or has disabled the
//! write cache, each write is durable on completion.

mod adaptive_batching;
mod backing_chain;
mod bounce_buffer;
mod config_space;
mod dispatch;
mod engine;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod image;
mod image_file;
mod iovec;
mod lock;
mod no_space;
mod open;
mod operation;
mod overlay;
mod pending_flush_errors;
mod qcow2;
mod qcow2_header;
mod refcounts;
mod request;
mod state;
mod stats;
mod thread_pool;
mod uring;

use std::sync::Arc;

use microvm_api::BACKING_FILES_MAX;
use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_F_BLK_SIZE, VIRTIO_BLK_F_CONFIG_WCE, VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_FLUSH,
    VIRTIO_BLK_F_MQ, VIRTIO_BLK_F_RO, VIRTIO_BLK_F_SEG_MAX, VIRTIO_BLK_F_SIZE_MAX, VIRTIO_BLK_F_TOPOLOGY,
    VIRTIO_BLK_F_WRITE_ZEROES,
};
use virtio_bindings::virtio_ring::{VIRTIO_RING_F_EVENT_IDX, VIRTIO_RING_F_INDIRECT_DESC};
use virtio_queue::Queue;

use super::{ActivateError, Activation, DeviceStateError, DeviceType, VirtioDevice};
use crate::config::DiskConfig;
use crate::devices::event_loop::EventSource;
use crate::devices::rate_limit::RateLimiter;
use adaptive_batching::{AdaptiveBatching, SchedulerHooks};
use dispatch::{ActiveBlock, InFlightRequest, RequestQueue};
use engine::IoEngine;
use image::DiskImage;
use no_space::StalledWrites;
use pending_flush_errors::PendingFlushErrors;
use request::RequestContext;

pub use backing_chain::{BackingChainError, BackingFile, BackingFileError};
pub use error::{GrowDiskError, OpenDiskError, Qcow2Error};
pub use overlay::OverlayError;
pub use stats::BlockStats;
pub use thread_pool::WorkerInit;
pub use uring::UNREGISTER_FILES;

/// Size of a virtio sector in bytes, independent of the disk's block size.
pub const SECTOR_BYTES: u64 = 512;
/// Maximum number of in-flight requests. Each occupies one slot.
pub const SLOT_COUNT: u16 = 128;
/// Maximum combined size of in-flight requests: 512 KiB per slot. A single request may exceed it.
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of request queues per disk.
pub const QUEUES_MAX: u16 = 4;
/// Maximum number of entries per queue.
const QUEUE_SIZE: u16 = 256;

const COMPLETION_TOKEN: u32 = 0;
const RATE_LIMITER_TOKEN: u32 = 1;

/// Maximum number of files in a backing chain that is being opened, including the top image.
pub const CHAIN_MAX: usize = BACKING_FILES_MAX + 1;
/// Maximum number of files to which overlays can extend an open chain. Clients reopen the chain only after
/// adding an overlay, so a full chain must accept one more, and further ones in case reopening fails.
pub const OPEN_CHAIN_MAX: usize = CHAIN_MAX + 8;

/// Block sizes of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BlockSizes {
    /// Smallest addressable unit: a power of two, at least [`SECTOR_BYTES`].
    logical_bytes: u32,
    /// Smallest unit that can be written without a read-modify-write: a power of two, at least
    /// `logical_bytes`.
    physical_bytes: u32,
}

/// The virtio block device.
pub struct Block {
    id: String,
    /// See [`VirtioDevice::name`].
    name: Arc<str>,
    read_only: bool,
    queues: u16,
    image: Arc<DiskImage>,
    topology: BlockSizes,
    /// Size in bytes, a multiple of the sector size.
    capacity: u64,
    /// Cache mode set by the driver. Effective only if `VIRTIO_BLK_F_CONFIG_WCE` was negotiated.
    writeback: bool,
    /// Makes every write durable on completion, regardless of `writeback`, so that no dirty data accumulates.
    force_write_through: bool,
    engine: IoEngine,
    limiter: RateLimiter,
    stats: BlockStats,
    free_slots: Vec<u16>,
    /// The in-flight or stalled request in each slot.
    in_flight: Vec<Option<InFlightRequest>>,
    /// Sum of [`transfer_bytes`](request::BlockRequest::transfer_bytes) over all occupied slots.
    in_flight_bytes: u64,
    stalled_writes: StalledWrites,
    pending_errors: PendingFlushErrors,
    batching: AdaptiveBatching,
    scheduler: SchedulerHooks,
    active: Option<ActiveBlock>,
}

impl Block {
    /// Opens a disk and locks its file against other VMs.
    ///
    /// `queues` is clamped to between 1 and [`QUEUES_MAX`]; one per vCPU is a good choice. Worker threads, if
    /// needed, are spawned on the first request, and each calls `thread_init` before doing anything else.
    pub fn open(config: &DiskConfig, queues: u16, thread_init: WorkerInit) -> Result<Self, OpenDiskError> {
        let opened = open::open(config)?;
        let capacity = opened.bytes - opened.bytes % SECTOR_BYTES;
        if capacity == 0 {
            return Err(OpenDiskError::TooSmall {
                id: config.id.clone(),
                path: config.path.clone(),
                bytes: opened.bytes,
            });
        }
        let event_error = |err| OpenDiskError::CreateEvents {
            id: config.id.clone(),
            err,
        };
        let image = Arc::new(opened.image);
        let engine = IoEngine::new(
            Arc::clone(&image),
            true,
            format!("disk-{}", config.id),
            thread_init,
        );
        let engine = engine.map_err(event_error)?;
        Ok(Self {
            id: config.id.clone(),
            name: format!("disk {}", config.id).into(),
            read_only: config.read_only,
            queues: queues.clamp(1, QUEUES_MAX),
            image,
            topology: opened.topology,
            capacity,
            writeback: true,
            force_write_through: false,
            engine,
            limiter: RateLimiter::new(&config.limit).map_err(event_error)?,
            stats: BlockStats::default(),
            free_slots: (0..SLOT_COUNT).rev().collect(),
            in_flight: (0..SLOT_COUNT).map(|_| None).collect(),
            in_flight_bytes: 0,
            stalled_writes: StalledWrites::default(),
            pending_errors: PendingFlushErrors::default(),
            batching: AdaptiveBatching::default(),
            scheduler: SchedulerHooks::default(),
            active: None,
        })
    }

    /// Returns the size of the disk.
    pub fn capacity_bytes(&self) -> u64 {
        self.capacity
    }

    /// Returns the disk's I/O counters.
    pub fn stats(&self) -> BlockStats {
        self.stats
    }

    /// Grows the disk online to `bytes`. The caller must then call
    /// [`notify_config_change`](super::mmio::MmioTransport::notify_config_change).
    pub fn grow(&mut self, bytes: u64) -> Result<(), GrowDiskError> {
        if !bytes.is_multiple_of(SECTOR_BYTES) || bytes < self.capacity {
            return Err(GrowDiskError::InvalidSize {
                current: self.capacity,
                requested: bytes,
            });
        }
        self.image.grow(bytes, self.read_only)?;
        self.capacity = bytes;
        Ok(())
    }

    fn has_feature(&self, feature: u32) -> bool {
        self.active
            .as_ref()
            .is_some_and(|active| active.features & 1 << feature != 0)
    }

    fn request_context(&self) -> RequestContext {
        let writeback = !self.has_feature(VIRTIO_BLK_F_CONFIG_WCE) || self.writeback;
        RequestContext {
            capacity: self.capacity,
            read_only: self.read_only,
            features: self.active.as_ref().map_or(0, |active| active.features),
            durable: self.force_write_through || !(self.has_feature(VIRTIO_BLK_F_FLUSH) && writeback),
        }
    }
}

impl VirtioDevice for Block {
    fn device_type(&self) -> DeviceType {
        DeviceType::Block
    }

    fn name(&self) -> String {
        self.name.to_string()
    }

    fn features(&self) -> u64 {
        let mut features = vec![
            VIRTIO_BLK_F_SIZE_MAX,
            VIRTIO_BLK_F_SEG_MAX,
            VIRTIO_BLK_F_BLK_SIZE,
            VIRTIO_BLK_F_TOPOLOGY,
            VIRTIO_BLK_F_FLUSH,
            VIRTIO_BLK_F_CONFIG_WCE,
            VIRTIO_RING_F_EVENT_IDX,
            VIRTIO_RING_F_INDIRECT_DESC,
        ];
        if self.read_only {
            features.push(VIRTIO_BLK_F_RO);
        } else {
            features.extend([VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_WRITE_ZEROES]);
        }
        if self.queues > 1 {
            features.push(VIRTIO_BLK_F_MQ);
        }
        features.into_iter().fold(0, |bits, feature| bits | 1 << feature)
    }

    fn queue_sizes(&self) -> Vec<u16> {
        vec![QUEUE_SIZE; usize::from(self.queues)]
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let config = config_space::encode(self.capacity, self.topology, self.writeback, self.queues);
        config_space::read(&config, offset, data);
    }

    fn write_config(&mut self, offset: u64, data: &[u8]) {
        if let (config_space::WRITEBACK_OFFSET, [value]) = (offset, data) {
            self.writeback = value & 1 != 0;
        }
    }

    fn sources(&self) -> Vec<EventSource> {
        let completions = EventSource {
            fd: self.engine.completion_fd(),
            token: COMPLETION_TOKEN,
            edge_triggered: false,
        };
        std::iter::once(completions)
            .chain(self.limiter.event_source(RATE_LIMITER_TOKEN))
            .collect()
    }

    fn activate(&mut self, activation: Activation) -> Result<(), ActivateError> {
        self.deactivate();
        self.engine.set_memory(Some(activation.memory.clone()));
        let queues = activation
            .queues
            .into_iter()
            .zip(activation.queue_events)
            .map(|(queue, event)| RequestQueue::new(queue, event));
        self.active = Some(ActiveBlock {
            memory: Arc::new(activation.memory),
            interrupt: activation.interrupt,
            queues: queues.collect(),
            features: activation.features,
            paused: false,
            throttled: false,
            saturated: false,
        });
        self.schedule_all_queues();
        Ok(())
    }

    fn reset(&mut self) {
        self.deactivate();
        self.writeback = true;
    }

    fn queue_notify(&mut self, queue: usize) {
        if let Some(request_queue) = self
            .active
            .as_mut()
            .and_then(|active| active.queues.get_mut(queue))
        {
            request_queue.mark_pending();
            self.process_queues();
        }
    }

    fn source_ready(&mut self, token: u32) {
        match token {
            COMPLETION_TOKEN => self.engine.clear_event(),
            RATE_LIMITER_TOKEN => {
                if let Some(active) = &mut self.active {
                    active.throttled = false;
                }
            }
            _ => return,
        }
        self.process_queues();
    }

    fn pause(&mut self) {
        if let Some(active) = &mut self.active {
            active.paused = true;
        }
        // Cancel a retry that the device thread has not started since the last resume.
        self.stalled_writes.set_retry(false);
        self.drain();
        // Write out qcow2 metadata so that another process can open the file, for example during a migration.
        self.flush_metadata();
    }

    fn resume(&mut self) {
        if let Some(active) = &mut self.active {
            active.paused = false;
            active.throttled = false;
        }
        // The metadata is about to change again. The next pause retries writing it.
        self.pending_errors.metadata = None;
        self.stalled_writes.set_retry(true);
        self.schedule_all_queues();
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        let active = self.active.as_ref()?;
        Some(
            active
                .queues
                .iter()
                .map(|request_queue| &request_queue.queue)
                .collect(),
        )
    }

    fn save(&self) -> Result<Vec<u8>, DeviceStateError> {
        state::save(self)
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), DeviceStateError> {
        state::restore(self, state)
    }
}

impl Block {
    /// Schedules all queues on the device thread, the only thread that may submit I/O.
    fn schedule_all_queues(&mut self) {
        for request_queue in self.active.iter_mut().flat_map(|active| &mut active.queues) {
            request_queue.mark_pending();
            request_queue.kick();
        }
    }

    /// Waits for in-flight I/O, then releases guest memory. Outstanding requests are not completed.
    fn deactivate(&mut self) {
        self.active = None;
        self.drain();
        self.drop_stalled();
        self.engine.set_memory(None);
    }
}

#[cfg(test)]
pub(crate) mod tests;
