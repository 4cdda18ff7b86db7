//! Split virtqueue helper for devices that process descriptor chains synchronously and in order.
//!
//! Threat: the guest can modify rings, descriptors and buffers at any time. Each chain is walked once and
//! copied into at most [`SEGMENTS_MAX`] segments. A malformed chain is returned with length 0. The work per
//! call is bounded by the queue size. A corrupt ring is ignored until the next device reset.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use virtio_bindings::virtio_ring::{
    VIRTIO_RING_F_EVENT_IDX, VIRTIO_RING_F_INDIRECT_DESC, VRING_AVAIL_F_NO_INTERRUPT,
};
use virtio_queue::{Queue, QueueOwnedT as _, QueueT as _};
use vm_memory::io::{ReadVolatile, WriteVolatile};
use vm_memory::{Bytes as _, GuestAddress, GuestMemoryBackend as _, GuestMemoryError, VolatileMemoryError};
use vmm_sys_util::eventfd::EventFd;

use super::{ActivateError, Activation, Interrupt};
use crate::memory::GuestMemory;

/// Maximum number of segments per chain. Real drivers for these devices use a few dozen.
pub const SEGMENTS_MAX: usize = 128;

/// Virtqueue feature bits that every device offers.
pub const FEATURES: u64 = 1 << VIRTIO_RING_F_EVENT_IDX | 1 << VIRTIO_RING_F_INDIRECT_DESC;

/// A range of guest memory. It is validated only when accessed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// Guest-physical start address.
    pub address: u64,
    /// Length in bytes.
    pub length: u32,
}

/// A scatter-gather list, addressed as one contiguous buffer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentList(Vec<Segment>);

/// Errors from accessing a guest buffer.
#[derive(Debug, thiserror::Error)]
pub enum BufferError {
    #[error("buffer is outside guest memory or too short")]
    OutOfBounds,
    #[error("cannot transfer data between guest memory and a file descriptor")]
    Io(#[source] io::Error),
}

impl From<GuestMemoryError> for BufferError {
    fn from(error: GuestMemoryError) -> Self {
        match error {
            GuestMemoryError::IOError(err) => Self::Io(err),
            _ => Self::OutOfBounds,
        }
    }
}

impl From<VolatileMemoryError> for BufferError {
    fn from(error: VolatileMemoryError) -> Self {
        match error {
            VolatileMemoryError::IOError(err) => Self::Io(err),
            _ => Self::OutOfBounds,
        }
    }
}

impl SegmentList {
    pub fn iter(&self) -> impl Iterator<Item = Segment> {
        self.0.iter().copied()
    }

    /// Returns the combined length of the segments.
    pub fn total_bytes(&self) -> u64 {
        // Cannot overflow: at most `SEGMENTS_MAX` times 2^32.
        self.iter().map(|segment| u64::from(segment.length)).sum()
    }

    /// Returns the memory ranges that cover up to `max_bytes` bytes, starting at `offset`.
    fn ranges(&self, offset: u64, max_bytes: u64) -> impl Iterator<Item = (GuestAddress, usize)> {
        let mut offset = offset;
        let mut remaining = max_bytes;
        self.iter().filter_map(move |segment| {
            let length = u64::from(segment.length);
            let start = offset.min(length);
            offset -= start;
            let take = (length - start).min(remaining);
            remaining -= take;
            let address = segment.address.checked_add(start);
            // An address that overflows becomes `u64::MAX` and fails on access.
            let address = GuestAddress(address.unwrap_or(u64::MAX));
            usize::try_from(take)
                .ok()
                .filter(|take| *take > 0)
                .map(|take| (address, take))
        })
    }

    /// Fills `buffer` from the segments, starting at `offset`.
    pub fn read(&self, memory: &GuestMemory, offset: u64, buffer: &mut [u8]) -> Result<(), BufferError> {
        let mut rest = buffer;
        for (address, count) in self.ranges(offset, rest.len() as u64) {
            let (chunk, tail) = rest.split_at_mut_checked(count).ok_or(BufferError::OutOfBounds)?;
            memory.read_slice(chunk, address)?;
            rest = tail;
        }
        if rest.is_empty() {
            Ok(())
        } else {
            Err(BufferError::OutOfBounds)
        }
    }

    /// Copies `bytes` into the segments, starting at `offset`.
    pub fn write(&self, memory: &GuestMemory, offset: u64, bytes: &[u8]) -> Result<(), BufferError> {
        let mut rest = bytes;
        for (address, count) in self.ranges(offset, rest.len() as u64) {
            let (chunk, tail) = rest.split_at_checked(count).ok_or(BufferError::OutOfBounds)?;
            memory.write_slice(chunk, address)?;
            rest = tail;
        }
        if rest.is_empty() {
            Ok(())
        } else {
            Err(BufferError::OutOfBounds)
        }
    }

