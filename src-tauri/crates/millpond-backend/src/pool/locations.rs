//! Tracks each instance's last known host. An instance that appears on a different host counts as migrated,
//! regardless of what initiated the migration.

use std::collections::{BTreeMap, HashMap, VecDeque};

use api::Timestamp;
use uuid::Uuid;

/// Maximum number of vanished instances that are tracked in case they reappear. The oldest are evicted first.
const VANISHED_MAX: usize = 10_000;

/// The last known location of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstanceLocation {
    pub instance: Uuid,
    /// The agent's id, [`HostInfo::id`](api::HostInfo::id). The host's pool id is unsuitable because it
    /// changes when the host is removed and added again.
    pub agent_id: Uuid,
    /// When the instance was first observed on this host after being on another; `None` if it was never
    /// observed on another. The migration may have happened earlier, while the app was closed.
    pub migrated_at: Option<Timestamp>,
}

/// The last known locations of all instances, and which of them have yet to be persisted.
#[derive(Debug, Default)]
pub(super) struct LocationTracker {
    tracked: HashMap<Uuid, TrackedLocation>,
    /// In the order in which they vanished. May include instances that have since reappeared.
    vanished: VecDeque<Uuid>,
    /// At most one entry per tracked instance.
    unsaved: BTreeMap<Uuid, InstanceLocation>,
}

#[derive(Debug)]
struct TrackedLocation {
    location: InstanceLocation,
    is_present: bool,
}

impl LocationTracker {
    /// Restores a location saved by a previous run, unless the instance is already tracked.
    pub(super) fn restore(&mut self, location: InstanceLocation) {
        self.tracked.entry(location.instance).or_insert(TrackedLocation {
            location,
            is_present: false,
        });
    }

    /// Records that an instance is on the host whose agent has the given id.
    pub(super) fn record(&mut self, instance: Uuid, agent_id: Uuid, at: Timestamp) {
        let previous = self.tracked.get(&instance).map(|tracked| tracked.location);
        let migrated_at = match previous {
            None => None,
            Some(location) if location.agent_id == agent_id => location.migrated_at,
            Some(_) => Some(at),
        };
        let location = InstanceLocation {
            instance,
            agent_id,
            migrated_at,
        };
        self.tracked.insert(
            instance,
            TrackedLocation {
                location,
                is_present: true,
            },
        );
        self.unsaved.insert(instance, location);
    }

    /// Records that an instance has vanished from its host, because it was deleted or is being migrated.
    pub(super) fn mark_vanished(&mut self, instance: Uuid) {
        let Some(tracked) = self.tracked.get_mut(&instance) else {
            return;
        };
        tracked.is_present = false;
        self.vanished.push_back(instance);
        while self.vanished.len() > VANISHED_MAX {
            let oldest = self.vanished.pop_front();
            if let Some(oldest) = oldest.filter(|oldest| {
                self.tracked
                    .get(oldest)
                    .is_some_and(|tracked| !tracked.is_present)
            }) {
                self.tracked.remove(&oldest);
                self.unsaved.remove(&oldest);
            }
        }
    }

    /// See [`InstanceLocation::migrated_at`].
    pub(super) fn migrated_at(&self, instance: Uuid) -> Option<Timestamp> {
        self.tracked.get(&instance)?.location.migrated_at
    }

    /// Returns the locations recorded since the last call.
    pub(super) fn take_unsaved(&mut self) -> Vec<InstanceLocation> {
        std::mem::take(&mut self.unsaved).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: Uuid = Uuid::from_u128(1);
    const ATLAS: Uuid = Uuid::from_u128(10);
    const BOREAS: Uuid = Uuid::from_u128(11);

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix_ms(seconds * 1000).unwrap()
    }

    #[test]
    fn instance_seen_on_one_host_is_not_migrated() {
        let mut tracker = LocationTracker::default();
        tracker.record(WEB, ATLAS, at(1));
        tracker.mark_vanished(WEB);
        tracker.record(WEB, ATLAS, at(2));
        assert_eq!(tracker.migrated_at(WEB), None);
        assert_eq!(tracker.migrated_at(Uuid::from_u128(2)), None);
    }

    #[test]
    fn migration_time_is_first_observation_on_new_host() {
        let mut tracker = LocationTracker::default();
        tracker.record(WEB, ATLAS, at(1));
        tracker.mark_vanished(WEB);
        tracker.record(WEB, BOREAS, at(5));
        tracker.record(WEB, BOREAS, at(9));
        assert_eq!(tracker.migrated_at(WEB), Some(at(5)));
        tracker.record(WEB, ATLAS, at(20));
        assert_eq!(tracker.migrated_at(WEB), Some(at(20)));
    }

    #[test]
    fn restored_location_does_not_override_current_one() {
        let saved = |agent_id| InstanceLocation {
            instance: WEB,
            agent_id,
            migrated_at: Some(at(1)),
        };
        let mut tracker = LocationTracker::default();
        tracker.restore(saved(ATLAS));
        tracker.record(WEB, ATLAS, at(5));
        assert_eq!(tracker.migrated_at(WEB), Some(at(1)));
        tracker.restore(saved(BOREAS));
        tracker.record(WEB, ATLAS, at(6));
        assert_eq!(tracker.migrated_at(WEB), Some(at(1)));
    }

    #[test]
    fn unsaved_locations_are_returned_once() {
        let mut tracker = LocationTracker::default();
        tracker.record(WEB, ATLAS, at(1));
        tracker.record(WEB, BOREAS, at(2));
        let unsaved = tracker.take_unsaved();
        assert_eq!(
            unsaved,
            [InstanceLocation {
                instance: WEB,
                agent_id: BOREAS,
                migrated_at: Some(at(2))
            }]
        );
        assert_eq!(tracker.take_unsaved(), []);
    }

    #[test]
    fn evicts_oldest_vanished_instances_but_not_present_ones() {
        let mut tracker = LocationTracker::default();
        let instances =
            (0..VANISHED_MAX + 2).map(|number| Uuid::from_u128(100 + u128::try_from(number).unwrap()));
        for (number, instance) in instances.clone().enumerate() {
            tracker.record(instance, ATLAS, at(1));
            tracker.mark_vanished(instance);
            if number == 0 {
                tracker.record(instance, BOREAS, at(2));
            }
        }
        let tracked: Vec<bool> = instances
            .take(3)
            .map(|instance| tracker.tracked.contains_key(&instance))
            .collect();
        assert_eq!(tracked, [true, false, true]);
        assert_eq!(tracker.tracked.len(), VANISHED_MAX + 1);
    }
}
