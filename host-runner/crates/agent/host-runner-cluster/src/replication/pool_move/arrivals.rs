//! Persistent table of the instances that other pools deliver to this host.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{ApiError, ArrivalState, PoolArrival};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::replication::ReplicationError;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "pool-arrivals.json";
const FORMAT_VERSION: u32 = 1;
/// Number of released arrivals that are remembered. Their sources need nothing more from them.
const RELEASED_MAX: usize = 100;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    arrival: PoolArrival,
    /// Whether the source can do without the outcome, so that its key may be removed.
    is_released: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredArrivals {
    version: u32,
    arrivals: Vec<Entry>,
}

#[derive(Debug, Default)]
struct Entries {
    by_id: BTreeMap<Uuid, Entry>,
    is_dirty: bool,
}

#[derive(Debug)]
struct Shared {
    /// Locked during a write, so that an older table never replaces a newer one.
    file: Mutex<StateFile<StoredArrivals>>,
    entries: Mutex<Entries>,
}

/// Arrivals, cached in memory and backed by a state file.
#[derive(Debug, Clone)]
pub(super) struct ArrivalTable(Arc<Shared>);

impl ArrivalTable {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file: StateFile<StoredArrivals> = StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::Operation,
        );
        let stored = file.load_or_log().into_iter().flat_map(|stored| stored.arrivals);
        let entries = Entries {
            by_id: stored.map(|entry| (entry.arrival.id, entry)).collect(),
            is_dirty: false,
        };
        Self(Arc::new(Shared {
            file: Mutex::new(file),
            entries: Mutex::new(entries),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, id: Uuid) -> Option<PoolArrival> {
        self.lock().by_id.get(&id).map(|entry| entry.arrival.clone())
    }

    /// Returns all arrivals, oldest first.
    pub(super) fn all(&self) -> Vec<PoolArrival> {
        self.filter(|_| true)
    }

    /// Returns the arrivals whose source may still log in.
    pub(super) fn unreleased(&self) -> Vec<PoolArrival> {
        self.filter(|entry| !entry.is_released)
    }

    /// Returns the open arrival of an instance. There is at most one.
    pub(super) fn open_for(&self, instance: Uuid) -> Option<PoolArrival> {
        self.filter(|entry| entry.arrival.instance == instance && entry.arrival.state == ArrivalState::Open)
            .pop()
    }

    fn filter(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<PoolArrival> {
        let entries = self.lock();
        let wanted = entries.by_id.values().filter(|entry| is_wanted(entry));
        wanted.map(|entry| entry.arrival.clone()).collect()
    }

    pub(super) fn insert(&self, arrival: PoolArrival) {
        let mut entries = self.lock();
        let released = entries.by_id.values().rev().filter(|entry| entry.is_released);
        let evicted: Vec<Uuid> = released
            .skip(RELEASED_MAX)
            .map(|entry| entry.arrival.id)
            .collect();
        entries.by_id.retain(|id, _| !evicted.contains(id));
        let entry = Entry {
            arrival,
            is_released: false,
        };
        entries.by_id.insert(entry.arrival.id, entry);
        entries.is_dirty = true;
    }

    /// Gives an open arrival its outcome. An outcome never changes.
    pub(super) fn close(&self, id: Uuid, state: ArrivalState, error: Option<ApiError>) {
        let mut entries = self.lock();
        let arrival = entries.by_id.get_mut(&id).map(|entry| &mut entry.arrival);
        if let Some(arrival) = arrival.filter(|arrival| arrival.state == ArrivalState::Open) {
            (arrival.state, arrival.error) = (state, error);
            entries.is_dirty = true;
        }
    }

    pub(super) fn release(&self, id: Uuid) {
        let mut entries = self.lock();
        if let Some(entry) = entries.by_id.get_mut(&id) {
            entry.is_released = true;
            entries.is_dirty = true;
        }
    }

    /// Returns whether the table has changes that no write has picked up.
    pub(super) fn is_dirty(&self) -> bool {
        self.lock().is_dirty
    }

    /// Returns once all changes so far are on disk, even if another call is writing them.
    pub(super) async fn save(&self) -> Result<(), ReplicationError> {
        let table = self.clone();
        let saved = spawn_blocking_thread(move || {
            let file = table.0.file.lock().unwrap_or_else(PoisonError::into_inner);
            let arrivals = {
                let mut entries = table.lock();
                if !std::mem::take(&mut entries.is_dirty) {
                    return Ok(());
                }
                entries.by_id.values().cloned().collect()
            };
            let version = FORMAT_VERSION;
            file.save(&StoredArrivals { version, arrivals })
                .inspect_err(|_| table.lock().is_dirty = true)
        });
        Ok(saved.await??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival(number: u128) -> PoolArrival {
        PoolArrival {
            id: Uuid::from_u128(number),
            instance: Uuid::from_u128(1000 + number),
            name: "web-1".to_owned(),
            machine: Uuid::nil(),
            state: ArrivalState::Open,
            error: None,
            opened_at: api::Timestamp::default(),
            api_revision: None,
        }
    }

    #[tokio::test]
    async fn outcome_is_final_and_outlasts_a_restart() {
        let (dir, opened) = (tempfile::tempdir().unwrap(), arrival(1));
        let table = ArrivalTable::open(dir.path());
        table.insert(opened.clone());
        assert_eq!(table.open_for(opened.instance), Some(opened.clone()));
        table.close(opened.id, ArrivalState::Committed, None);
        table.close(opened.id, ArrivalState::Aborted, None);
        table.save().await.unwrap();
        let table = ArrivalTable::open(dir.path());
        assert_eq!(table.get(opened.id).unwrap().state, ArrivalState::Committed);
        assert_eq!(table.open_for(opened.instance), None);
    }

    #[tokio::test]
    async fn concurrent_saves_all_report_a_failed_write() {
        let dir = tempfile::tempdir().unwrap();
        let table = ArrivalTable::open(&dir.path().join("missing"));
        table.insert(arrival(1));
        let results = futures::future::join_all((0..20).map(|_| table.save())).await;
        assert!(results.iter().all(Result::is_err) && table.is_dirty());
    }

    #[test]
    fn outcome_is_kept_until_the_source_has_released_it() {
        let dir = tempfile::tempdir().unwrap();
        let table = ArrivalTable::open(dir.path());
        for number in 1..=300 {
            table.insert(arrival(number));
            table.close(Uuid::from_u128(number), ArrivalState::Committed, None);
            if number > 1 {
                table.release(Uuid::from_u128(number));
            }
        }
        assert_eq!(table.unreleased()[0].id, Uuid::from_u128(1));
        assert_eq!(table.get(Uuid::from_u128(2)), None);
    }
}
