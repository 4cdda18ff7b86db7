//! Userspace receive path: delivers frames from the backend to the guest.
//!
//! Descriptor chains are prefetched from the available ring until they can hold the largest expected frame.
//! Most frames use one chain, so the next frame finds the rest already validated. Prefetched chains are
//! unused, and [`RxQueue::release_prefetched`] returns them to the available ring.

use std::collections::VecDeque;

use virtio_bindings::virtio_net::VIRTIO_NET_F_MRG_RXBUF;
use virtio_bindings::virtio_ring::VIRTIO_RING_F_INDIRECT_DESC;
use virtio_queue::{Queue, QueueOwnedT as _, QueueT as _};

use super::VNET_HEADER_BYTES;
use super::backend::Backend;
use super::chain::{Direction, append_chain};
use super::error::BackendError;
use super::iovec::SLICES_MAX;
use super::queue_common::{BatchOutcome, QueueCommon};
use super::stats::TrafficCounters;
use super::used_ring::{InvalidRing, UsedElement, UsedRing};
use crate::devices::rate_limit::RateLimiter;
use crate::devices::virtio::Interrupt;
use crate::memory::GuestMemory;

/// Maximum frame size including the virtio-net header: a 64 KiB IP packet with Ethernet and VLAN headers.
pub const VNET_FRAME_BYTES_MAX: usize = VNET_HEADER_BYTES + 65535 + 18;
/// Frames delivered before yielding to other queues and devices.
const FRAMES_PER_BATCH: usize = 256;
/// Frames delivered between notifications within a batch, so that the guest can process them in parallel.
const FRAMES_PER_INTERRUPT: usize = 16;
/// Offset of `num_buffers` in the virtio-net header (section 5.1.6).
const NUM_BUFFERS_OFFSET: usize = 10;

/// Whether the guest has provided buffers for a frame.
enum BufferSpace {
    Available,
    /// Wait for the guest's next kick.
    AwaitKick,
    /// Try again in the next batch.
    RetryLater,
}

/// Why prefetching stopped.
#[derive(PartialEq, Eq)]
enum PrefetchOutcome {
    /// There are enough buffers, or the available ring is empty.
    Complete,
    /// No more chains can be held.
    Full,
    /// The batch's budget of invalid chains is exhausted.
    TooManyInvalid,
}

/// A prefetched descriptor chain.
#[derive(Debug, Clone, Copy)]
struct PrefetchedChain {
    head: u16,
    slices: usize,
    /// 0 for an invalid chain, which is returned to the driver once it reaches the front.
    bytes: usize,
}

/// The receive queue of one pair.
pub struct RxQueue {
    /// Index of the queue pair.
    pair: usize,
    /// The queue's position matches the guest's view only after
    /// [`release_prefetched`](Self::release_prefetched).
    pub common: QueueCommon,
    /// Prefetched chains in ring order. Their buffers are in `common.iovec`.
    chains: VecDeque<PrefetchedChain>,
    /// The tail of a frame that did not fit in the prefetched buffers.
    overflow: Vec<u8>,
    /// A frame that was read but not yet delivered: its length, and how many of its bytes are in guest
    /// buffers. The rest is in `overflow`.
    pending_frame: Option<(usize, usize)>,
    /// `VIRTIO_NET_F_MRG_RXBUF`: a frame may span several chains.
    mergeable: bool,
    /// `VIRTIO_RING_F_INDIRECT_DESC`: a chain may use an indirect table.
    indirect: bool,
    /// Buffer space to prefetch.
    prefetch_bytes: usize,
    /// Size of the last frame, which must be charged to the rate limiter before the next one is read.
    uncharged_bytes: Option<u64>,
    /// Scratch list of one frame's used elements, stored only to reuse its allocation.
    used_scratch: Vec<UsedElement>,
    /// Invalid chains still allowed in this batch. A guest could resubmit them as fast as they are returned.
    invalid_chain_budget: u16,
}

impl RxQueue {
    /// Creates the receive queue of `pair`. `prefetch_bytes` is the largest expected frame size, including
    /// the virtio-net header.
    pub fn new(pair: usize, queue: Queue, memory: GuestMemory, features: u64, prefetch_bytes: usize) -> Self {
        Self {
            pair,
            common: QueueCommon::new(queue, memory),
            chains: VecDeque::new(),
            // Reserves only address space until a frame overflows.
            overflow: Vec::with_capacity(VNET_FRAME_BYTES_MAX),
            pending_frame: None,
            mergeable: features & 1 << VIRTIO_NET_F_MRG_RXBUF != 0,
            indirect: features & 1 << VIRTIO_RING_F_INDIRECT_DESC != 0,
            prefetch_bytes,
            uncharged_bytes: None,
            used_scratch: Vec::new(),
            invalid_chain_budget: 0,
        }
    }

