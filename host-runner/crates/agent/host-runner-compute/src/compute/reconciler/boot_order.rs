//! Autostart order after a host reboot or the restore of a pool, so that a database starts before its clients.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::Autostart;
use tokio::time::Instant;
use uuid::Uuid;

use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

/// Maximum time for which an instance that cannot start, for lack of memory or its image, delays the others.
const START_WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Polling interval while a higher-priority instance has not started yet.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Orders the instances that restart after a host reboot by their autostart priority.
#[derive(Debug)]
pub struct BootOrder {
    entries: Mutex<HashMap<Uuid, BootEntry>>,
}

#[derive(Debug, Clone, Copy)]
struct BootEntry {
    autostart: Autostart,
    joined_at: Instant,
    started_at: Option<Instant>,
}

impl BootEntry {
    fn new(autostart: Autostart) -> Self {
        Self {
            autostart,
            joined_at: Instant::now(),
            started_at: None,
        }
    }
}

impl BootOrder {
    /// Collects the instances that ran in an earlier boot and should still be running.
    pub fn after_boot(records: &InstanceRecords, boot_id: &str) -> Self {
        let ran_before = |record: &&InstanceRecord| {
            let launch = record.launch.as_ref();
            record.intent.wanted_running && launch.is_some_and(|launch| launch.boot_id != boot_id)
        };
        let entry = |record: &InstanceRecord| (record.id, BootEntry::new(record.spec.autostart));
        Self {
            entries: Mutex::new(records.values().filter(ran_before).map(entry).collect()),
        }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Uuid, BootEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an instance that is about to be restored. Those with a higher priority must have joined before.
    pub fn join(&self, id: Uuid, autostart: Autostart) {
        self.entries().insert(id, BootEntry::new(autostart));
    }

    /// Returns how long the instance must wait before checking again, or `None` if it can start. Instances
    /// that are not part of the boot order never wait.
    pub fn remaining_wait(&self, id: Uuid) -> Option<Duration> {
        let entries = self.entries();
        let priority = entries.get(&id)?.autostart.priority;
        let higher_priority = entries
            .values()
            .filter(|other| other.autostart.priority > priority);
        let remaining = higher_priority.map(|other| match other.started_at {
            Some(started_at) => (started_at + Duration::from_secs(other.autostart.delay_s.into()))
                .saturating_duration_since(Instant::now()),
            None if other.joined_at.elapsed() < START_WAIT_TIMEOUT => POLL_INTERVAL,
            None => Duration::ZERO,
        });
        remaining.max().filter(|remaining| !remaining.is_zero())
    }

    /// Records that the instance has started, which starts its autostart delay.
    pub fn mark_started(&self, id: Uuid) {
        if let Some(entry) = self.entries().get_mut(&id) {
            entry.started_at.get_or_insert_with(Instant::now);
        }
    }

    /// Removes an instance that will not start, so that no other waits for it.
    pub fn withdraw(&self, id: Uuid) {
        self.entries()
            .retain(|other, entry| *other != id || entry.started_at.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{launch, record};

    fn autostart_record(priority: u32, delay_s: u32) -> InstanceRecord {
        let mut record = record(16, 0);
        record.spec.autostart = Autostart { priority, delay_s };
        record.launch = Some(launch(1, false));
        record.intent.power_on();
        record
    }

    fn boot_order(records: &[&InstanceRecord], boot_id: &str) -> BootOrder {
        let records = records
            .iter()
            .map(|record| (record.id, (*record).clone()))
            .collect();
        BootOrder::after_boot(&records, boot_id)
    }

    #[tokio::test(start_paused = true)]
    async fn higher_priority_starts_first_and_delays_others() {
        let (database, shop, cache) = (
            autostart_record(20, 30),
            autostart_record(10, 0),
            autostart_record(10, 0),
        );
        let order = boot_order(&[&shop, &database, &cache], "boot-2");
        assert_eq!(order.remaining_wait(database.id), None);
        assert!(order.remaining_wait(shop.id).is_some() && order.remaining_wait(cache.id).is_some());
        order.mark_started(database.id);
        assert_eq!(order.remaining_wait(shop.id), Some(Duration::from_secs(30)));
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(
            (order.remaining_wait(shop.id), order.remaining_wait(cache.id)),
            (None, None)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_or_stuck_instance_does_not_block_others() {
        let (database, shop) = (autostart_record(20, 600), autostart_record(0, 0));
        let new_order = || boot_order(&[&shop, &database], "boot-2");
        let stopped = new_order();
        stopped.withdraw(database.id);
        assert_eq!(stopped.remaining_wait(shop.id), None);
        let stuck = new_order();
        tokio::time::advance(START_WAIT_TIMEOUT).await;
        assert_eq!(stuck.remaining_wait(shop.id), None);
    }

    #[tokio::test(start_paused = true)]
    async fn order_applies_only_after_reboot() {
        let (database, shop) = (autostart_record(20, 30), autostart_record(0, 0));
        let same_boot = boot_order(&[&shop, &database], "boot-1");
        assert_eq!(
            (
                same_boot.remaining_wait(shop.id),
                same_boot.remaining_wait(Uuid::now_v7())
            ),
            (None, None)
        );
    }
}
