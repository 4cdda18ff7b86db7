//! Used ring updates (section 2.7.8) that publish all buffers of a frame atomically.

use std::sync::atomic::{Ordering, fence};

use virtio_bindings::virtio_ring::VRING_AVAIL_F_NO_INTERRUPT;
use virtio_queue::{Queue, QueueT as _};
use vm_memory::{Bytes as _, GuestAddress};

use crate::memory::GuestMemory;

/// An entry in the used ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsedElement {
    /// Index of the chain's first descriptor.
    pub head: u16,
    /// Bytes written to the chain by the device.
    pub length: u32,
}

/// A ring extends outside guest memory or has inconsistent indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid virtqueue ring")]
pub struct InvalidRing;

/// Notification state of a used ring.
#[derive(Debug, Clone, Copy)]
pub struct UsedRing {
    /// The used index when the need for a notification was last checked.
    last_checked: u16,
}

impl UsedRing {
    /// Starts at the queue's current used index.
    pub fn new(queue: &Queue) -> Self {
        Self {
            last_checked: queue.next_used(),
        }
    }

    /// Adds `used` to the ring with a single index update, so that the driver sees all elements or none. A
    /// driver that finds a frame's first buffer may take the rest without checking again (section 5.1.6.4).
    pub fn publish(memory: &GuestMemory, queue: &mut Queue, used: &[UsedElement]) -> Result<(), InvalidRing> {
        let mut next = queue.next_used();
        for entry in used {
            let slot = u64::from(next.checked_rem(queue.size()).ok_or(InvalidRing)?);
            let mut bytes = [0; 8];
            let (head, length) = bytes.split_at_mut(4);
            head.copy_from_slice(&u32::from(entry.head).to_le_bytes());
            length.copy_from_slice(&entry.length.to_le_bytes());
            let address = queue.used_ring().checked_add(4 + 8 * slot).ok_or(InvalidRing)?;
            memory
                .write_slice(&bytes, GuestAddress(address))
                .map_err(|_| InvalidRing)?;
            next = next.wrapping_add(1);
        }
        queue.set_next_used(next);
        let address = queue.used_ring().checked_add(2).ok_or(InvalidRing)?;
        // Release ordering makes the frame and the elements visible before the new index.
        memory
            .store(next.to_le(), GuestAddress(address), Ordering::Release)
            .map_err(|_| InvalidRing)
    }

    /// Returns whether the driver wants a notification for the elements published since the last call
    /// (section 2.7.10).
    pub fn needs_interrupt(&mut self, memory: &GuestMemory, queue: &Queue) -> Result<bool, InvalidRing> {
        let used_index = queue.next_used();
        let published = used_index.wrapping_sub(self.last_checked);
        if published == 0 {
            return Ok(false);
        }
        // The index must be visible before the driver's suppression state is read, or each side could wait
        // for the other.
        fence(Ordering::SeqCst);
        self.last_checked = used_index;
        let (offset, size) = (queue.avail_ring(), u64::from(queue.size()));
        if !queue.event_idx_enabled() {
            let flags: u16 = load_u16(memory, offset)?;
            return Ok(u32::from(flags) & VRING_AVAIL_F_NO_INTERRUPT == 0);
        }
        let used_event: u16 = load_u16(memory, offset.checked_add(4 + 2 * size).ok_or(InvalidRing)?)?;
        Ok(used_index.wrapping_sub(used_event).wrapping_sub(1) < published)
    }
}

fn load_u16(memory: &GuestMemory, address: u64) -> Result<u16, InvalidRing> {
    memory
        .load(GuestAddress(address), Ordering::Relaxed)
        .map(u16::from_le)
        .map_err(|_| InvalidRing)
}
