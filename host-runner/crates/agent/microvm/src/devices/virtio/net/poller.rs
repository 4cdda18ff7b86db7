//! Multiplexes a device's backend descriptors, reconnect timer and reschedule requests onto one epoll
//! descriptor.

use std::io;
use std::os::fd::{AsRawFd as _, RawFd};

use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use crate::config::QUEUE_PAIRS_MAX;

const RESCHEDULE_TOKEN: u64 = 0;
const TIMER_TOKEN: u64 = 1;
/// Token of the first pair's backend descriptor. The other pairs follow.
const BACKEND_TOKEN_BASE: u64 = 2;
/// One for each registered descriptor.
const EVENTS_MAX: usize = 2 + QUEUE_PAIRS_MAX;
/// The backend has frames or has hung up.
const READ_EVENTS: EventSet = EventSet::IN.union(EventSet::READ_HANG_UP);

/// An event reported by [`NetPoller`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetEvent {
    /// A batch yielded with work remaining.
    Rescheduled,
    /// The stream backend's reconnect timer expired.
    ReconnectTimer,
    /// The backend descriptor of a queue pair is ready.
    Backend {
        pair: usize,
        readable: bool,
        writable: bool,
        hung_up: bool,
    },
}

/// An edge-triggered epoll set for one virtio-net device.
pub struct NetPoller {
    epoll: Epoll,
    reschedule_event: EventFd,
}

impl NetPoller {
    pub fn new() -> io::Result<Self> {
        let (epoll, reschedule_event) = (Epoll::new()?, EventFd::new(EFD_NONBLOCK)?);
        let poller = Self {
            epoll,
            reschedule_event,
        };
        // Every write is a new edge, so the counter never has to be read.
        let fd = poller.reschedule_event.as_raw_fd();
        poller.epoll_ctl(ControlOperation::Add, fd, EventSet::IN, RESCHEDULE_TOKEN)?;
        Ok(poller)
    }

    /// Returns a descriptor that is readable while there are events to [take](Self::take_events).
    pub fn raw_fd(&self) -> RawFd {
        self.epoll.as_raw_fd()
    }

    /// Wakes the device again after other devices have been served.
    pub fn reschedule(&self) {
        // The counter is never read, but overflowing it would take 2^64 writes.
        let _written = self.reschedule_event.write(1);
    }

    /// Polls the backend descriptor of `pair` for incoming frames and hangups.
    pub fn register_backend(&self, pair: usize, fd: RawFd) -> io::Result<()> {
        self.epoll_ctl(
            ControlOperation::Add,
            fd,
            READ_EVENTS,
            BACKEND_TOKEN_BASE + pair as u64,
        )
    }

    pub fn register_timer(&self, timer: RawFd) -> io::Result<()> {
        self.epoll_ctl(ControlOperation::Add, timer, EventSet::IN, TIMER_TOKEN)
    }

    /// Sets whether a registered descriptor is also polled for writability.
    pub fn set_interest(&self, pair: usize, fd: RawFd, writable: bool) -> io::Result<()> {
        let events = if writable {
            READ_EVENTS | EventSet::OUT
        } else {
            READ_EVENTS
        };
        self.epoll_ctl(
            ControlOperation::Modify,
            fd,
            events,
            BACKEND_TOKEN_BASE + pair as u64,
        )
    }

    /// Stops polling a registered descriptor until the next call to [`set_interest`](Self::set_interest).
    pub fn mute(&self, pair: usize, fd: RawFd) -> io::Result<()> {
        self.epoll_ctl(
            ControlOperation::Modify,
            fd,
            EventSet::empty(),
            BACKEND_TOKEN_BASE + pair as u64,
        )
    }

    /// Returns the pending events without blocking.
    pub fn take_events(&self) -> impl Iterator<Item = NetEvent> + use<> {
        let mut events = [EpollEvent::default(); EVENTS_MAX];
        let count = self.epoll.wait(0, &mut events).unwrap_or(0);
        events.into_iter().take(count).map(|event| match event.data() {
            RESCHEDULE_TOKEN => NetEvent::Rescheduled,
            TIMER_TOKEN => NetEvent::ReconnectTimer,
            token => {
                let set = event.event_set();
                NetEvent::Backend {
                    // Below `QUEUE_PAIRS_MAX`.
                    pair: usize::try_from(token - BACKEND_TOKEN_BASE).unwrap_or(usize::MAX),
                    readable: set.contains(EventSet::IN),
                    writable: set.contains(EventSet::OUT),
                    hung_up: set.intersects(EventSet::HANG_UP | EventSet::READ_HANG_UP),
                }
            }
        })
    }

    fn epoll_ctl(
        &self,
        operation: ControlOperation,
        fd: RawFd,
        events: EventSet,
        token: u64,
    ) -> io::Result<()> {
        let event = EpollEvent::new(events | EventSet::EDGE_TRIGGERED, token);
        self.epoll.ctl(operation, fd, event)
    }
}