    /// Reads up to `max_bytes` bytes from `source` into the segments, starting at `offset`. Stops at the
    /// first short read and returns the number of bytes read. An error after partial progress is left for the
    /// next call.
    pub fn read_from(
        &self,
        memory: &GuestMemory,
        offset: u64,
        max_bytes: u64,
        source: &mut impl ReadVolatile,
    ) -> Result<u64, BufferError> {
        transfer_ranges(self.ranges(offset, max_bytes), |address, count| {
            Ok(source.read_volatile(&mut memory.get_slice(address, count)?)?)
        })
    }

    /// Writes up to `max_bytes` bytes of the segments to `target`, starting at `offset`. Stops at the first
    /// short write and returns the number of bytes written. An error after partial progress is left for the
    /// next call.
    pub fn write_to(
        &self,
        memory: &GuestMemory,
        offset: u64,
        max_bytes: u64,
        target: &mut impl WriteVolatile,
    ) -> Result<u64, BufferError> {
        // `write_volatile_to` is unsuitable: it loops until done and does not report partial progress on
        // error.
        transfer_ranges(self.ranges(offset, max_bytes), |address, count| {
            Ok(target.write_volatile(&memory.get_slice(address, count)?)?)
        })
    }
}

fn transfer_ranges(
    ranges: impl Iterator<Item = (GuestAddress, usize)>,
    mut transfer: impl FnMut(GuestAddress, usize) -> Result<usize, BufferError>,
) -> Result<u64, BufferError> {
    let mut total = 0;
    for (address, count) in ranges {
        match transfer(address, count) {
            Ok(transferred) => {
                total += transferred as u64;
                if transferred < count {
                    break;
                }
            }
            Err(_) if total > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(total)
}

/// A private copy of a descriptor chain from the available ring.
#[derive(Debug)]
pub struct ParsedChain {
    head: u16,
    /// Device-readable buffers.
    pub readable: SegmentList,
    /// Device-writable buffers.
    pub writable: SegmentList,
}

/// Result of handling one descriptor chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainOutcome {
    /// Return the chain to the driver, with this many bytes written.
    Used(u32),
    /// Like `Used`, but let other devices run before the next chain is handled.
    UsedAndYield(u32),
    /// The device is not ready. Leave this chain and all later ones in the available ring.
    Deferred,
}

/// The device side of an active virtqueue.
#[derive(Debug)]
pub struct Vring {
    queue: Queue,
    kick: Option<Arc<EventFd>>,
    /// Used index at the last check for whether to interrupt the driver.
    signalled_used: u16,
    /// Set once the ring is found to be corrupt.
    broken: bool,
}

impl Vring {
    /// Takes queue `index` out of `activation`.
    pub fn take(activation: &mut Activation, index: usize) -> Option<Self> {
        let slot = activation.queues.get_mut(index)?;
        // Leave a placeholder so that the other queues keep their indices. Creating it cannot fail, because 1
        // is a power of two.
        let queue = std::mem::replace(slot, Queue::new(1).ok()?);
        Some(Self {
            signalled_used: queue.next_used(),
            queue,
            kick: activation.queue_events.get(index).cloned(),
            broken: false,
        })
    }

    /// Takes all `N` queues out of `activation`.
    pub fn take_all<const N: usize>(
        activation: &mut Activation,
        device: &str,
    ) -> Result<[Self; N], ActivateError> {
        let rings: Vec<Self> = (0..N).filter_map(|index| Self::take(activation, index)).collect();
        rings.try_into().map_err(|_| ActivateError {
            device: device.to_owned(),
            reason: format!("expected {N} queues"),
        })
    }

    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Returns whether the driver has enabled the queue and the ring is not corrupt.
    pub fn is_usable(&self) -> bool {
        self.queue.ready() && !self.broken
    }

    /// Passes available chains to `handle`, then interrupts the driver unless it has suppressed
    /// notifications.
    ///
    /// Stops when the ring is empty or `handle` defers a chain. If `handle` yields, or after a full ring's
    /// worth of chains, stops and reschedules the queue so that other devices can run.
    pub fn process(
        &mut self,
        memory: &GuestMemory,
        interrupt: &Interrupt,
        mut handle: impl FnMut(&ParsedChain) -> ChainOutcome,
    ) {
        let mut budget = self.queue.size();
        while self.is_usable() {
            let _best_effort = self.queue.disable_notification(memory);
            let Some(chain) = self.pop(memory) else {
                // The driver will not kick for chains added while notifications were disabled.
                if self.enable_kicks(memory) {
                    self.reschedule();
                }
                break;
            };
            match handle(&chain) {
                ChainOutcome::Used(length) => self.add_used(memory, &chain, length),
                ChainOutcome::UsedAndYield(length) => {
                    self.add_used(memory, &chain, length);
                    self.reschedule();
                    break;
                }
                ChainOutcome::Deferred => {
                    self.undo_pop();
                    break;
                }
            }
            budget = budget.saturating_sub(1);
            if budget == 0 {
                self.reschedule();
                break;
            }
        }
        self.notify_driver(memory, interrupt);
    }

    /// Pops the next valid chain. Malformed chains are returned to the driver with length 0, at most a full
    /// ring's worth per call.
    pub fn pop(&mut self, memory: &GuestMemory) -> Option<ParsedChain> {
        if !self.is_usable() {
            return None;
        }
        for _ in 0..self.queue.size() {
            let chain = if let Ok(mut available) = self.queue.iter(memory) {
                available.next()?
            } else {
                // Do not treat this as an empty ring: the caller's check for new chains would succeed forever
                // and it would spin.
                self.mark_broken();
                return None;
            };
            let head = chain.head_index();
            if let Some(chain) = parse_chain(head, chain) {
                return Some(chain);
            }
            self.add_used_head(memory, head, 0);
        }
        None
    }

    /// Returns the chain from the last [`pop`](Self::pop) to the available ring.
    pub fn undo_pop(&mut self) {
        self.queue.go_to_previous_position();
    }

    /// Adds a chain to the used ring with `length` bytes written. Call [`notify_driver`](Self::notify_driver)
    /// afterwards.
    pub fn add_used(&mut self, memory: &GuestMemory, chain: &ParsedChain, length: u32) {
        self.add_used_head(memory, chain.head, length);
    }

    fn add_used_head(&mut self, memory: &GuestMemory, head: u16, length: u32) {
        if self.queue.add_used(memory, head, length).is_err() {
            self.mark_broken();
        }
    }

    /// Enables available buffer notifications (kicks). Returns whether chains are already waiting.
    pub fn enable_kicks(&mut self, memory: &GuestMemory) -> bool {
        if !self.is_usable() {
            return false;
        }
        let Ok(more) = self.queue.enable_notification(memory) else {
            self.mark_broken();
            return false;
        };
        more && self.check_available_index(memory)
    }

    /// Kicks this queue so that the event loop calls the device again after other devices have run.
    pub fn reschedule(&self) {
        if let Some(kick) = &self.kick {
            // If the counter is full, a kick is already pending.
            let _already_pending = kick.write(1);
        }
    }

    /// Interrupts the driver if chains were used since the last call, unless it has suppressed notifications
    /// (2.7.7, 2.7.10).
    pub fn notify_driver(&mut self, memory: &GuestMemory, interrupt: &Interrupt) {
        let used_index = self.queue.next_used();
        if used_index == self.signalled_used || !self.is_usable() {
            return;
        }
        self.signalled_used = used_index;
        let Ok(needed) = needs_interrupt(&mut self.queue, memory) else {
            self.mark_broken();
            return;
        };
        if needed {
            interrupt.signal_used_buffer();
        }
    }

    /// Checks that the available index is at most one ring size ahead, and marks the ring broken otherwise.
    /// An invalid index would cause endless polling.
    fn check_available_index(&mut self, memory: &GuestMemory) -> bool {
        let valid = match self.queue.avail_idx(memory, Ordering::Acquire) {
            Ok(index) => index.0.wrapping_sub(self.queue.next_avail()) <= self.queue.size(),
            Err(_) => false,
        };
        if !valid {
            self.mark_broken();
        }
        valid
    }

    fn mark_broken(&mut self) {
        self.broken = true;
        crate::log::log_once(
            "virtio ring",
            &"a guest virtqueue is corrupt; ignoring it until the device is reset",
        );
    }
}

/// Copies a chain's descriptors. Returns `None` if the chain loops, leaves its table, is too long, or has a
/// readable descriptor after a writable one.
fn parse_chain(head: u16, chain: virtio_queue::DescriptorChain<&GuestMemory>) -> Option<ParsedChain> {
    let mut readable = Vec::new();
    let mut writable = Vec::new();
    let mut complete = false;
    for (count, descriptor) in chain.enumerate() {
        if count == SEGMENTS_MAX {
            return None;
        }
        let segment = Segment {
            address: descriptor.addr().0,
            length: descriptor.len(),
        };
        if descriptor.is_write_only() {
            writable.push(segment);
        } else if writable.is_empty() {
            readable.push(segment);
        } else {
            return None;
        }
        // The iterator also ends silently on an error, in which case the last descriptor still has `NEXT`
        // set.
        complete = !descriptor.has_next();
    }
    complete.then_some(ParsedChain {
        head,
        readable: SegmentList(readable),
        writable: SegmentList(writable),
    })
}

/// Returns whether the driver needs an interrupt for the chains used since the last call.
///
/// With the event index feature, `needs_notification` decides. Without it, this checks
/// `VRING_AVAIL_F_NO_INTERRUPT`, which `needs_notification` ignores.
pub(super) fn needs_interrupt(queue: &mut Queue, memory: &GuestMemory) -> Result<bool, virtio_queue::Error> {
    let needed = queue.needs_notification(memory)?;
    if queue.event_idx_enabled() {
        return Ok(needed);
    }
    fence(Ordering::SeqCst);
    let flags: u16 = memory
        .load(GuestAddress(queue.avail_ring()), Ordering::Relaxed)
        .map_err(virtio_queue::Error::GuestMemory)?;
    Ok(u32::from(u16::from_le(flags)) & VRING_AVAIL_F_NO_INTERRUPT == 0)
}

#[cfg(test)]
mod tests;
