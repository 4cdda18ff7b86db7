//! Persistent table of the latest ownership claim that this host has seen for each instance.
//!
//! Claims outlive their instances and replicas, so a returning host can learn of a takeover from any member,
//! even if the new owner is down.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::OwnershipClaim;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ownership::supersedes;
use crate::host::revision;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const CLAIMS_FILE: &str = "ownership.json";
const FORMAT_VERSION: u32 = 1;
/// Bounds the file and the response to a peer. Claims of instances that no longer exist are evicted first, oldest first.
const CLAIMS_MAX: usize = 10_000;

#[derive(Debug, Serialize, Deserialize)]
struct StoredClaims {
    version: u32,
    claims: Vec<OwnershipClaim>,
}

#[derive(Debug, Default)]
struct ClaimMap {
    by_instance: BTreeMap<Uuid, OwnershipClaim>,
    /// The instances that this host or a peer has now.
    existing: BTreeSet<Uuid>,
    is_dirty: bool,
    /// Computed on demand.
    digest: Option<String>,
}

/// Ownership claims, cached in memory and backed by a state file.
#[derive(Debug)]
pub struct ClaimTable {
    /// Locked during a write, so that an older table never replaces a newer one.
    file: Mutex<StateFile<StoredClaims>>,
    claims: Mutex<ClaimMap>,
}

impl ClaimTable {
    /// Loads the table. A corrupt file is discarded and refilled from the other hosts.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<StoredClaims>::declare(
            state_dir.join(CLAIMS_FILE),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        let stored = file.load_or_log().into_iter().flat_map(|stored| stored.claims);
        let claims = ClaimMap {
            by_instance: stored.map(|claim| (claim.instance, claim)).collect(),
            ..ClaimMap::default()
        };
        Self {
            file: Mutex::new(file),
            claims: Mutex::new(claims),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ClaimMap> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the latest claim to an instance.
    pub fn latest(&self, instance: Uuid) -> Option<OwnershipClaim> {
        self.lock().by_instance.get(&instance).copied()
    }

    /// Returns the claim that supersedes `own`, if any.
    pub fn superseding(&self, own: &OwnershipClaim) -> Option<OwnershipClaim> {
        self.latest(own.instance).filter(|latest| supersedes(latest, own))
    }

    /// Returns the instance's highest known epoch, including that of `own`.
    pub fn highest_epoch(&self, own: &OwnershipClaim) -> u32 {
        let latest = self.latest(own.instance);
        let latest = latest.filter(|latest| latest.created_at == own.created_at);
        latest.map_or(own.epoch, |latest| latest.epoch.max(own.epoch))
    }

    /// Returns all claims.
    pub fn list(&self) -> Vec<OwnershipClaim> {
        self.lock().by_instance.values().copied().collect()
    }

    /// Returns a value that is equal on two hosts if their claims are.
    pub fn digest(&self) -> String {
        let table = &mut *self.lock();
        let compute = || revision(&table.by_instance).unwrap_or_default();
        table.digest.get_or_insert_with(compute).clone()
    }

    /// Sets the instances that exist, whose claims must outlast those of any number of newer instances.
    pub fn set_existing(&self, instances: BTreeSet<Uuid>) {
        self.lock().existing = instances;
    }

    /// Merges claims into the table and returns those that changed it.
    pub fn merge(&self, claims: impl IntoIterator<Item = OwnershipClaim>) -> Vec<OwnershipClaim> {
        let mut table = self.lock();
        let mut added = Vec::new();
        // Epoch 0 supersedes nothing.
        for claim in claims.into_iter().filter(|claim| claim.epoch > 0) {
            if table
                .by_instance
                .get(&claim.instance)
                .is_none_or(|old| claim > *old)
            {
                table.by_instance.insert(claim.instance, claim);
                added.push(claim);
            }
        }

        if table.by_instance.len() > CLAIMS_MAX {
            let mut newest_first: Vec<_> = table.by_instance.values().copied().collect();
            newest_first.sort_by_cached_key(|claim| {
                let exists = table.existing.contains(&claim.instance);
                std::cmp::Reverse((exists, claim.created_at, claim.instance))
            });
            for evicted in newest_first.iter().skip(CLAIMS_MAX) {
                table.by_instance.remove(&evicted.instance);
            }
            added.retain(|claim| table.by_instance.contains_key(&claim.instance));
        }

        if !added.is_empty() {
            table.is_dirty = true;
            table.digest = None;
        }
        added
    }

    /// Returns whether the table has unsaved changes.
    pub fn is_dirty(&self) -> bool {
        self.lock().is_dirty
    }

    /// Writes the table if it has changed. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The table stays dirty, so the next call retries.
    pub fn save(&self) -> Result<(), FileError> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);

        // The flag is cleared before the table is read, so that a claim which arrives during the write sets
        // it again.
        if !std::mem::take(&mut self.lock().is_dirty) {
            return Ok(());
        }
        let stored = StoredClaims {
            version: FORMAT_VERSION,
            claims: self.list(),
        };
        file.save(&stored).inspect_err(|_| self.lock().is_dirty = true)
    }
}

#[cfg(test)]
mod tests {
    use api::Timestamp;

    use super::*;

    fn claim(instance: u32, epoch: u32, host: u128) -> OwnershipClaim {
        OwnershipClaim {
            instance: Uuid::from_u128(instance.into()),
            created_at: Timestamp::from_unix_ms(instance.into()).unwrap(),
            epoch,
            host: Uuid::from_u128(host),
        }
    }

    #[test]
    fn greatest_claim_wins_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let table = ClaimTable::open(dir.path());
        let empty = table.digest();
        assert_eq!(table.merge([claim(1, 2, 7), claim(2, 0, 7)]), [claim(1, 2, 7)]);
        assert_ne!(table.digest(), empty);
        assert_eq!(table.merge([claim(1, 1, 8), claim(1, 2, 7)]), []);
        table.save().unwrap();

        let table = ClaimTable::open(dir.path());
        assert_eq!(table.superseding(&claim(1, 1, 8)), Some(claim(1, 2, 7)));
        assert_eq!(table.superseding(&claim(1, 3, 8)), None);
        assert_eq!(table.highest_epoch(&claim(1, 0, 8)), 2);
    }

    #[test]
    fn table_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let table = ClaimTable::open(dir.path());
        let claims = (1..=10 * u32::try_from(CLAIMS_MAX).unwrap()).map(|instance| claim(instance, 1, 7));
        assert_eq!(table.merge(claims).len(), CLAIMS_MAX);
        assert_eq!(
            table.merge([claim(1, 1, 7)]),
            [],
            "an evicted claim is not reported as new"
        );
        assert_eq!(table.list().len(), CLAIMS_MAX);
        table.set_existing([Uuid::from_u128(1)].into());
        assert_eq!(
            table.merge([claim(1, 1, 7)]),
            [claim(1, 1, 7)],
            "an old instance that exists is kept"
        );
    }
}
