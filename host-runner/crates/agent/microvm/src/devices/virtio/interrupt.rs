//! Interrupt status and delivery for a virtio-mmio device.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use vmm_sys_util::eventfd::EventFd;

/// `InterruptStatus` bit for a used buffer notification (4.2.2).
const USED_BUFFER: u32 = 1;
/// `InterruptStatus` bit for a configuration change notification.
const CONFIG_CHANGE: u32 = 2;

/// A device's interrupt: a status register that the guest reads and acknowledges, and an edge-triggered IRQ.
#[derive(Debug)]
pub struct Interrupt {
    status: AtomicU32,
    /// Forces the used buffer bit on. Needed for offloaded queues, because the kernel signals the irqfd
    /// without updating `status`.
    always_used: AtomicBool,
    /// KVM injects an edge for each write.
    irqfd: EventFd,
}

impl Interrupt {
    /// Creates an interrupt that is delivered through `irqfd`, which must be registered with KVM.
    pub fn new(irqfd: EventFd) -> Self {
        Self {
            status: AtomicU32::new(0),
            always_used: AtomicBool::new(false),
            irqfd,
        }
    }

    /// Sends a used buffer notification. The caller must first check that the driver has not suppressed it
    /// ([`needs_notification`](virtio_queue::QueueT::needs_notification)).
    pub fn signal_used_buffer(&self) {
        self.raise(USED_BUFFER);
    }

    /// Sends a configuration change notification.
    pub fn signal_config_change(&self) {
        self.raise(CONFIG_CHANGE);
    }

    /// Sets whether the status always reports used buffers, as required while the kernel serves the queues
    /// and signals the irqfd directly.
    pub fn set_always_used(&self, always: bool) {
        self.always_used.store(always, Ordering::Release);
    }

    /// Returns the irqfd, for use by a kernel backend.
    pub fn irqfd(&self) -> &EventFd {
        &self.irqfd
    }

    /// Returns the value of the `InterruptStatus` register.
    pub fn status(&self) -> u32 {
        let forced = if self.always_used.load(Ordering::Acquire) {
            USED_BUFFER
        } else {
            0
        };
        self.status.load(Ordering::Acquire) | forced
    }

    /// Clears the status bits that the driver has acknowledged.
    pub fn acknowledge(&self, bits: u32) {
        self.status.fetch_and(!bits, Ordering::AcqRel);
    }

    /// Overwrites the status on reset or restore.
    pub fn set_status(&self, status: u32) {
        self.status.store(status, Ordering::Release);
    }

    /// Raises the IRQ again if any status bit is unacknowledged. Snapshots do not preserve a pending edge.
    pub fn retrigger(&self) {
        if self.status.load(Ordering::Acquire) != 0 {
            self.trigger();
        }
    }

    fn raise(&self, bit: u32) {
        self.status.fetch_or(bit, Ordering::AcqRel);
        self.trigger();
    }

    fn trigger(&self) {
        // The write fails (`WouldBlock`) only if KVM has left 2^64 - 2 signals unread, in which case the
        // interrupt is pending anyway.
        let result: io::Result<()> = self.irqfd.write(1);
        debug_assert!(result.is_ok(), "{result:?}");
    }
}
