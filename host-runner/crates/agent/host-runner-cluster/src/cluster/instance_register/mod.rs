//! This host's copy of the instance register: which instances the pool has, has deleted, or has lost.
//!
//! Absence is not deletion. An instance counts as deleted only once its host has reported that, or a user has given it
//! up. One that the register does not know may exist.

pub mod names;
mod recovered;
pub mod rules;

use std::path::Path;
use std::sync::Arc;

use api::{ApiError, ClusterConfig, ErrorCode, Presence, RegisteredInstance, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::recovered::RecoveredRegister;
use self::rules::{EntryVersion, Sighting};
use super::pool_scope::PoolScope;
use super::replicated::{Replicated, ReplicatedState};
use crate::state::tombstones::{Deletable, Tombstones, key_for_name};
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;

/// Of earlier deletions, only the fact remains, as a tombstone.
const LISTED_DELETIONS_MAX: usize = 1000;

/// Clients choose IDs, so an instance may have that of a deleted service or job.
fn tombstone_key(id: Uuid) -> Uuid {
    key_for_name(id, "instance")
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Entry(RegisteredInstance);

impl Deletable for Entry {
    fn version(&self) -> u64 {
        EntryVersion::of(&self.0).into()
    }

    fn is_deleted(&self) -> bool {
        self.0.presence == Presence::Deleted
    }

    fn mark_deleted(&mut self, version: u64) {
        let version = EntryVersion::from(version);
        self.0.epoch = version.epoch;
        self.0.revision = version.revision;
        self.0.presence = Presence::Deleted;
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredRegister {
    scope: PoolScope,
    /// Ordered by ID.
    instances: Vec<Entry>,
}

impl StoredRegister {
    fn position(&self, id: Uuid) -> Result<usize, usize> {
        self.instances.binary_search_by_key(&id, |entry| entry.0.id)
    }

    fn get(&self, id: Uuid) -> Option<&RegisteredInstance> {
        Some(&self.instances.get(self.position(id).ok()?)?.0)
    }
}

impl ReplicatedState for StoredRegister {
    type Shared = Vec<RegisteredInstance>;

    const FILE_NAME: &str = "instance-register.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::Instances);

    fn shared(&self) -> Self::Shared {
        self.instances.iter().map(|entry| entry.0.clone()).collect()
    }

    fn merge(&mut self, incoming: Self::Shared, _: &Tombstones) -> Result<(), FileError> {
        for entry in incoming {
            match self.position(entry.id) {
                Ok(index) if entry > self.instances[index].0 => self.instances[index] = Entry(entry),
                Ok(_) => {}
                Err(index) => self.instances.insert(index, Entry(entry)),
            }
        }
        Ok(())
    }

    fn settle(&mut self, before: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        let undeleted = self.instances.iter().filter(|entry| !entry.is_deleted()).count();
        let limit = undeleted + LISTED_DELETIONS_MAX;

        // The earliest deletions make room, because retention still needs the dates of the latest.
        self.instances.sort_by_key(|entry| entry.0.deleted_at);
        tombstones.settle(&mut self.instances, &before.instances, limit, |entry| {
            tombstone_key(entry.0.id)
        })?;
        self.instances.sort_by_key(|entry| entry.0.id);
        Ok(())
    }

    /// To a host that has left, all instances of the pool would look lost. It registers its own again.
    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        let had_left = self.scope.has_left();
        let _discarded_on_leaving = self.scope.follow(pool, is_alone);

        if self.scope.has_left() && !had_left {
            self.instances.clear();
        }
    }
}

/// Read the register here, and write it with
/// [`ClusterNetwork::register_instances`](super::mesh::ClusterNetwork::register_instances).
#[derive(Debug)]
pub struct InstanceRegister {
    store: Replicated<StoredRegister>,
}

impl InstanceRegister {
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Self {
        Self {
            store: Replicated::open(state_dir, tombstones),
        }
    }

    /// Returns a value that is equal on two hosts if their entries are.
    pub fn digest(&self) -> String {
        self.store.digest()
    }

    /// Returns the entries as hosts exchange them, which do not show what was lost with a removed host.
    pub fn shared(&self) -> Vec<RegisteredInstance> {
        self.store.shared()
    }

    /// Returns the entries, given the pool's members.
    pub fn list(&self, pool: &ClusterConfig) -> Vec<RegisteredInstance> {
        self.shared()
            .into_iter()
            .map(|entry| in_pool(entry, pool))
            .collect()
    }

    /// Returns the [shared](Self::shared) entries that have this name.
    pub fn named(&self, name: &str) -> Vec<RegisteredInstance> {
        let state = self.store.state();
        let entries = state.instances.iter().map(|entry| &entry.0);
        entries.filter(|entry| entry.name == name).cloned().collect()
    }

    /// Returns an instance's entry, given the pool's members.
    pub fn get(&self, id: Uuid, pool: &ClusterConfig) -> Option<RegisteredInstance> {
        let entry = self.store.state().get(id)?.clone();
        Some(in_pool(entry, pool))
    }

    /// Returns what has become of an instance, however long ago. `None` if the register has never known it.
    pub fn presence(&self, id: Uuid, pool: &ClusterConfig) -> Option<Presence> {
        match self.get(id, pool) {
            Some(entry) => Some(entry.presence),
            None => self.tombstone(id).map(|_| Presence::Deleted),
        }
    }

    /// Returns the epoch that the instance's next owner must exceed.
    pub fn epoch(&self, id: Uuid) -> u32 {
        let listed = self.store.state().get(id).map(EntryVersion::of);
        listed.max(self.tombstone(id)).unwrap_or_default().epoch
    }

    fn tombstone(&self, id: Uuid) -> Option<EntryVersion> {
        self.store
            .tombstones()
            .version(tombstone_key(id))
            .map(EntryVersion::from)
    }

    /// Returns the IDs of the instances that are recorded as existing on a host.
    pub fn existing_on(&self, host: Uuid) -> Vec<Uuid> {
        let state = self.store.state();
        let entries = state.instances.iter().map(|entry| &entry.0);
        entries
            .filter(|entry| entry.host == host && entry.presence == Presence::Existing)
            .map(|entry| entry.id)
            .collect()
    }

    /// Returns the entry that would record a sighting, or `None` if it is known or outdated.
    pub fn entry_for(&self, sighting: &Sighting, pool: &ClusterConfig) -> Option<RegisteredInstance> {
        let id = sighting.claim.instance;
        match self.get(id, pool) {
            Some(entry) => rules::update(&entry, sighting),
            None => Some(sighting.to_entry(self.tombstone(id).unwrap_or_default())),
        }
    }

    /// Returns the entry that would give up a lost instance, or `None` if it is deleted already.
    ///
    /// # Errors
    /// Fails if the instance is unknown, or exists.
    pub fn entry_for_giving_up(
        &self,
        id: Uuid,
        pool: &ClusterConfig,
        now: Timestamp,
    ) -> Result<Option<RegisteredInstance>, ApiError> {
        if self.presence(id, pool) == Some(Presence::Deleted) {
            return Ok(None);
        }
        let Some(entry) = self.get(id, pool) else {
            let message = format!("the pool has no lost instance with the ID {id}");
            return Err(ApiError::new(ErrorCode::InstanceNotFound, message).with("id", id.to_string()));
        };
        if entry.presence != Presence::Lost {
            let message = format!(
                "cannot give up {}: its host is still in the pool; delete the instance, or remove that host first",
                entry.name
            );
            return Err(ApiError::new(ErrorCode::WrongState, message).with("action", "delete"));
        }

        Ok(Some(rules::deleted(entry, now)))
    }

    /// Returns whether anything changed.
    pub(super) fn merge(&self, entries: Vec<RegisteredInstance>) -> Result<bool, FileError> {
        self.store.merge(entries)
    }

    pub(super) fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<bool, FileError> {
        // An update costs a copy of the register, which an idle pool should not pay in every round.
        let before = self.store.state().scope;
        let mut scope = before;
        if !scope.follow(pool, is_alone) && scope == before {
            return Ok(false);
        }
        self.store.follow_pool(pool, is_alone)
    }
}

/// Applies the removal of hosts, which the cluster configuration records. Nobody has to write that an instance was
/// lost with its host, so it holds however and by whichever version the host was removed.
fn in_pool(mut entry: RegisteredInstance, pool: &ClusterConfig) -> RegisteredInstance {
    if entry.presence == Presence::Existing && pool.member(entry.host).is_none() {
        entry.presence = rules::presence_without_host(&entry);
    }
    entry
}

#[cfg(test)]
mod tests {
    use api::membership::JoiningHost;
    use serde_json::json;

    use super::rules::tests::{ATLAS, BOREA, DB, entry, sighting};
    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    impl Sample for StoredRegister {
        const MANY_DELETIONS: u32 = 1200;

        fn entry(id: Uuid, revision: u32, content: u32) -> Self::Shared {
            let name = content.to_string();
            vec![RegisteredInstance {
                id,
                revision,
                name,
                ..entry(ATLAS, 0)
            }]
        }

        fn deletions(ids: &[Uuid], version: u32) -> Self::Shared {
            let entries = ids.iter().flat_map(|id| Self::entry(*id, version - 1, 0));
            entries
                .map(|entry| rules::deleted(entry, time_of(version)))
                .collect()
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.get(id)
                .is_some_and(|entry| entry.presence != Presence::Deleted)
        }
    }

    fn pool_of(machine: Uuid) -> ClusterConfig {
        let empty = json!({"id": Uuid::nil(), "generation": 1, "name": "pond", "ipv4": "", "ipv6": "", "members": []});
        let empty: ClusterConfig = serde_json::from_value(empty).unwrap();
        empty.with_host(
            &JoiningHost {
                machine,
                name: "host".to_owned(),
                address: None,
            },
            time_of(0),
        )
    }

    fn open(dir: &Path) -> InstanceRegister {
        InstanceRegister::open(dir, &Arc::new(Tombstones::open(dir)))
    }

    #[test]
    fn register_is_replicated() {
        check_replication::<StoredRegister>();
    }

    #[test]
    fn instance_is_lost_with_its_host_and_only_then_can_be_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let register = open(dir.path());
        register.merge(vec![entry(ATLAS, 0)]).unwrap();
        let give_up = |pool| register.entry_for_giving_up(DB, &pool, time_of(5));

        assert_eq!(give_up(pool_of(ATLAS)).unwrap_err().code, ErrorCode::WrongState);
        assert_eq!(register.presence(DB, &pool_of(BOREA)), Some(Presence::Lost));

        register
            .merge(vec![give_up(pool_of(BOREA)).unwrap().unwrap()])
            .unwrap();
        assert_eq!(register.presence(DB, &pool_of(BOREA)), Some(Presence::Deleted));
        assert_eq!(give_up(pool_of(BOREA)), Ok(None));
    }

    #[test]
    fn deletion_outlives_its_entry_until_the_instance_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let register = open(dir.path());
        let pool = pool_of(ATLAS);
        let later: Vec<Uuid> = (100..1200).map(Uuid::from_u128).collect();

        register
            .merge(vec![rules::deleted(entry(ATLAS, 7), time_of(1))])
            .unwrap();
        register.merge(StoredRegister::deletions(&later, 2)).unwrap();
        assert_eq!(register.get(DB, &pool), None);
        assert_eq!(register.presence(DB, &pool), Some(Presence::Deleted));
        assert_eq!(register.epoch(DB), 7);

        register
            .merge(vec![register.entry_for(&sighting(ATLAS, 7), &pool).unwrap()])
            .unwrap();
        assert_eq!(register.presence(DB, &pool), Some(Presence::Existing));
    }
}
