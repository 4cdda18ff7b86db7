//! Dispatches virtqueue notifications (kicks) and other file descriptor events to a virtio device.

use std::sync::{Arc, Mutex};

use event_manager::{EventOps, Events, MutEventSubscriber};
use vmm_sys_util::epoll::EventSet;
use vmm_sys_util::eventfd::EventFd;

use super::VirtioDevice;
use crate::devices::event_loop::lock;
use crate::log::log_line;

/// A virtio device shared between its transport and the device thread.
pub type SharedDevice = Arc<Mutex<dyn VirtioDevice>>;

/// First epoll token for event sources. Lower tokens are queue indices.
const SOURCE_TOKEN_BASE: u32 = 1 << 16;
/// Token of the rearm eventfd, which signals that the set of offloaded queues may have changed. Well above
/// all source tokens.
const REARM_TOKEN: u32 = 1 << 31;

/// Connects one virtio device to the event loop.
pub struct DeviceSubscriber {
    device: SharedDevice,
    queues: Vec<PolledQueue>,
    rearm_event: Arc<EventFd>,
}

struct PolledQueue {
    /// The queue's ioeventfd.
    kick: Arc<EventFd>,
    /// Whether a kick wakes the device thread. Cleared while the kernel serves the queue, to avoid a useless
    /// wake-up per kick.
    armed: bool,
}

impl DeviceSubscriber {
    /// Creates a subscriber for `device`, with one eventfd per queue in `kicks`. The transport signals
    /// `rearm_event` after it activates, resets or resumes the device.
    pub fn new(device: SharedDevice, kicks: Vec<Arc<EventFd>>, rearm_event: Arc<EventFd>) -> Self {
        let queue = |kick| PolledQueue { kick, armed: true };
        Self {
            device,
            queues: kicks.into_iter().map(queue).collect(),
            rearm_event,
        }
    }

    fn handle_kick(&mut self, token: u32, ops: &EventOps) {
        let index = token as usize;
        let Some(queue) = self.queues.get_mut(index) else {
            return;
        };
        let mut device = lock(&*self.device);
        if device.is_offloaded(index) {
            // If disarming fails, the only cost is spurious wake-ups.
            queue.armed = ops.modify(kick_interest(&queue.kick, token, false)).is_err();
            return;
        }
        // Clear the counter before processing the queue, so that a concurrent kick raises a new event.
        let _cleared = queue.kick.read();
        device.queue_notify(index);
        rearm_queues(&mut self.queues, &*device, ops, false);
    }

    fn handle_source(&mut self, token: u32, ops: &EventOps) {
        let mut device = lock(&*self.device);
        device.source_ready(token);
        rearm_queues(&mut self.queues, &*device, ops, false);
    }

    fn handle_rearm(&mut self, ops: &EventOps) {
        let _cleared = self.rearm_event.read();
        rearm_queues(&mut self.queues, &*lock(&*self.device), ops, true);
    }
}

/// Rearms the queues that are no longer offloaded; a device can take a queue back from the kernel at any
/// time. With `all`, also rearms offloaded queues, which their next kick disarms again. A kick that arrived
/// while a queue was disarmed raises an event immediately.
fn rearm_queues(queues: &mut [PolledQueue], device: &dyn VirtioDevice, ops: &EventOps, all: bool) {
    for (index, queue) in queues.iter_mut().enumerate().filter(|(_, queue)| !queue.armed) {
        if all || !device.is_offloaded(index) {
            queue.armed = true;
            // Queue indices are below `SOURCE_TOKEN_BASE`.
            let token = u32::try_from(index).unwrap_or(u32::MAX);
            if let Err(err) = ops.modify(kick_interest(&queue.kick, token, true)) {
                let name = device.name();
                crate::log::log_once(
                    &name,
                    &format_args!("{name}: cannot poll for queue notifications: {err}"),
                );
            }
        }
    }
}

fn kick_interest(kick: &EventFd, token: u32, armed: bool) -> Events {
    let set = if armed {
        EventSet::IN | EventSet::EDGE_TRIGGERED
    } else {
        EventSet::empty()
    };
    Events::with_data(kick, token, set)
}

impl MutEventSubscriber for DeviceSubscriber {
    fn process(&mut self, events: Events, ops: &mut EventOps) {
        match events.data() {
            REARM_TOKEN => self.handle_rearm(ops),
            token if token >= SOURCE_TOKEN_BASE => self.handle_source(token - SOURCE_TOKEN_BASE, ops),
            token => self.handle_kick(token, ops),
        }
    }

