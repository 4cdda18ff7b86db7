//! Measures the space that the instances' disks occupy in the state directory, which takes several system calls for each.
//!
//! Written space is missing from the file system's free space already, so it counts in an instance's favour. A disk that
//! is left out therefore makes the host look fuller than it is, never emptier.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::Mib;
use uuid::Uuid;

use crate::state::db::InstanceRecord;

/// How long a reading of a stopped instance serves for reports. Its disks change only when the agent works on them.
const STOPPED_READING_AGE_MAX: Duration = Duration::from_secs(20);

/// Which disks a caller needs measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measurement {
    /// All of them, now.
    Complete,
    /// As many as it takes to prove that this much can be allocated. The result is complete if it cannot.
    UntilFree(Mib),
    /// All of them, but stopped instances may have been measured a while ago. Never for an admission.
    Recent,
}

/// An instance with disks in the state directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DiskOwner {
    pub id: Uuid,
    pub allocated: Mib,
    is_running: bool,
    /// Changes with the edits and snapshots that replace the instance's layers.
    version: (u32, usize),
}

impl DiskOwner {
    pub(super) fn of(record: &InstanceRecord) -> Option<Self> {
        let allocated = record.disk_allocated_on(None);
        (allocated > Mib::ZERO).then(|| Self {
            id: record.id,
            allocated,
            is_running: record.may_be_running(),
            version: (record.generation, record.snapshots.len()),
        })
    }
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    owner: DiskOwner,
    occupied: Mib,
    taken_at: Instant,
}

/// The last readings of the disks, from which the host's usage is reported every few seconds.
#[derive(Debug, Default)]
pub struct OccupancyReadings(Mutex<BTreeMap<Uuid, Reading>>);

impl OccupancyReadings {
    /// Returns the space that the `owners` occupy, and measures those whose reading is out of date.
    pub(super) fn sum_recent(
        &self,
        owners: &[DiskOwner],
        measure: impl Fn(Uuid) -> Mib,
        now: Instant,
    ) -> Mib {
        let mut readings = self.0.lock().unwrap_or_else(PoisonError::into_inner);

        let read = |owner: &DiskOwner| {
            let is_current = |reading: &&Reading| {
                let age = now.saturating_duration_since(reading.taken_at);
                reading.owner == *owner && !owner.is_running && age < STOPPED_READING_AGE_MAX
            };
            let reading = readings.get(&owner.id).filter(is_current).copied();
            let reading = reading.unwrap_or_else(|| Reading {
                owner: *owner,
                occupied: measure(owner.id),
                taken_at: now,
            });
            (owner.id, reading)
        };
        *readings = owners.iter().map(read).collect();

        readings.values().map(|reading| reading.occupied).sum()
    }
}

/// Adds up fresh measurements until `is_enough` accepts the sum, starting with the disks that can hold the most.
pub(super) fn sum_until(
    mut owners: Vec<DiskOwner>,
    measure: impl Fn(Uuid) -> Mib,
    is_enough: impl Fn(Mib) -> bool,
) -> Mib {
    let mut occupied = Mib::ZERO;
    if is_enough(occupied) {
        return occupied;
    }

    owners.sort_by_key(|owner| std::cmp::Reverse(owner.allocated));
    for owner in owners {
        occupied = occupied.saturating_add(measure(owner.id));
        if is_enough(occupied) {
            break;
        }
    }
    occupied
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// An instance that occupies a tenth of its disk, under [`measure`].
    fn owner(allocated: u32) -> DiskOwner {
        DiskOwner {
            id: Uuid::from_u128(allocated.into()),
            allocated: Mib(allocated),
            is_running: false,
            version: (1, 0),
        }
    }

    fn measure(count: &Cell<u32>) -> impl Fn(Uuid) -> Mib {
        |id| {
            count.set(count.get() + 1);
            Mib(u32::try_from(id.as_u128() / 10).unwrap())
        }
    }

    #[test]
    fn only_as_many_disks_are_measured_as_the_proof_needs() {
        let prove = |needed| {
            let count = Cell::new(0);
            let owners = vec![owner(100), owner(3000), owner(200)];
            let occupied = sum_until(owners, measure(&count), |occupied| occupied >= Mib(needed));
            (occupied.0, count.get())
        };

        assert_eq!(prove(0), (0, 0));
        assert_eq!(prove(300), (300, 1));
        assert_eq!(prove(301), (320, 2));
        assert_eq!(prove(1000), (330, 3));
    }

    #[test]
    fn report_measures_what_runs_has_changed_or_is_old() {
        let readings = OccupancyReadings::default();
        let start = Instant::now();
        let report = |owners: &[DiskOwner], after_s| {
            let count = Cell::new(0);
            let occupied = readings.sum_recent(owners, measure(&count), start + Duration::from_secs(after_s));
            (occupied.0, count.get())
        };
        let running = DiskOwner {
            is_running: true,
            ..owner(200)
        };
        let snapshotted = DiskOwner {
            version: (1, 1),
            ..owner(100)
        };

        assert_eq!(report(&[owner(100), running], 0), (30, 2));
        assert_eq!(report(&[owner(100), running], 2), (30, 1));
        assert_eq!(
            report(&[owner(100), owner(200)], 4),
            (30, 1),
            "it has just stopped"
        );
        assert_eq!(report(&[owner(100)], 6), (10, 0));
        assert_eq!(report(&[snapshotted], 8), (10, 1));
        assert_eq!(report(&[snapshotted], 28), (10, 1));
    }
}
