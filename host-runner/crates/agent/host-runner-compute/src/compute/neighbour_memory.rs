//! Measures the memory that programs other than the instances use, such as containers and another hypervisor's guests.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{HostInfo, Mib};

use super::lending::shared_memory;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

/// Half a minute of samples. Their minimum ignores a short peak and the time between reading the guests and the host,
/// and follows at once when a neighbour stops.
const SAMPLES_MAX: usize = 15;

#[derive(Debug, Default)]
struct Measurements {
    samples: VecDeque<Mib>,
    /// The memory of guests that give way to instances.
    exempt: Mib,
}

/// The memory that other programs have been using.
#[derive(Debug, Clone, Default)]
pub struct NeighbourMemory(Arc<Mutex<Measurements>>);

/// Keeps a guest that is not an instance from counting as a neighbour, until it is dropped.
#[derive(Debug)]
pub struct Exemption(NeighbourMemory, Mib);

impl Drop for Exemption {
    fn drop(&mut self) {
        let mut measurements = self.0.measurements();
        measurements.exempt = measurements.exempt.saturating_sub(self.1);
    }
}

impl NeighbourMemory {
    fn measurements(&self) -> MutexGuard<'_, Measurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a sample.
    pub fn sample(&self, facts: &HostInfo, records: &InstanceRecords) {
        let Some(available) = crate::host::available_memory() else {
            return;
        };

        // A merged page counts as resident in each guest.
        let resident: Mib = records.values().map(resident_memory).sum();
        let guests = resident.saturating_sub(shared_memory(facts).unwrap_or_default());
        self.record(
            facts
                .memory_total_mib
                .saturating_sub(available)
                .saturating_sub(guests),
        );
    }

    fn record(&self, used: Mib) {
        let mut measurements = self.measurements();
        if measurements.samples.len() == SAMPLES_MAX {
            measurements.samples.pop_front();
        }

        let used = used.saturating_sub(measurements.exempt);
        measurements.samples.push_back(used);
    }

    /// Returns the memory that they use, including the host's own system, or `None` before the first sample.
    pub fn used(&self) -> Option<Mib> {
        self.measurements().samples.iter().copied().min()
    }

    /// Exempts a guest of this size, which ends as soon as an instance needs its memory.
    pub fn exempt(&self, memory: Mib) -> Exemption {
        let mut measurements = self.measurements();
        measurements.exempt = measurements.exempt.saturating_add(memory);
        Exemption(self.clone(), memory)
    }
}

/// A guest that has not been sampled counts in full, so that its own memory never refuses a start.
fn resident_memory(record: &InstanceRecord) -> Mib {
    match &record.runtime.usage {
        Some(usage) => usage.memory_mib,
        None if record.may_be_running() || record.is_incoming() => record.spec.memory_mib,
        None => Mib::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rise_counts_once_it_lasts_and_a_fall_at_once() {
        let memory = NeighbourMemory::default();
        memory.record(Mib(1000));

        for _ in 1..SAMPLES_MAX {
            memory.record(Mib(9000));
        }
        assert_eq!(memory.used(), Some(Mib(1000)));

        memory.record(Mib(9000));
        assert_eq!(memory.used(), Some(Mib(9000)));

        memory.record(Mib(2000));
        assert_eq!(memory.used(), Some(Mib(2000)));
    }

    #[test]
    fn exempt_guest_is_no_neighbour_while_it_runs() {
        let memory = NeighbourMemory::default();

        let exemption = memory.exempt(Mib(4000));
        memory.record(Mib(5000));
        assert_eq!(memory.used(), Some(Mib(1000)));

        drop(exemption);
        memory.record(Mib(900));
        assert_eq!(memory.used(), Some(Mib(900)));
    }
}
