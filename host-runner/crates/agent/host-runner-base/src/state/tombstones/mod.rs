//! The lasting record of what the pool has deleted, so that a host that returns after any time brings nothing back.
//!
//! A gossiped store marks an entry as deleted and keeps it, which older agents understand too. Such entries are
//! large, so a full store drops them and records only their key and version here. Hosts gossip this record as well.

mod entries;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::TombstoneSet;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

pub use self::entries::to_timestamp;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "tombstones.json";
const FORMAT_VERSION: u32 = 1;
/// As many as fit into one response to a peer. Beyond that, all hosts drop the lowest keys.
const TOMBSTONES_MAX: usize = 1_000_000;
/// The version of something that can never be created again.
pub const FINAL_VERSION: u64 = u64::MAX;

/// An entry of a gossiped store.
pub trait Deletable {
    /// Orders the states of the entry. A deletion wins over all states up to its own version.
    fn version(&self) -> u64;
    fn is_deleted(&self) -> bool;
    /// Marks the entry as deleted by the deletion with this version, so that it wins a merge with its former state.
    fn mark_deleted(&mut self, version: u64);
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredTombstones {
    version: u32,
    deleted: BTreeMap<Uuid, u64>,
}

/// This host's copy of the deletions that the gossiped stores no longer list.
#[derive(Debug)]
pub struct Tombstones {
    file: StateFile<StoredTombstones>,
    set: Mutex<TombstoneSet>,
}

impl Tombstones {
    pub fn open(state_dir: &Path) -> Self {
        // The other hosts have the content too.
        let file: StateFile<StoredTombstones> = StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::Saved(api::PoolBackupPart::Tombstones),
        )
        .governing_access();
        let deleted = file.load_or_log().map(|stored| stored.deleted);
        let set = Mutex::new(with_revision(deleted.unwrap_or_default()));
        Self { file, set }
    }

    fn lock(&self) -> MutexGuard<'_, TombstoneSet> {
        self.set.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the version at which `key` was deleted, if that is recorded here.
    pub fn version(&self, key: Uuid) -> Option<u64> {
        self.lock().deleted.get(&key).copied()
    }

    pub fn revision(&self) -> String {
        self.lock().revision.clone()
    }

    /// Returns the set for a peer, without the entries if the peer already has this revision.
    pub fn for_peer(&self, known_revision: Option<&str>) -> TombstoneSet {
        let set = self.lock();
        if known_revision == Some(&set.revision) {
            let (revision, deleted) = (set.revision.clone(), BTreeMap::new());
            return TombstoneSet { revision, deleted };
        }
        set.clone()
    }

    /// Records deletions by key and version.
    pub fn record(&self, deletions: impl IntoIterator<Item = (Uuid, u64)>) -> Result<(), FileError> {
        let mut set = self.lock();
        let is_new = |(key, version): &(Uuid, u64)| set.deleted.get(key) < Some(version);
        let added: Vec<(Uuid, u64)> = deletions.into_iter().filter(is_new).collect();
        if added.is_empty() {
            return Ok(());
        }
        let mut deleted = set.deleted.clone();
        deleted.extend(added);
        while deleted.len() > TOMBSTONES_MAX {
            deleted.pop_first();
        }
        let stored = StoredTombstones {
            version: FORMAT_VERSION,
            deleted,
        };
        self.file.save(&stored)?;
        *set = with_revision(stored.deleted);
        Ok(())
    }

    /// For a store that lists its deletions apart from its entries: records those of `known` that it no longer lists.
    pub fn record_unlisted(
        &self,
        mut known: BTreeSet<Uuid>,
        listed: impl Iterator<Item = Uuid>,
    ) -> Result<(), FileError> {
        for id in listed {
            known.remove(&id);
        }
        self.record(known.into_iter().map(|id| (id, FINAL_VERSION)))
    }

    pub fn contains(&self, key: Uuid) -> bool {
        self.version(key).is_some()
    }

