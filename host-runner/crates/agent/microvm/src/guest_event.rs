//! Events that vCPUs and devices send to the state driver.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

/// An event from a vCPU or a device.
#[derive(Debug)]
pub enum GuestEvent {
    /// The guest powered off.
    PoweredOff,
    /// The guest wrote the reset register.
    Reset,
    /// A vCPU stopped permanently.
    VcpuStopped {
        /// vCPU index.
        index: u8,
        /// Reason it stopped.
        reason: VcpuStopReason,
    },
    /// The device thread hit a fatal error.
    DevicesFailed(String),
    /// A guest write is blocked because the host is out of disk space.
    DiskFull {
        /// Disk ID from the configuration.
        id: String,
    },
    /// The guest requested its identity.
    IdentityRequested,
    /// The guest has applied its identity.
    IdentityAcknowledged,
}

/// Reason a vCPU stopped permanently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VcpuStopReason {
    /// The guest reset the CPU, deliberately or through a triple fault.
    Reset,
    /// KVM reported a fatal error.
    Failed(String),
}

/// The event was dropped because the queue is full or its receiver is gone.
#[derive(Debug)]
pub struct EventDropped;

/// Sends [`GuestEvent`]s to the state driver's bounded queue, in order with the control API's commands.
///
/// Sending adds no allocation or system call to those of the channel, so sandboxed threads can use it.
#[derive(Clone)]
pub struct GuestEventSender(Arc<dyn EventQueue>);

impl GuestEventSender {
    /// Wraps the sender of a queue that may also carry other messages.
    pub fn new<T: From<GuestEvent> + Send + 'static>(queue: SyncSender<T>) -> Self {
        Self(Arc::new(queue))
    }

    /// Queues `event`, blocking while the queue is full.
    pub fn send(&self, event: GuestEvent) -> Result<(), EventDropped> {
        self.0.push(event)
    }

    /// Queues `event`, or fails immediately if the queue is full.
    pub fn try_send(&self, event: GuestEvent) -> Result<(), EventDropped> {
        self.0.try_push(event)
    }
}

/// Erases the queue's message type, which belongs to the state driver.
trait EventQueue: Send + Sync {
    fn push(&self, event: GuestEvent) -> Result<(), EventDropped>;
    fn try_push(&self, event: GuestEvent) -> Result<(), EventDropped>;
}

impl<T: From<GuestEvent> + Send> EventQueue for SyncSender<T> {
    fn push(&self, event: GuestEvent) -> Result<(), EventDropped> {
        self.send(event.into()).map_err(|_| EventDropped)
    }

    fn try_push(&self, event: GuestEvent) -> Result<(), EventDropped> {
        self.try_send(event.into()).map_err(|_| EventDropped)
    }
}
