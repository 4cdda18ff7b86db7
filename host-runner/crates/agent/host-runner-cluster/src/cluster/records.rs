//! This host's copy of the [pool records](PoolRecord).
//!
//! | Key | Content |
//! |---|---|
//! | `shared/…` | Templates and settings, which the desktop apps and the web console read and write |
//! | `web-console/…` | The console's settings, its reverse proxy and its LDAP directory |
//! | `accounts/USER/…`, `sessions/USER/…` | A user's credentials and sessions |
//! | `identities/DIGEST`, `refused-identities/DIGEST` | The user of an identity of single sign-on or the directory, and its last refusal |
//! | `ldap-accounts/USER`, `ldap-outage` | A user's account in the directory, and that a host cannot reach the directory |
//! | `certificates/ID/…`, `acme-account` | The certificates of the console and of services |
//! | `domain/…` | The pool's domain, its names, its own certificate authority and its DNS record |
//! | `image-hosts/HOST`, `image-names/ARCHITECTURE/NAME` | Each host's images, and which version a name stands for |
//! | `image-shares/NAME` | Which versions of an image all users may use |
//! | `service-images/SERVICE` | The image versions of a service's current and previous revision |
//! | `registries/NAME`, `proxy` | How hosts reach the sources of images |
//! | `lan-networks/NAME` | The VLAN and the hosts' interfaces of a named LAN network |
//! | `notifications/…` | The notification targets, the mail server and the heartbeat URL |
//! | `reporters/HOST`, `outages/HOST`, `notices/DIGEST` | Which hosts can notify for the pool, and what one of them has reported |
//! | `power/schedule`, `power/request`, `power/hosts/HOST` | The power schedule, the last request to wake or shut down hosts, and how each can be woken |
//! | `labs/files/NAME`, `labs/classes/DIGEST` | The saved labs, and the lab of each class |
//! | `labs/students/USER/…`, `labs/activities/ID` | A student's copy and results, and the work on a copy or a class that is under way |
//! | `labs/updates/ID` | A request to create or delete the copies of a class, until it is done |
//! | `backup-locks/TARGET` | For how long an S3 target locks its backups |
//! | `setup-administrators/HOST` | The users that `millpondctl setup` has created on a host that was alone |
//! | `unconfirmed-hosts/HOST` | That a host has not confirmed a revocation |
//! | `awaited-members/SERVICE/…` | The members that the restore of a pool has yet to bring back |

use std::path::Path;
use std::sync::Arc;

use api::{
    ApiError, Author, ErrorCode, MergedByField as _, OverruledChange, PoolRecord, RECORD_BYTES_MAX, RecordSet,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::pool_scope::PoolScope;
use super::replicated::{Replicated, ReplicatedState};
use crate::host::revision;
use crate::state::tombstones::{Deletable as _, Tombstones, key_for_name};
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;
use crate::sys::steady_clock::trusted_now;

/// The version of a setting that a host has brought into the pool. Any edit wins over it.
pub const INHERITED_VERSION: i64 = 1;
pub const WEB_CONSOLE_SETTINGS: &str = "web-console/settings";
pub const WEB_CONSOLE_PROXY: &str = "web-console/proxy";
/// Apart from the settings, which an agent of the previous release would store again without it.
pub const WEB_CONSOLE_LDAP: &str = "web-console/ldap";
/// Above this, only deletions, changes and what other hosts have already accepted are stored. Sessions, which expire,
/// have a limit per user instead.
const RECORDS_MAX: usize = 20_000;
const LISTED_DELETIONS_MAX: usize = 200;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredRecords {
    scope: PoolScope,
    /// The pool that this host was last in, even if alone.
    pool: Option<Uuid>,
    /// Ordered by key.
    records: Vec<PoolRecord>,
}

impl StoredRecords {
    fn position(&self, key: &str) -> Result<usize, usize> {
        self.records
            .binary_search_by(|record| record.key.as_str().cmp(key))
    }

    fn get(&self, key: &str) -> Option<&PoolRecord> {
        self.records.get(self.position(key).ok()?)
    }

    fn below(&self, prefix: &str) -> &[PoolRecord] {
        let rest = &self.records[self.position(prefix).unwrap_or_else(|first| first)..];
        &rest[..rest.partition_point(|record| record.key.starts_with(prefix))]
    }
}

impl ReplicatedState for StoredRecords {
    type Shared = Vec<PoolRecord>;

    const FILE_NAME: &str = "records.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::Records);
    const GOVERNS_ACCESS: bool = true;

    fn shared(&self) -> Vec<PoolRecord> {
        self.records.clone()
    }

    fn merge(&mut self, incoming: Vec<PoolRecord>, _: &Tombstones) -> Result<(), FileError> {
        for record in incoming {
            match self.position(&record.key) {
                Ok(index) if record == self.records[index] => {}
                Ok(index) => self.records[index] = record.merged(self.records[index].clone()),
                Err(index) => self.records.insert(index, record),
            }
        }
        Ok(())
    }

    fn settle(&mut self, before: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        let (now, pool) = (trusted_now(), self.scope.pool());
        self.records
            .retain(|record| record.expires_at.is_none_or(|end| now < end));
        let live = self.records.iter().filter(|record| !record.is_deleted()).count();
        tombstones.settle(
            &mut self.records,
            &before.records,
            live + LISTED_DELETIONS_MAX,
            |record| key_for_name(pool, &record.key),
        )
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.records
            .iter()
            .flat_map(PoolRecord::overruled_changes)
            .collect()
    }

    fn dismiss_overruled(&mut self) {
        self.records.iter_mut().for_each(PoolRecord::dismiss_overruled);
    }

    /// A host that has left must neither keep the pool's private keys nor let its users in.
    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        let had_left = self.scope.has_left();
        let _discarded_earlier = self.scope.follow(pool, is_alone);
        if self.scope.has_left() && !had_left {
            self.records.clear();
        }
        // A host that joins a pool must not replace its domain, identity provider, certificates or images.
        if self.pool.replace(pool).is_some_and(|previous| previous != pool) {
            let is_setting = |record: &&mut PoolRecord| {
                [
                    "web-console/",
                    "certificates/",
                    "acme-",
                    "domain/",
                    "image-names/",
                    "image-shares/",
                    "lan-networks/",
                    "notifications/",
                    "power/schedule",
                    "registries/",
                    "proxy",
                ]
                .iter()
                .any(|prefix| record.key.starts_with(prefix))
            };
            for record in self.records.iter_mut().filter(is_setting) {
                record.version = INHERITED_VERSION;
                record.field_versions = None;
            }
        }
    }
}

