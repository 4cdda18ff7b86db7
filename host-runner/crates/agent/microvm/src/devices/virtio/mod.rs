//! Virtio devices, and the interface between a device and its transport.
//!
//! Section numbers in this module and its submodules refer to the OASIS specification Virtual I/O Device
//! (VIRTIO) 1.2. As in that document, "driver" means the guest's driver.

pub mod balloon;
pub mod block;
pub mod console;
pub mod entropy;
pub mod interrupt;
pub mod mmio;
pub mod net;
pub mod ring;
pub mod subscriber;
#[cfg(any(test, feature = "fuzzing"))]
pub mod testing;
pub mod vsock;

use std::sync::Arc;

use virtio_queue::Queue;
use vmm_sys_util::eventfd::EventFd;

pub use interrupt::Interrupt;

use super::event_loop::EventSource;
use crate::memory::GuestMemory;

/// Supported device types, by device ID (5, "Device Types").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum DeviceType {
    /// Section 5.1.
    Network = 1,
    /// Section 5.2.
    Block = 2,
    /// Section 5.3.
    Console = 3,
    /// Section 5.4.
    Entropy = 4,
    /// Section 5.5.
    Balloon = 5,
    /// Section 5.10 (vsock).
    Socket = 19,
}

/// Resources passed to a device when its driver sets `DRIVER_OK`.
pub struct Activation {
    pub memory: GuestMemory,
    /// The virtqueues, in the order of [`VirtioDevice::queue_sizes`]. A queue that the driver did not enable
    /// is not [`ready`](virtio_queue::QueueT::ready). Ready queues are known to be within guest memory.
    pub queues: Vec<Queue>,
    /// One ioeventfd per queue, signalled when the guest kicks it. Can be passed to a kernel backend (vhost).
    pub queue_events: Vec<Arc<EventFd>>,
    pub interrupt: Arc<Interrupt>,
    /// Negotiated feature bits.
    pub features: u64,
}

/// A device failed to activate. The transport then sets `DEVICE_NEEDS_RESET` (2.1.2).
#[derive(Debug, thiserror::Error)]
#[error("{device}: {reason}")]
pub struct ActivateError {
    /// See [`VirtioDevice::name`].
    pub device: String,
    pub reason: String,
}

/// A device's state cannot be saved or restored.
#[derive(Debug, thiserror::Error)]
#[error("the saved state of {device} {reason}")]
pub struct DeviceStateError {
    /// See [`VirtioDevice::name`].
    pub device: String,
    /// Completes the sentence "the saved state of the device ...".
    pub reason: String,
}

impl DeviceStateError {
    /// Returns the error for a state that `device` cannot have produced.
    fn invalid_format(device: &(impl VirtioDevice + ?Sized)) -> Self {
        Self {
            device: device.name(),
            reason: "has an invalid format".to_owned(),
        }
    }
}

/// A virtio device, independent of its transport.
///
/// # Lifecycle
///
/// ```text
///              activate                 pause
///   inactive ------------>   active  ----------->  paused
///      ^  ^                  |    ^                  |
///      |  +------ reset -----+    +----- resume -----+
///      +------------- reset -------------------------+
/// ```
///
/// - `restore` is called at most once, before the transitions above. It is followed by `activate` with the
///   saved queues, then by `pause` before any event is delivered.
/// - `queue_notify` and `source_ready` can be called at any time and must be harmless while the device is
///   inactive or paused. The device catches up in `activate` and `resume`, which check all its queues and
///   sources.
/// - `pause` and `reset` return only when nothing is in flight: no worker thread, kernel backend or
///   `io_uring` operation accesses guest memory afterwards. After `pause`, each request is either complete
///   and in the used ring, or still in the available ring.
/// - Every method is called with the device's lock held and must not wait for the guest.
///
/// # Threat
///
/// The guest can modify its memory while the device reads it, so a value must be copied once and validated on
/// the copy. A malformed descriptor chain is completed with an error status if the request format has one,
/// and otherwise returned with length 0. A corrupt ring stops its queue. Both are logged only through
/// [`log_once`](crate::log::log_once).
pub trait VirtioDevice: Send {
    fn device_type(&self) -> DeviceType;

    /// Returns the name used in messages and in the API, such as `disk root` or `network net0`.
    fn name(&self) -> String;

    /// Returns the feature bits offered in addition to `VIRTIO_F_VERSION_1`.
    fn features(&self) -> u64;

    /// Returns the maximum size of each queue: a power of two, at most 32768.
    fn queue_sizes(&self) -> Vec<u16>;

    /// Returns whether the kernel (vhost), not the device thread, handles a queue's notifications while the
    /// device is active.
    fn is_offloaded(&self, _queue: usize) -> bool {
        false
    }

    /// Reads the configuration space (2.5). `data` is zeroed on entry and may extend past the device's
    /// fields; those bytes must stay zero.
    fn read_config(&self, offset: u64, data: &mut [u8]);

    /// Writes the configuration space. Writes to read-only fields are ignored.
    fn write_config(&mut self, _offset: u64, _data: &[u8]) {}

    /// Returns the file descriptors to poll in addition to the queues. The set must never change.
    fn sources(&self) -> Vec<EventSource> {
        Vec::new()
    }

    /// Starts the device after the driver has set `DRIVER_OK`.
    fn activate(&mut self, activation: Activation) -> Result<(), ActivateError>;

    /// Returns the device to its initial, inactive state.
    fn reset(&mut self);

    /// Handles an available buffer notification (kick) for `queue`.
    fn queue_notify(&mut self, queue: usize);

    /// Handles an event on one of the device's [`sources`](Self::sources).
    fn source_ready(&mut self, _token: u32) {}

    /// Stops processing and waits for in-flight requests.
    fn pause(&mut self);

    /// Resumes processing after a pause.
    fn resume(&mut self);

    /// Returns the current queues in the order of [`queue_sizes`](Self::queue_sizes), or `None` while
    /// inactive.
    fn queues(&self) -> Option<Vec<&Queue>>;

    /// Enables or disables dirty page tracking for writes that the kernel makes on behalf of
    /// [offloaded](Self::is_offloaded) queues. While enabled, those pages must be in the dirty bitmap when
    /// [`pause`](Self::pause) returns. Disabled initially because of its overhead.
    fn set_dirty_tracking(&mut self, _enabled: bool) {}

    /// Serializes device-specific state; the transport saves the queues and features. The device must be
    /// paused or inactive. The default state is empty.
    fn save(&self) -> Result<Vec<u8>, DeviceStateError> {
        Ok(Vec::new())
    }

    /// Restores the output of [`save`](Self::save), possibly from another process or VMM version. `state` is
    /// untrusted.
    fn restore(&mut self, state: &[u8]) -> Result<(), DeviceStateError> {
        if state.is_empty() {
            return Ok(());
        }
        Err(DeviceStateError::invalid_format(self))
    }
}
