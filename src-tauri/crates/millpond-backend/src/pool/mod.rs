//! The pool view: snapshots and events from all hosts, merged into one versioned state and pushed to the UI.
//!
//! Changes are batched. They are pushed at most ten times a second if the user may be waiting for them, and
//! once a second if only metrics changed, so samples from 200 hosts cost the UI one message a second. Each
//! push carries a bounded number of metric updates, so that thousands of instances cannot freeze the UI.

pub mod activity_feed;
mod inventory;
mod locations;
mod names;
mod usage;
mod view;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;

pub use inventory::HistoryDepth;
pub use locations::InstanceLocation;
pub use usage::{LOAD_BUCKET_S, LOAD_BUCKETS_MAX};
pub use view::{CachedHost, DuplicateHostError, LivePoolView, METRIC_UPDATES_PER_PUSH, PushUrgency};

use crate::contract::{ActivityEntry, PoolDelta, PoolSnapshot, UiEvent};

/// Minimum interval between pushes.
pub const PUSH_INTERVAL: Duration = Duration::from_millis(100);

/// Minimum interval between pushes that contain only metrics.
pub const METRICS_PUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Number of events queued for a slow subscriber before it has to resync.
pub const EVENT_QUEUE_CAPACITY: usize = 64;

/// The shared pool view and the channel that broadcasts events to the UI.
#[derive(Debug)]
pub struct Pool {
    view: Mutex<LivePoolView>,
    changed: Notify,
    events: broadcast::Sender<Arc<UiEvent>>,
}

impl Default for Pool {
    fn default() -> Self {
        Self::new()
    }
}

impl Pool {
    /// Creates an empty pool with no subscribers.
    pub fn new() -> Self {
        Self {
            view: Mutex::default(),
            changed: Notify::new(),
            events: broadcast::Sender::new(EVENT_QUEUE_CAPACITY),
        }
    }

    /// Returns a snapshot of the pool view. Pushes pending changes first, so that the snapshot matches its
    /// version.
    pub fn snapshot(&self) -> PoolSnapshot {
        let mut view = self.lock();
        self.send_delta(view.take_full_delta());
        view.snapshot()
    }

    /// Runs `read` on the view without copying it. `read` holds the lock, so it must be quick.
    pub fn read<R>(&self, read: impl FnOnce(&LivePoolView) -> R) -> R {
        read(&self.lock())
    }

    /// Modifies the view and schedules a push. `change` holds the lock, so it must be quick.
    pub fn modify<R>(&self, change: impl FnOnce(&mut LivePoolView) -> R) -> R {
        let mut view = self.lock();
        let result = change(&mut view);
        if view.urgency() != PushUrgency::None {
            self.changed.notify_one();
        }
        result
    }

    /// Sends a new activity log entry to all subscribers.
    pub fn publish_activity(&self, entry: ActivityEntry) {
        self.send(UiEvent::Activity { entry });
    }

    /// Sends all subscribers an event that is not part of the view.
    pub fn publish(&self, event: UiEvent) {
        self.send(event);
    }

    /// Subscribes to future events. The first event is always [`UiEvent::Resync`].
    pub fn subscribe(&self) -> EventSubscription {
        EventSubscription {
            events: self.events.subscribe(),
            needs_resync: true,
        }
    }

    /// Pushes batches of changes to subscribers. Runs until the future is dropped.
    pub async fn push_changes(&self) {
        let mut last_push: Option<Instant> = None;
        loop {
            let changed = self.changed.notified();
            let interval = match self.read(LivePoolView::urgency) {
                PushUrgency::None => {
                    changed.await;
                    continue;
                }
                PushUrgency::Low => METRICS_PUSH_INTERVAL,
                PushUrgency::High => PUSH_INTERVAL,
            };
            if let Some(last) = last_push
                && Instant::now() < last + interval
            {
                // A change that arrives during the wait may be more urgent, so re-evaluate the interval.
                tokio::select! {
                    () = tokio::time::sleep_until(last + interval) => {}
                    () = changed => {}
                }
                continue;
            }
            let mut view = self.lock();
            self.send_delta(view.take_delta());
            if view.take_catalogue_changed() {
                self.send(UiEvent::Resync);
            }
            drop(view);
            last_push = Some(Instant::now());
        }
    }

    /// The caller must hold the view's lock, so that versions are sent in order.
    fn send_delta(&self, delta: Option<PoolDelta>) {
        if let Some(delta) = delta {
            self.send(UiEvent::Pool { delta });
        }
    }

    fn send(&self, event: UiEvent) {
        // Sending fails only if there are no subscribers, which is not an error.
        let _ = self.events.send(Arc::new(event));
    }

    fn lock(&self) -> MutexGuard<'_, LivePoolView> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One UI client's subscription to events.
#[derive(Debug)]
pub struct EventSubscription {
    events: broadcast::Receiver<Arc<UiEvent>>,
    needs_resync: bool,
}

impl EventSubscription {
    /// Returns the next event, or `None` when the app exits. A subscriber that has fallen behind gets a
    /// single [`UiEvent::Resync`] instead of the events it missed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Arc<UiEvent>> {
        if std::mem::take(&mut self.needs_resync) {
            return Some(Arc::new(UiEvent::Resync));
        }
        match self.events.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Closed) => None,
            Err(broadcast::error::RecvError::Lagged(missed)) => {
                tracing::debug!(missed, "UI subscriber fell behind; requesting a resync");
                self.events = self.events.resubscribe();
                Some(Arc::new(UiEvent::Resync))
            }
        }
    }
}
