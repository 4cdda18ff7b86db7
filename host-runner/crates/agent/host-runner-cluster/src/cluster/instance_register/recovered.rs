//! Reads the register from the pool's backup, before anything is restored.

use std::collections::BTreeMap;

use api::{ClusterConfig, RegisteredInstance};
use uuid::Uuid;

use super::{Entry, InstanceRegister, in_pool, tombstone_key};
use crate::state::tombstones::Deletable as _;

/// What the register would be after a merge with saved copies.
#[derive(Debug)]
pub struct RecoveredRegister {
    pub entries: BTreeMap<Uuid, RegisteredInstance>,
    tombstones: BTreeMap<Uuid, u64>,
}

impl RecoveredRegister {
    /// Returns whether an instance was deleted so long ago that it has no entry.
    pub fn has_only_tombstone(&self, id: Uuid) -> bool {
        !self.entries.contains_key(&id) && self.tombstones.contains_key(&tombstone_key(id))
    }
}

impl InstanceRegister {
    /// Merges saved entries and tombstones with those of this host, without storing the result.
    pub fn with_saved(
        &self,
        saved: Vec<RegisteredInstance>,
        saved_tombstones: impl Iterator<Item = (Uuid, u64)>,
        pool: &ClusterConfig,
    ) -> RecoveredRegister {
        let mut tombstones = self.store.tombstones().for_peer(None).deleted;
        for (key, version) in saved_tombstones {
            let latest = tombstones.entry(key).or_default();
            *latest = version.max(*latest);
        }

        // In ascending order, so that the greatest version of each entry remains.
        let mut versions = self.shared();
        versions.extend(saved);
        versions.sort();

        let mut entries = BTreeMap::new();
        for mut entry in versions.into_iter().map(Entry) {
            let deleted_at = tombstones.get(&tombstone_key(entry.0.id));
            if let Some(&version) = deleted_at.filter(|version| entry.version() <= **version) {
                entry.mark_deleted(version);
            }
            entries.insert(entry.0.id, in_pool(entry.0, pool));
        }
        RecoveredRegister { entries, tombstones }
    }
}
