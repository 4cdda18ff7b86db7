//! The latest I/O counters of the running guests.
//!
//! Only an instance's worker may talk to its hypervisor, so the worker reads the counters and the metrics
//! recorder picks them up here.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use uuid::Uuid;

use crate::hypervisor::{Guest, GuestIoCounters};

/// Minimum time between readings. An idle worker runs every five seconds, so it takes one every ten.
const READING_INTERVAL_MIN: Duration = Duration::from_secs(8);

/// A guest's I/O counters at one point in time.
#[derive(Debug, Clone, Copy)]
pub struct IoReading {
    pub at: Instant,
    pub counters: GuestIoCounters,
}

/// The latest [`IoReading`] of each running guest, by instance id.
#[derive(Debug, Default)]
pub struct IoReadings(Mutex<HashMap<Uuid, IoReading>>);

impl IoReadings {
    pub fn get(&self, id: Uuid) -> Option<IoReading> {
        self.readings().get(&id).copied()
    }

    /// Reads the guest's counters if a reading is due.
    pub(super) async fn refresh(&self, id: Uuid, guest: &mut dyn Guest) {
        if self
            .get(id)
            .is_some_and(|last| last.at.elapsed() < READING_INTERVAL_MIN)
        {
            return;
        }
        let counters = guest.io_counters().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read the guest's I/O counters");
            GuestIoCounters::default()
        });
        let at = Instant::now();
        self.readings().insert(id, IoReading { at, counters });
    }

    pub(super) fn remove(&self, id: Uuid) {
        self.readings().remove(&id);
    }

    fn readings(&self) -> MutexGuard<'_, HashMap<Uuid, IoReading>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
