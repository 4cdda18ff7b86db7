//! Userspace transmit path: sends frames from the guest to the backend.

use virtio_queue::{Queue, QueueOwnedT as _, QueueT as _};

use super::backend::Backend;
use super::chain::{Direction, append_chain};
use super::error::BackendError;
use super::queue_common::{BatchOutcome, QueueCommon};
use super::rx::VNET_FRAME_BYTES_MAX;
use super::stats::TrafficCounters;
use super::used_ring::{InvalidRing, UsedElement, UsedRing};
use super::{FRAME_BYTES_MIN, VNET_HEADER_BYTES};
use crate::devices::rate_limit::RateLimiter;
use crate::devices::virtio::Interrupt;
use crate::memory::GuestMemory;

/// Chains processed before yielding to other queues and devices. A guest could add them as fast as they are
/// sent.
const CHAINS_PER_BATCH: usize = 256;
/// Chains completed between notifications within a batch.
const CHAINS_PER_INTERRUPT: usize = 32;

/// The transmit queue of one pair.
pub struct TxQueue {
    /// Index of the queue pair.
    pair: usize,
    /// `common.iovec` holds the frame being sent.
    pub common: QueueCommon,
    /// The next frame was already charged to the rate limiter, but the backend would have blocked.
    charged: bool,
}

impl TxQueue {
    pub fn new(pair: usize, queue: Queue, memory: GuestMemory) -> Self {
        Self {
            pair,
            common: QueueCommon::new(queue, memory),
            charged: false,
        }
    }

    /// Sends one batch of frames from the available ring.
    pub fn process(
        &mut self,
        backend: &mut Backend,
        limiter: &mut RateLimiter,
        counters: &mut TrafficCounters,
        interrupt: &Interrupt,
    ) -> BatchOutcome {
        if self.common.is_stopped() {
            return BatchOutcome::Idle;
        }
        let result = self.transmit_frames(backend, limiter, counters, interrupt);
        // The last frame was either sent or put back in the ring, so its buffers are no longer needed.
        self.common.iovec.clear();
        self.common.finish_batch(result, counters, interrupt)
    }

    fn transmit_frames(
        &mut self,
        backend: &mut Backend,
        limiter: &mut RateLimiter,
        counters: &mut TrafficCounters,
        interrupt: &Interrupt,
    ) -> Result<BatchOutcome, InvalidRing> {
        let memory = self.common.iovec.memory().clone();
        self.common
            .queue
            .disable_notification(&memory)
            .map_err(|_| InvalidRing)?;
        for chain_count in 1..=CHAINS_PER_BATCH {
            let Some(chain) = self.common.queue.iter(&memory).map_err(|_| InvalidRing)?.next() else {
                let more = self
                    .common
                    .queue
                    .enable_notification(&memory)
                    .map_err(|_| InvalidRing)?;
                if !more {
                    return Ok(BatchOutcome::Idle);
                }
                self.common
                    .queue
                    .disable_notification(&memory)
                    .map_err(|_| InvalidRing)?;
                continue;
            };
            let head = chain.head_index();
            if head >= self.common.queue.size() {
                return Err(InvalidRing);
            }
            self.common.iovec.clear();
            let length = append_chain(chain, Direction::Tx, &mut self.common.iovec).unwrap_or(0);
            if let Some(outcome) = self.send_frame(length, backend, limiter, counters) {
                self.common.queue.go_to_previous_position();
                return Ok(outcome);
            }
            let used = UsedElement { head, length: 0 };
            UsedRing::publish(&memory, &mut self.common.queue, &[used])?;
            if chain_count % CHAINS_PER_INTERRUPT == 0 {
                self.common.notify_driver(interrupt)?;
            }
        }
        Ok(BatchOutcome::Yielded)
    }

    /// Sends or discards the frame in `common.iovec`. Returns `Some` if the frame must stay in the ring,
    /// which ends the batch.
    fn send_frame(
        &mut self,
        length: usize,
        backend: &mut Backend,
        limiter: &mut RateLimiter,
        counters: &mut TrafficCounters,
    ) -> Option<BatchOutcome> {
        if !(VNET_HEADER_BYTES + FRAME_BYTES_MIN..=VNET_FRAME_BYTES_MAX).contains(&length) {
            counters.errors += 1;
            return None;
        }
        let bytes = (length - VNET_HEADER_BYTES) as u64;
        if !self.charged && !limiter.try_consume(1, bytes) {
            return Some(BatchOutcome::RateLimited);
        }
        self.charged = false;
        match backend.send(self.pair, &mut self.common.iovec) {
            Ok(()) => {
                counters.frames += 1;
                counters.bytes += bytes;
            }
            Err(BackendError::WouldBlock) => {
                self.charged = true;
                return Some(BatchOutcome::BackendFull);
            }
            Err(BackendError::Failed) => counters.dropped += 1,
        }
        None
    }
}