    /// Completes a change to a store whose entries were `before`. Marks the entries that are recorded here as deleted,
    /// then moves deleted entries here, first to last, until at most `limit` entries remain.
    ///
    /// An entry that this change deletes is moved last, so that its deletion still reaches older agents.
    pub fn settle<'a, E: Deletable + 'a>(
        &self,
        entries: &mut Vec<E>,
        before: impl IntoIterator<Item = &'a E>,
        limit: usize,
        key: impl Fn(&E) -> Uuid,
    ) -> Result<(), FileError> {
        // Keys are hashes, and every round of gossip settles every store.
        if entries.len() <= limit && self.lock().deleted.is_empty() {
            return Ok(());
        }

        let live_before = before.into_iter().filter(|entry| !entry.is_deleted());
        let mut was_live: BTreeSet<Uuid> = live_before.map(&key).collect();
        for entry in entries.iter_mut().filter(|entry| !entry.is_deleted()) {
            let deleted_at = self.version(key(entry));
            if let Some(version) = deleted_at.filter(|version| entry.version() <= *version) {
                entry.mark_deleted(version);
                was_live.insert(key(entry));
            }
        }
        let deleted = entries.iter().filter(|entry| entry.is_deleted());
        let mut dropped: Vec<(Uuid, u64)> = deleted.map(|entry| (key(entry), entry.version())).collect();
        dropped.sort_by_key(|(key, _)| was_live.contains(key));
        dropped.truncate(entries.len().saturating_sub(limit));
        let dropped: BTreeMap<Uuid, u64> = dropped.into_iter().collect();
        self.record(dropped.clone())?;
        entries.retain(|entry| !dropped.contains_key(&key(entry)));
        Ok(())
    }
}

fn with_revision(deleted: BTreeMap<Uuid, u64>) -> TombstoneSet {
    let mut hasher = Sha256::new();
    for (key, version) in &deleted {
        hasher.update(key.as_bytes());
        hasher.update(version.to_be_bytes());
    }
    let revision = key_from_digest(hasher).simple().to_string();
    TombstoneSet { revision, deleted }
}

/// Returns the key of an entry that has no ID, only a name that is unique within its pool.
pub fn key_for_name(pool: Uuid, name: &str) -> Uuid {
    key_from_digest(Sha256::new().chain_update(pool.as_bytes()).chain_update(name))
}

fn key_from_digest(hasher: Sha256) -> Uuid {
    Uuid::from_bytes(hasher.finalize().first_chunk().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_converge_on_the_latest_deletions_and_keep_them() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second] = [0, 1].map(|index| Tombstones::open(dirs[index].path()));
        let [web, db] = [1, 2].map(Uuid::from_u128);
        first.record([(web, 4), (db, FINAL_VERSION)]).unwrap();
        second.record([(web, 2)]).unwrap();
        for (to, from) in [(&first, &second), (&second, &first)] {
            to.record(from.for_peer(Some(&to.revision())).deleted).unwrap();
        }
        let second = Tombstones::open(dirs[1].path());
        assert_eq!(
            [web, db].map(|key| second.version(key)),
            [Some(4), Some(FINAL_VERSION)]
        );
        assert!(first.for_peer(Some(&second.revision())).deleted.is_empty());
    }

    mod long {
        use super::*;

        #[test]
        #[ignore = "long; run `make test-long`"]
        fn full_set_drops_the_lowest_key_and_fits_into_a_response() {
            let dir = tempfile::tempdir().unwrap();
            let tombstones = Tombstones::open(dir.path());
            let keys = (0..=TOMBSTONES_MAX as u128).map(Uuid::from_u128);
            tombstones.record(keys.map(|key| (key, FINAL_VERSION))).unwrap();
            let set = tombstones.for_peer(None);
            assert_eq!(
                (set.deleted.len(), tombstones.version(Uuid::nil())),
                (TOMBSTONES_MAX, None)
            );
            assert!(serde_json::to_vec(&set).unwrap().len() < 64 << 20);
        }
    }
}
