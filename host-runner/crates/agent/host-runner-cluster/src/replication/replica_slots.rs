//! The in-memory state of the replicas that are in use: their locks, and the transfers in progress.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

/// One replica's lock and transfer state.
#[derive(Debug, Default)]
pub struct ReplicaSlot {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Each task that waits for the lock holds a clone, so one that is cancelled stops counting too.
    waiters: Arc<()>,
    /// Target directory of each file that was missing from the last offer.
    destinations: Mutex<BTreeMap<String, PathBuf>>,
}

impl ReplicaSlot {
    pub async fn lock(&self) -> OwnedMutexGuard<()> {
        let _waiting = Arc::clone(&self.waiters);
        Arc::clone(&self.lock).lock_owned().await
    }

    /// Locks the replica for background work, which should stop as soon as it [has waiters](Self::has_waiters).
    pub fn blocking_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.lock.blocking_lock()
    }

    pub fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    pub fn destinations(&self) -> MutexGuard<'_, BTreeMap<String, PathBuf>> {
        self.destinations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_idle(&mut self) -> bool {
        Arc::get_mut(&mut self.lock).is_some() && self.destinations().is_empty()
    }
}

/// The slots, by instance ID.
#[derive(Debug, Default)]
pub struct ReplicaSlots(Mutex<BTreeMap<Uuid, Arc<ReplicaSlot>>>);

impl ReplicaSlots {
    /// Returns a replica's slot. Drops the idle ones, because every instance that ever passed through has had one.
    pub fn get(&self, id: Uuid) -> Arc<ReplicaSlot> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|_, slot| !Arc::get_mut(slot).is_some_and(ReplicaSlot::is_idle));
        Arc::clone(slots.entry(id).or_default())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn cancelled_waiter_no_longer_interrupts_background_work() {
        let slot = ReplicaSlot::default();
        let _compaction = slot.blocking_lock();
        let mut request = Box::pin(slot.lock());
        assert!(request.as_mut().now_or_never().is_none());
        assert!(slot.has_waiters());
        drop(request);
        assert!(!slot.has_waiters());
    }

    #[tokio::test]
    async fn only_slots_in_use_are_kept() {
        let slots = ReplicaSlots::default();
        let [locked, receiving, referenced, idle] = [1, 2, 3, 4].map(Uuid::from_u128);
        let _lock = slots.get(locked).lock().await;
        *slots.get(receiving).destinations() = [("layer-1.raw".to_owned(), PathBuf::new())].into();
        let _slot = slots.get(referenced);
        drop(slots.get(idle).lock().await);

        assert!(slots.get(locked).lock().now_or_never().is_none());
        let kept: Vec<Uuid> = slots.0.lock().unwrap().keys().copied().collect();
        assert_eq!(kept, [locked, receiving, referenced]);
    }
}