    /// Returns the prefetched chains to the available ring as if they had never been popped. Drops any
    /// pending frame.
    pub fn release_prefetched(&mut self, counters: &mut TrafficCounters) {
        if self.pending_frame.take().is_some() {
            counters.dropped += 1;
        }
        for _ in self.chains.drain(..) {
            self.common.queue.go_to_previous_position();
        }
        self.common.iovec.clear();
    }

    /// Delivers one batch of frames, stopping early if the backend is empty or the guest has no buffers.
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
        let result = self.receive_frames(backend, limiter, counters, interrupt);
        self.common.finish_batch(result, counters, interrupt)
    }

    fn receive_frames(
        &mut self,
        backend: &mut Backend,
        limiter: &mut RateLimiter,
        counters: &mut TrafficCounters,
        interrupt: &Interrupt,
    ) -> Result<BatchOutcome, InvalidRing> {
        self.common
            .queue
            .disable_notification(self.common.iovec.memory())
            .map_err(|_| InvalidRing)?;
        self.invalid_chain_budget = self.common.queue.size();
        for frame_count in 1..=FRAMES_PER_BATCH {
            if let Some(bytes) = self.uncharged_bytes {
                if !limiter.try_consume(1, bytes) {
                    return Ok(BatchOutcome::RateLimited);
                }
                self.uncharged_bytes = None;
            }
            match self.reserve_buffers(counters)? {
                BufferSpace::Available => {}
                BufferSpace::AwaitKick => return Ok(BatchOutcome::Idle),
                BufferSpace::RetryLater => return Ok(BatchOutcome::Yielded),
            }
            if self.pending_frame.is_none() && !self.read_frame(backend, counters) {
                return Ok(BatchOutcome::Idle);
            }
            self.deliver_frame(counters)?;
            if frame_count % FRAMES_PER_INTERRUPT == 0 {
                self.common.notify_driver(interrupt)?;
            }
        }
        Ok(BatchOutcome::Yielded)
    }

    /// Prefetches buffers for the pending or next frame. If there are too few, enables notifications so that
    /// the guest kicks when it adds more.
    fn reserve_buffers(&mut self, counters: &mut TrafficCounters) -> Result<BufferSpace, InvalidRing> {
        loop {
            let min_bytes = match self.pending_frame {
                Some((length, _)) => length,
                None if self.mergeable => self.prefetch_bytes,
                None => VNET_HEADER_BYTES,
            };
            let outcome = self.prefetch(min_bytes, counters)?;
            let capacity = self.common.iovec.total_bytes();
            match self.pending_frame {
                None if capacity > 0 => return Ok(BufferSpace::Available),
                Some((length, _)) if capacity >= length => return Ok(BufferSpace::Available),
                _ if outcome == PrefetchOutcome::TooManyInvalid => return Ok(BufferSpace::RetryLater),
                // No more buffers can be added until some are used, so this frame will never fit.
                Some(_) if outcome == PrefetchOutcome::Full => {
                    self.pending_frame = None;
                    counters.dropped += 1;
                }
                _ => {
                    let more = self.common.queue.enable_notification(self.common.iovec.memory());
                    if !more.map_err(|_| InvalidRing)? {
                        return Ok(BufferSpace::AwaitKick);
                    }
                    self.common
                        .queue
                        .disable_notification(self.common.iovec.memory())
                        .map_err(|_| InvalidRing)?;
                }
            }
        }
    }

    /// Pops chains until their buffers hold `min_bytes` or the available ring is empty.
    fn prefetch(
        &mut self,
        min_bytes: usize,
        counters: &mut TrafficCounters,
    ) -> Result<PrefetchOutcome, InvalidRing> {
        while self.common.iovec.total_bytes() < min_bytes {
            if self.is_full() {
                return Ok(PrefetchOutcome::Full);
            }
            if self.invalid_chain_budget == 0 {
                return Ok(PrefetchOutcome::TooManyInvalid);
            }
            // Cloned to avoid borrowing `iovec` while iterating. The clone only increments a reference count.
            let memory = self.common.iovec.memory().clone();
            let mut available = self.common.queue.iter(&memory).map_err(|_| InvalidRing)?;
            let Some(chain) = available.next() else {
                return Ok(PrefetchOutcome::Complete);
            };
            let head = chain.head_index();
            if head >= self.common.queue.size() {
                return Err(InvalidRing);
            }
            let initial_len = self.common.iovec.len();
            let bytes = match append_chain(chain, Direction::Rx, &mut self.common.iovec) {
                Ok(bytes) if self.common.iovec.len() <= SLICES_MAX => bytes,
                Ok(_) => {
                    self.common.iovec.truncate(initial_len);
                    self.common.queue.go_to_previous_position();
                    return Ok(PrefetchOutcome::Full);
                }
                Err(_) => {
                    self.invalid_chain_budget -= 1;
                    counters.errors += 1;
                    0
                }
            };
            let slices = self.common.iovec.len() - initial_len;
            self.chains.push_back(PrefetchedChain { head, slices, bytes });
            self.return_invalid_chains()?;
        }
        Ok(PrefetchOutcome::Complete)
    }

    /// Returns whether the guest cannot make any more chains available.
    fn is_full(&self) -> bool {
        let size = usize::from(self.common.queue.size());
        // Without indirect descriptors, each buffer occupies a table entry. Assume that the next chain is as
        // long as the last.
        let next_slices = self.chains.back().map_or(1, |chain| chain.slices);
        self.chains.len() >= size || (!self.indirect && self.common.iovec.len() + next_slices > size)
    }

    /// Returns leading invalid chains to the driver with length 0. Only leading ones, so that the remaining
    /// chains can still be rewound in the available ring.
    fn return_invalid_chains(&mut self) -> Result<(), InvalidRing> {
        while let Some(PrefetchedChain { head, bytes: 0, .. }) = self.chains.front().copied() {
            self.chains.pop_front();
            let used = UsedElement { head, length: 0 };
            UsedRing::publish(self.common.iovec.memory(), &mut self.common.queue, &[used])?;
        }
        Ok(())
    }

    /// Reads one frame into the prefetched buffers. Returns whether a frame was read.
    fn read_frame(&mut self, backend: &mut Backend, counters: &mut TrafficCounters) -> bool {
        let first_slices = self.chains.front().map_or(0, |chain| chain.slices);
        let (count, capacity) = if self.mergeable {
            (self.common.iovec.len(), self.common.iovec.total_bytes())
        } else {
            (first_slices, self.chains.front().map_or(0, |chain| chain.bytes))
        };
        match backend.receive(
            self.pair,
            &mut self.common.iovec,
            (count, capacity),
            &mut self.overflow,
        ) {
            Ok(length) => {
                self.pending_frame = Some((length, capacity.min(length)));
                true
            }
            Err(BackendError::WouldBlock) => false,
            Err(BackendError::Failed) => {
                counters.errors += 1;
                false
            }
        }
    }

    /// Delivers the pending frame to the guest if it fits.
    fn deliver_frame(&mut self, counters: &mut TrafficCounters) -> Result<(), InvalidRing> {
        let Some((length, in_guest_buffers)) = self.pending_frame else {
            return Ok(());
        };
        if !(VNET_HEADER_BYTES..=VNET_FRAME_BYTES_MAX).contains(&length) {
            self.pending_frame = None;
            counters.errors += 1;
            return Ok(());
        }
        let capacity = if self.mergeable {
            self.common.iovec.total_bytes()
        } else {
            self.chains.front().map_or(0, |chain| chain.bytes)
        };
        if length > capacity {
            if !self.mergeable {
                // Without mergeable buffers, more chains would not help.
                self.pending_frame = None;
                counters.dropped += 1;
            }
            return Ok(());
        }
        self.pending_frame = None;
        if self
            .common
            .iovec
            .copy_in(in_guest_buffers, &self.overflow)
            .is_err()
        {
            return Err(InvalidRing);
        }
        self.publish(length)?;
        let bytes = (length - VNET_HEADER_BYTES) as u64;
        self.uncharged_bytes = Some(bytes);
        counters.frames += 1;
        counters.bytes += bytes;
        Ok(())
    }

    /// Sets `num_buffers` and adds the chains that hold a frame of `length` bytes to the used ring.
    fn publish(&mut self, length: usize) -> Result<(), InvalidRing> {
        let (mut rest, mut slices) = (length, 0);
        let mut elements = std::mem::take(&mut self.used_scratch);
        elements.clear();
        let mut num_buffers = 0_u16;
        let mut invalid = 0;
        while rest > 0 {
            let chain = self.chains.pop_front().ok_or(InvalidRing)?;
            let filled = rest.min(chain.bytes);
            rest -= filled;
            slices += chain.slices;
            let used = UsedElement {
                head: chain.head,
                length: u32::try_from(filled).map_err(|_| InvalidRing)?,
            };
            if filled == 0 {
                // A frame's buffers must be adjacent in the used ring, so invalid chains go before them.
                elements.insert(invalid, used);
                invalid += 1;
            } else {
                elements.push(used);
                num_buffers = num_buffers.saturating_add(1);
            }
        }
        self.common
            .iovec
            .copy_in(NUM_BUFFERS_OFFSET, &num_buffers.to_le_bytes())
            .map_err(|_| InvalidRing)?;
        self.common.iovec.drop_front(slices);
        UsedRing::publish(self.common.iovec.memory(), &mut self.common.queue, &elements)?;
        self.used_scratch = elements;
        self.return_invalid_chains()
    }
}
