//! This host's copy of the [`AddressTable`]: stores it in `addresses.json`, and keeps it in step with the
//! instance database and with the peers.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::{AddressReservation, ClusterConfig, Problem, RemoteInstance};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use super::address_table::{AddressHolder, AddressTable};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "addresses.json";
const FORMAT_VERSION: u32 = 1;
/// How long a host that has just joined delays a new address, in order to hear from a peer first.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
struct StoredTable {
    version: u32,
    pool: Option<Uuid>,
    is_synced: bool,
    reservations: Vec<AddressReservation>,
}

type SavedTable = (StateFile<StoredTable>, AddressTable);

/// The pool's address reservations as this host knows them.
#[derive(Debug, Default)]
pub struct AddressReservations {
    table: watch::Sender<AddressTable>,
    /// The file and its content. Locked during a write, so that an older table never replaces a newer one.
    file: Option<Arc<Mutex<SavedTable>>>,
    problems: watch::Sender<Vec<Problem>>,
}

impl AddressReservations {
    /// Loads the table. A corrupt file is discarded and refilled from the other hosts.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        let table = file
            .load_or_log()
            .map_or_else(AddressTable::default, |stored: StoredTable| {
                AddressTable::new(stored.pool, stored.is_synced, stored.reservations)
            });
        Self {
            table: watch::Sender::new(table.clone()),
            file: Some(Arc::new(Mutex::new((file, table)))),
            problems: watch::Sender::default(),
        }
    }

    /// Applies `change`, after discarding the entries of any other pool than `pool`.
    fn modify(&self, pool: &ClusterConfig, change: impl FnOnce(&mut AddressTable)) {
        self.table.send_if_modified(|table| {
            let before = table.clone();
            if table.pool != Some(pool.id) {
                *table = AddressTable::new(Some(pool.id), false, Vec::new());
            }
            change(table);
            *table != before
        });
    }

    /// Records the addresses of this host's instances, releases those of deleted ones, and looks for
    /// duplicates. The caller must hold the registry's lock, or an outdated list could release an address.
    pub fn update(&self, pool: &ClusterConfig, host: Uuid, records: &InstanceRecords) {
        let stored = records.values().filter(|record| !record.is_incoming());
        let instances: Vec<_> = stored.map(|record| describe(record, host)).collect();
        self.modify(pool, |table| table.update(pool, host, &instances));
        let duplicates = self.table.borrow().duplicates(pool, host);
        self.set_problems(duplicates);
    }

    /// Merges the table of the peer `sender`.
    pub fn merge(&self, pool: &ClusterConfig, host: Uuid, sender: Uuid, received: Vec<AddressReservation>) {
        self.modify(pool, |table| table.merge(pool, host, sender, received));
    }

    /// Records the entries of a peer that has not sent its table, from the instances that it last announced.
    pub fn update_for_peer(&self, pool: &ClusterConfig, peer: Uuid, announced: &[RemoteInstance]) {
        let instances = announced.iter();
        let instances: Vec<_> = instances
            .map(|remote| AddressHolder::announced_by(peer, remote))
            .collect();
        self.modify(pool, |table| {
            table.update(pool, peer, &instances);
            table.is_synced = true;
        });
    }

    /// If another host has taken the instance, reserves its address for that host. Must precede the removal of
    /// the record, which otherwise counts as a deletion.
    pub async fn hand_over(&self, record: &InstanceRecord, host: Uuid) {
        let instance = describe(record, host);
        if instance.owner != host {
            self.table.send_modify(|table| table.record(host, &instance));
            self.save().await;
        }
    }

    /// Writes the table if it has changed. A failure is only logged, so that a full disk does not keep
    /// instances from leaving; the next call retries.
    pub async fn save(&self) {
        let Some(file) = self.file.clone() else {
            return;
        };
        // The lock is busy during a write, which may be of an older table.
        if (file.try_lock()).is_ok_and(|file| file.1 == *self.table.borrow()) {
            return;
        }
        let current = self.table.subscribe();
        let write = move || {
            let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
            let table = current.borrow().clone();
            let stored = StoredTable {
                version: FORMAT_VERSION,
                pool: table.pool,
                is_synced: table.is_synced,
                reservations: table.list(),
            };
            file.0.save(&stored).map(|()| file.1 = table)
        };
        if let Ok(Err(error)) = spawn_blocking_thread(write).await {
            tracing::warn!(%error, "cannot save the address reservations");
        }
    }

    /// Inspects the table, which counts as empty if it belongs to another pool.
    fn read<T>(&self, pool: &ClusterConfig, inspect: impl FnOnce(&AddressTable) -> T) -> T {
        let table = self.table.borrow();
        if table.pool == Some(pool.id) {
            inspect(&table)
        } else {
            inspect(&AddressTable::default())
        }
    }

    /// Returns whether this host has peers, but has never received their reservations.
    pub fn awaits_peers(&self, pool: &ClusterConfig, host: Uuid) -> bool {
        self.read(pool, |table| table.awaits_peers(pool, host))
    }

    /// Waits, for a limited time, until this host no longer [awaits its peers](Self::awaits_peers).
    pub(super) async fn wait_for_peers(&self, pool: &ClusterConfig, host: Uuid) {
        let mut changes = self.table.subscribe();
        let synced = async { while self.awaits_peers(pool, host) && changes.changed().await.is_ok() {} };
        let _timed_out = tokio::time::timeout(FIRST_SYNC_TIMEOUT, synced).await;
    }

    /// See [`AddressTable::choose`].
    pub(super) fn choose(
        &self,
        pool: &ClusterConfig,
        host: Uuid,
        (record, previous): (&InstanceRecord, Option<Ipv4Addr>),
        is_free_here: impl Fn(&Ipv4Addr) -> bool,
    ) -> Option<Ipv4Addr> {
        let instance = ((record.id, record.created_at), previous);
        self.read(pool, |table| table.choose(pool, host, instance, is_free_here))
    }

    pub fn list(&self) -> Vec<AddressReservation> {
        self.table.borrow().list()
    }

    /// See [`AddressTable::is_deleted`].
    pub fn is_deleted(&self, remote: &RemoteInstance) -> bool {
        self.table.borrow().is_deleted(remote)
    }

    /// Subscribes to changes of the table.
    pub fn subscribe(&self) -> watch::Receiver<AddressTable> {
        self.table.subscribe()
    }

    /// Subscribes to the duplicate addresses of this host's instances.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    pub fn set_problems(&self, problems: Vec<Problem>) {
        (self.problems).send_if_modified(|current| std::mem::replace(current, problems) != *current);
    }
}

fn describe(record: &InstanceRecord, host: Uuid) -> AddressHolder {
    // An instance that leaves for another pool gives its address up.
    let migration = record.active_migration();
    let migration = migration.filter(|migration| migration.is_committed && migration.arrival.is_none());
    let destination = migration.map(|migration| migration.destination);
    AddressHolder {
        key: (record.id, record.created_at),
        name: record.spec.name.clone(),
        epoch: record.intent.epoch,
        owner: record.intent.superseded_by.or(destination).unwrap_or(host),
        address: record.address(),
        is_running: record.may_be_running(),
    }
}
