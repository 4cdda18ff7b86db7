//! Event loop of the device thread: polls the file descriptors of all devices.

use std::os::fd::RawFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

use event_manager::{EventManager, MutEventSubscriber};

/// A file descriptor, other than a queue's, that the event loop polls for a device. It fires when readable or
/// closed.
#[derive(Debug, Clone, Copy)]
pub struct EventSource {
    /// Owned by the device, which keeps it open for its whole lifetime.
    pub fd: RawFd,
    /// Passed to the device's `source_ready`. Chosen by the device; must be below 1000.
    pub token: u32,
    /// Fire only when new data arrives. For sources that the device reads only while the guest has free
    /// buffers.
    pub edge_triggered: bool,
}

/// Locks a device, ignoring poisoning. A panic under the lock would already have aborted the process (see
/// [`panics`](crate::panics)), so the device is still consistent.
pub fn lock<T: ?Sized>(device: &Mutex<T>) -> MutexGuard<'_, T> {
    device.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An event handler that runs on the device thread.
pub type Subscriber = Box<dyn MutEventSubscriber + Send>;

/// Runs the event loop for the lifetime of the process.
///
/// Returns only if polling fails, which the state driver treats as fatal to the VM.
pub fn run(devices: Vec<Subscriber>) -> event_manager::Error {
    use event_manager::SubscriberOps as _;
    let mut manager = match EventManager::<Subscriber>::new() {
        Ok(manager) => manager,
        Err(err) => return err,
    };
    for device in devices {
        manager.add_subscriber(device);
    }
    loop {
        match manager.run() {
            Ok(_) => {}
            Err(event_manager::Error::Epoll(errno)) if errno.errno() == libc::EINTR => {}
            Err(err) => return err,
        }
    }
}