    fn init(&mut self, ops: &mut EventOps) {
        let device = lock(&*self.device);
        for (token, queue) in (0..).zip(&self.queues) {
            register(ops, kick_interest(&queue.kick, token, true), &device.name());
        }
        let rearm_event = Events::with_data(&*self.rearm_event, REARM_TOKEN, EventSet::IN);
        register(ops, rearm_event, &device.name());
        for source in device.sources() {
            let mut set = EventSet::IN | EventSet::HANG_UP;
            if source.edge_triggered {
                set |= EventSet::EDGE_TRIGGERED;
            }
            let events = Events::with_data_raw(source.fd, SOURCE_TOKEN_BASE + source.token, set);
            register(ops, events, &device.name());
        }
    }
}

fn register(ops: &mut EventOps, events: Events, device: &str) {
    if let Err(err) = ops.add(events) {
        log_line(&format_args!(
            "{device}: cannot register with the event loop: {err}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use event_manager::{EventManager, SubscriberOps as _};
    use vmm_sys_util::eventfd::EFD_NONBLOCK;

    use super::*;
    use crate::devices::virtio::{ActivateError, Activation, DeviceType};

    /// A device with two queues that counts its kicks.
    #[derive(Default)]
    struct KickCounter {
        count: usize,
        /// Whether queue 0 is offloaded.
        offloaded: bool,
    }

    impl VirtioDevice for KickCounter {
        fn device_type(&self) -> DeviceType {
            DeviceType::Entropy
        }
        fn name(&self) -> String {
            "kicked".to_owned()
        }
        fn features(&self) -> u64 {
            0
        }
        fn queue_sizes(&self) -> Vec<u16> {
            vec![1; 2]
        }
        fn is_offloaded(&self, queue: usize) -> bool {
            self.offloaded && queue == 0
        }
        fn read_config(&self, _offset: u64, _data: &mut [u8]) {}
        fn activate(&mut self, _activation: Activation) -> Result<(), ActivateError> {
            Ok(())
        }
        fn reset(&mut self) {}
        fn queue_notify(&mut self, queue: usize) {
            // A kick on queue 1 makes the device take queue 0 back.
            self.offloaded &= queue == 0;
            self.count += 1;
        }
        fn pause(&mut self) {}
        fn resume(&mut self) {}
        fn queues(&self) -> Option<Vec<&virtio_queue::Queue>> {
            None
        }
    }

    #[test]
    fn offloaded_queue_does_not_wake_device_thread() {
        let event = || Arc::new(EventFd::new(EFD_NONBLOCK).unwrap());
        let (kick, rearm_event) = (event(), event());
        let device = Arc::new(Mutex::new(KickCounter::default()));
        let mut manager = EventManager::new().unwrap();
        let shared: SharedDevice = device.clone();
        manager.add_subscriber(DeviceSubscriber::new(
            shared,
            vec![kick.clone()],
            rearm_event.clone(),
        ));
        let mut count_wakeups = |kicks: u32| {
            (0..kicks)
                .map(|_| {
                    kick.write(1).unwrap();
                    manager.run_with_timeout(0).unwrap()
                })
                .sum::<usize>()
        };
        assert_eq!((count_wakeups(3), lock(&device).count), (3, 3));

        lock(&device).offloaded = true;
        assert_eq!(
            (count_wakeups(5), lock(&device).count),
            (1, 3),
            "only the first kick should wake the thread"
        );

        lock(&device).offloaded = false;
        rearm_event.write(1).unwrap();
        assert_eq!(manager.run_with_timeout(0).unwrap(), 1);
        // The kicks that arrived while the queue was disarmed.
        assert_eq!(manager.run_with_timeout(0).unwrap(), 1);
        assert_eq!(lock(&device).count, 4);
    }

    #[test]
    fn queue_is_rearmed_when_device_takes_it_back() {
        let kicks = [(); 2].map(|()| Arc::new(EventFd::new(EFD_NONBLOCK).unwrap()));
        let rearm_event = Arc::new(EventFd::new(EFD_NONBLOCK).unwrap());
        let device = Arc::new(Mutex::new(KickCounter {
            offloaded: true,
            ..KickCounter::default()
        }));
        let mut manager = EventManager::new().unwrap();
        let shared: SharedDevice = device.clone();
        manager.add_subscriber(DeviceSubscriber::new(shared, kicks.to_vec(), rearm_event));
        let mut kick = |queue: usize| {
            kicks[queue].write(1).unwrap();
            manager.run_with_timeout(0).unwrap()
        };
        assert_eq!(
            (kick(0), kick(0)),
            (1, 0),
            "only the first kick should wake the thread"
        );
        assert_eq!(lock(&device).count, 0);
        assert_eq!(kick(1), 1);
        // Queue 0 is armed again; its pending kicks are coalesced with this one.
        assert_eq!((kick(0), lock(&device).count), (1, 2));
    }
}