/// Read records here, and write them with [`ClusterNetwork::publish`](super::mesh::ClusterNetwork::publish).
#[derive(Debug)]
pub struct RecordStore {
    store: Replicated<StoredRecords>,
    host: Uuid,
}

impl RecordStore {
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>, host: Uuid) -> Self {
        Self {
            store: Replicated::open(state_dir, tombstones),
            host,
        }
    }

    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        self.store.state().get(key)?.parse()
    }

    /// Returns the records whose key starts with `prefix`, including deletions.
    pub fn list(&self, prefix: &str) -> Vec<PoolRecord> {
        self.store.state().below(prefix).to_vec()
    }

    /// Returns the [`revision`](Self::revision) of all records.
    pub fn digest(&self) -> String {
        self.store.digest()
    }

    pub fn revision(&self, prefix: &str) -> String {
        revision(&self.store.state().below(prefix)).unwrap_or_default()
    }

    /// Like [`list`](Self::list), but without the records if the caller has their revision.
    pub fn query(&self, prefix: &str, known_revision: Option<&str>) -> RecordSet {
        let revision = self.revision(prefix);
        let records = if known_revision == Some(&revision) {
            Vec::new()
        } else {
            self.list(prefix)
        };
        RecordSet { revision, records }
    }

    /// Returns the record for a person's change of the stored one. A `null` deletes it.
    pub fn edit(&self, key: &str, value: Value) -> PoolRecord {
        self.latest(key)
            .edited_by(Author::person(self.host, trusted_now()), value)
    }

    /// Like [`edit`](Self::edit), for what the pool writes by itself. It loses against a person's simultaneous change.
    pub fn note(&self, key: &str, value: Value) -> PoolRecord {
        self.latest(key)
            .edited_by(Author::pool(self.host, trusted_now()), value)
    }

    /// Returns a record that every host derives from what it has. It replaces the version that this host knows, but no
    /// [edit](Self::edit) that it has yet to hear of. Of two hosts' successors to one version, the higher `rank` wins.
    pub fn successor(&self, key: &str, value: Value, rank: u32) -> PoolRecord {
        let known = self.latest(key).version.max(INHERITED_VERSION);
        PoolRecord {
            value,
            ..PoolRecord::absent(key, known.saturating_add(1 + i64::from(rank)))
        }
    }

    /// Returns a record, or one that stands for its deletion or absence.
    fn latest(&self, key: &str) -> PoolRecord {
        let state = self.store.state();
        state.get(key).cloned().unwrap_or_else(|| {
            let deleted_at = self
                .store
                .tombstones()
                .version(key_for_name(state.scope.pool(), key));
            PoolRecord::absent(
                key,
                deleted_at
                    .and_then(|version| version.try_into().ok())
                    .unwrap_or(0),
            )
        })
    }

    /// Returns the records that would delete all whose key starts with `prefix`.
    pub fn deletions(&self, prefix: &str) -> Vec<PoolRecord> {
        let live = self
            .list(prefix)
            .into_iter()
            .filter(|record| !record.value.is_null());
        live.map(|record| self.edit(&record.key, Value::Null)).collect()
    }

    /// Checks records that do not come from another host against the limits.
    pub fn admit(&self, records: &[PoolRecord]) -> Result<(), ApiError> {
        let state = self.store.state();
        let added = records
            .iter()
            .filter(|record| {
                record.expires_at.is_none() && !record.value.is_null() && state.get(&record.key).is_none()
            })
            .count();
        let lasting = state.records.iter().filter(|record| record.expires_at.is_none());
        let is_large =
            |record: &PoolRecord| record.key.len() + record.value.to_string().len() > RECORD_BYTES_MAX;
        if records.iter().any(is_large) || (added > 0 && lasting.count() + added > RECORDS_MAX) {
            let message = format!(
                "a pool keeps at most {RECORDS_MAX} records of {} KiB each",
                RECORD_BYTES_MAX >> 10
            );
            return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "records"));
        }
        Ok(())
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.store.overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.store.dismiss_overruled()
    }

    /// Returns whether anything changed.
    pub(crate) fn merge(&self, records: Vec<PoolRecord>) -> Result<bool, FileError> {
        self.store.merge(records)
    }

    pub(super) fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        self.store.follow_pool(pool, is_alone)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    impl Sample for StoredRecords {
        const MANY_DELETIONS: u32 = 400;

        fn entry(id: Uuid, version: u32, content: u32) -> Vec<PoolRecord> {
            vec![PoolRecord::edited(
                &id.to_string(),
                json!(content),
                None,
                time_of(version),
            )]
        }

        fn deletions(ids: &[Uuid], version: u32) -> Vec<PoolRecord> {
            ids.iter()
                .map(|id| PoolRecord::edited(&id.to_string(), Value::Null, None, time_of(version)))
                .collect()
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.get(&id.to_string())
                .is_some_and(|record| !record.value.is_null())
        }
    }

    #[test]
    fn records_are_replicated() {
        check_replication::<StoredRecords>();
    }

    #[test]
    fn expiring_records_leave_no_tombstones() {
        let dir = tempfile::tempdir().unwrap();
        let tombstones = Arc::new(Tombstones::open(dir.path()));
        let store = RecordStore::open(dir.path(), &tombstones, Uuid::nil());
        let ended = |number: i64| PoolRecord {
            // Every other one has expired.
            expires_at: api::Timestamp::from_unix_ms(number % 2 * (trusted_now().unix_ms() + 3_600_000)),
            ..store.edit(&format!("sessions/{number}"), Value::Null)
        };
        store.merge((0..1000).map(ended).collect()).unwrap();
        assert_eq!(
            (
                store.list("sessions/").len(),
                tombstones.for_peer(None).deleted.len()
            ),
            (500, 0)
        );
    }

    #[test]
    fn settings_of_a_joining_host_lose_against_older_ones_of_the_pool() {
        let dir = tempfile::tempdir().unwrap();
        let store = RecordStore::open(dir.path(), &Arc::new(Tombstones::open(dir.path())), Uuid::nil());
        store.follow_pool(Uuid::from_u128(1), true).unwrap();
        store
            .merge(vec![store.edit(WEB_CONSOLE_SETTINGS, json!(1))])
            .unwrap();
        store.follow_pool(Uuid::from_u128(2), false).unwrap();
        store
            .merge(vec![PoolRecord::edited(
                WEB_CONSOLE_SETTINGS,
                json!(2),
                Some(9),
                time_of(1),
            )])
            .unwrap();
        assert_eq!(store.get(WEB_CONSOLE_SETTINGS), Some(2));
    }

    #[test]
    fn edit_wins_over_one_from_a_clock_that_was_ahead() {
        let dir = tempfile::tempdir().unwrap();
        let store = RecordStore::open(dir.path(), &Arc::new(Tombstones::open(dir.path())), Uuid::nil());
        store
            .merge(vec![PoolRecord {
                version: 1 << 50,
                ..store.edit("a/b", json!(1))
            }])
            .unwrap();
        store.merge(vec![store.edit("a/b", json!(2))]).unwrap();
        assert_eq!(store.get("a/b"), Some(2));
    }
}
