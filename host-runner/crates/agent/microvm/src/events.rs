//! Broadcasts VM events to control API subscribers.
//!
//! Threat: a subscriber may be slow or gone. Publishing never blocks: a subscriber whose queue overflows is
//! dropped, and must query the VM's state when it reconnects.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use microvm_api::VmEvent;

/// Maximum number of concurrent subscribers.
pub const SUBSCRIBERS_MAX: usize = 4;
/// Maximum number of undelivered events per subscriber.
const QUEUE_CAPACITY: usize = 64;

/// Publishes VM events to all subscribers.
#[derive(Debug, Default)]
pub struct EventBroadcaster {
    subscribers: Mutex<Vec<(Weak<()>, SyncSender<VmEvent>)>>,
}

/// Receiving end of one subscriber's event queue.
#[derive(Debug)]
pub struct EventSubscription {
    /// Lets the broadcaster detect that the subscription was dropped.
    _alive: Arc<()>,
    events: Receiver<VmEvent>,
}

impl EventBroadcaster {
    fn lock(&self) -> MutexGuard<'_, Vec<(Weak<()>, SyncSender<VmEvent>)>> {
        // The list is consistent at every point that could panic, so poisoning can be ignored.
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a subscriber. Returns `None` if there are already [`SUBSCRIBERS_MAX`].
    pub fn subscribe(&self) -> Option<EventSubscription> {
        let mut subscribers = self.lock();
        subscribers.retain(|(alive, _)| alive.strong_count() > 0);
        if subscribers.len() >= SUBSCRIBERS_MAX {
            return None;
        }
        let (sender, events) = sync_channel(QUEUE_CAPACITY);
        let alive = Arc::new(());
        subscribers.push((Arc::downgrade(&alive), sender));
        Some(EventSubscription {
            _alive: alive,
            events,
        })
    }

    /// Sends `event` to every subscriber without blocking, and drops those whose queue is full.
    pub fn publish(&self, event: &VmEvent) {
        self.lock()
            .retain(|(_, sender)| sender.try_send(event.clone()).is_ok());
    }
}

impl EventSubscription {
    /// Waits up to `timeout` for the next event.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<VmEvent, RecvTimeoutError> {
        self.events.recv_timeout(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_WAIT: Duration = Duration::ZERO;

    #[test]
    fn all_subscribers_receive_events_in_order() {
        let broadcaster = EventBroadcaster::default();
        let both = [broadcaster.subscribe().unwrap(), broadcaster.subscribe().unwrap()];
        broadcaster.publish(&VmEvent::Paused);
        broadcaster.publish(&VmEvent::Resumed);
        for subscription in &both {
            assert_eq!(subscription.recv_timeout(NO_WAIT), Ok(VmEvent::Paused));
            assert_eq!(subscription.recv_timeout(NO_WAIT), Ok(VmEvent::Resumed));
            assert_eq!(subscription.recv_timeout(NO_WAIT), Err(RecvTimeoutError::Timeout));
        }
    }

    #[test]
    fn slow_subscriber_is_dropped_without_blocking() {
        let broadcaster = EventBroadcaster::default();
        let slow = broadcaster.subscribe().unwrap();
        for _ in 0..=QUEUE_CAPACITY {
            broadcaster.publish(&VmEvent::Paused);
        }
        let received = std::iter::from_fn(|| slow.recv_timeout(NO_WAIT).ok()).count();
        assert_eq!(received, QUEUE_CAPACITY);
        assert_eq!(slow.recv_timeout(NO_WAIT), Err(RecvTimeoutError::Disconnected));
    }

    #[test]
    fn subscriber_limit_frees_slot_on_drop() {
        let broadcaster = EventBroadcaster::default();
        let mut subscriptions: Vec<_> = (0..SUBSCRIBERS_MAX)
            .map(|_| broadcaster.subscribe().unwrap())
            .collect();
        assert!(broadcaster.subscribe().is_none());
        subscriptions.pop();
        assert!(broadcaster.subscribe().is_some());
    }
}
