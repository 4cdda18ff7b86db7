//! This host's persistent copy of the pool's users.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use api::{
    ApiError, Author, DeletedVersions, Deletion, ErrorCode, MergedByField as _, OverruledChange, Quota,
    RemovedUser, SavedUser, SecretDigest, SetUsers, Timestamp, USERS_MAX, User, UserRecord, UserRole,
    UserSet, UserSpec,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster::pool_scope::PoolScope;
use crate::cluster::replicated::{Replicated, ReplicatedState};
use crate::host::hex;
use crate::state::tombstones::Tombstones;
use crate::state::validation::check_name;
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;

/// Bounds what other hosts can add. It exceeds the limit for creating users, so that hosts which created users
/// while they were apart still converge.
const STORED_USERS_MAX: usize = 4 * USERS_MAX;

/// For each instance that this host has shut down at an end date, that date.
pub type ExpiredInstances = BTreeMap<Uuid, Timestamp>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredUsers {
    scope: PoolScope,
    set: UserSet,
    /// The users that this host had when it left its last pool.
    #[serde(default)]
    inherited: BTreeSet<Uuid>,
    expired_instances: ExpiredInstances,
}

impl ReplicatedState for StoredUsers {
    type Shared = UserSet;

    const FILE_NAME: &str = "users.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::Users);
    const GOVERNS_ACCESS: bool = true;

    fn shared(&self) -> UserSet {
        self.set.clone()
    }

    fn merge(&mut self, mut incoming: UserSet, tombstones: &Tombstones) -> Result<(), FileError> {
        incoming.users.truncate(STORED_USERS_MAX);
        incoming.users.retain(|UserRecord { user, .. }| {
            // A role of a newer version must replace the known one, or the user would keep their former rights.
            let spec = UserSpec {
                role: UserRole::Viewer,
                ..user.spec.clone()
            };
            let is_valid = spec.validate().is_ok() && check_name(&user.group).is_ok();
            if !is_valid {
                tracing::warn!(user = %user.id, "ignoring an invalid user");
            }
            is_valid
        });
        let removals = self.set.removed.iter().chain(&incoming.removed);
        let known = removals.map(|removed| removed.id).collect();
        self.set.merge(incoming);
        tombstones.record_unlisted(known, self.set.removed.iter().map(|removed| removed.id))
    }

    fn settle(&mut self, _: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        self.set
            .users
            .retain(|record| !tombstones.contains(record.user.id));
        self.set.users.truncate(STORED_USERS_MAX);
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        let of_users = self.set.users.iter().flat_map(UserRecord::overruled_changes);
        let of_removed = self.set.removed.iter().flat_map(Deletion::overruled_changes);
        of_users.chain(of_removed).collect()
    }

    fn dismiss_overruled(&mut self) {
        self.set.users.iter_mut().for_each(UserRecord::dismiss_overruled);
        self.set.removed.iter_mut().for_each(Deletion::dismiss_overruled);
    }

    fn follow_pool(&mut self, pool: Uuid, is_alone: bool) {
        let had_left = self.scope.has_left();
        if self.scope.follow(pool, is_alone) {
            tracing::warn!("discarding the users of the pool that this host has left");
            let inherited = &self.inherited;
            self.set
                .users
                .retain(|record| !inherited.contains(&record.user.id));
        }
        if !self.scope.has_left() {
            self.inherited.clear();
        } else if !had_left {
            self.inherited = self.set.users.iter().map(|record| record.user.id).collect();
        }
    }
}

#[derive(Debug)]
pub struct UserRegistry(Replicated<StoredUsers>);

impl UserRegistry {
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Self {
        Self(Replicated::open(state_dir, tombstones))
    }

    /// Returns the copy that hosts exchange.
    pub fn user_set(&self) -> UserSet {
        self.0.shared()
    }

    /// Returns the part of that copy which concerns some users.
    pub(super) fn subset(&self, ids: &BTreeSet<Uuid>) -> UserSet {
        let set = &self.0.state().set;
        let users = set.users.iter().filter(|record| ids.contains(&record.user.id));
        let removed = set.removed.iter().filter(|removed| ids.contains(&removed.id));
        UserSet {
            users: users.cloned().collect(),
            removed: removed.cloned().collect(),
        }
    }

    pub(super) fn digest(&self) -> String {
        self.0.digest()
    }

    /// Returns the users that satisfy `predicate`, ordered by ID.
    pub fn filter(&self, predicate: impl Fn(&User) -> bool) -> Vec<User> {
        let stored = self.0.state();
        let users = stored.set.users.iter().map(|record| &record.user);
        users.filter(|user| predicate(user)).cloned().collect()
    }

    pub(super) fn record(&self, id: Uuid) -> Option<UserRecord> {
        self.0
            .state()
            .set
            .users
            .iter()
            .find(|record| record.user.id == id)
            .cloned()
    }

    /// Returns the user who has this secret, even after their end date.
    pub fn find_by_secret(&self, secret: &str) -> Option<User> {
        let digest = api::user_secret::digest(secret);
        let stored = self.0.state();
        let record = stored
            .set
            .users
            .iter()
            .find(|record| record.digest.sha256 == digest)?;
        Some(record.user.clone())
    }

    /// Creates or updates users by name, all or none.
    pub fn save(&self, request: SetUsers, author: Author) -> Result<Vec<SavedUser>, ApiError> {
        let mut names = BTreeSet::new();
        for spec in &request.users {
            spec.validate()?;
            if !names.insert(spec.name.clone()) {
                return Err(name_taken(&spec.name, "the request has this name twice"));
            }
        }
        self.0.edit(|stored| {
            let records = &mut stored.set.users;
            let limit = USERS_MAX.max(records.len());
            let mut saved = Vec::new();
            for spec in request.users {
                let namesakes = records.iter().filter(|record| record.user.spec.name == spec.name);
                if namesakes.count() > 1 {
                    let message = format!(
                        "cannot save user {}: two users have this name; remove one by its ID",
                        spec.name
                    );
                    return Err(ApiError::new(ErrorCode::NameTaken, message)
                        .with("name", spec.name)
                        .with("why", "user"));
                }
                match records
                    .iter_mut()
                    .find(|record| record.user.spec.name == spec.name)
                {
                    Some(_) if !request.update_existing => {
                        return Err(name_taken(&spec.name, "another user has this name"));
                    }
                    Some(record) => {
                        update_user(record, spec, author);
                        saved.push(SavedUser {
                            user: record.user.clone(),
                            secret: None,
                        });
                    }
                    None => {
                        let (record, created) = create_user(spec, author.now);
                        records.push(record);
                        saved.push(created);
                    }
                }
            }
            if records.len() > limit {
                let message =
                    format!("cannot save the users: a pool has at most {USERS_MAX}; remove some first");
                return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "users"));
            }
            records.sort_by_key(|record| record.user.id);
            Ok(saved)
        })
    }

    /// Changes the quotas of those users who still exist. Returns the IDs of the ones that had another.
    pub(super) fn set_quotas(
        &self,
        quotas: &BTreeMap<Uuid, Quota>,
        author: Author,
    ) -> Result<BTreeSet<Uuid>, ApiError> {
        self.0.edit(|stored| {
            let mut changed = BTreeSet::new();
            for record in &mut stored.set.users {
                let User { id, spec, .. } = &record.user;
                if let Some(&quota) = quotas.get(id).filter(|quota| **quota != spec.quota) {
                    changed.insert(*id);
                    update_user(
                        record,
                        UserSpec {
                            quota,
                            ..spec.clone()
                        },
                        author,
                    );
                }
            }
            Ok(changed)
        })
    }

    /// Removes a user, even one that this host has not heard of yet.
    pub fn remove(&self, id: Uuid, now: Timestamp) -> Result<(), ApiError> {
        self.merge(UserSet {
            users: Vec::new(),
            removed: vec![RemovedUser {
                id,
                removed_at: now,
                field_versions: Some(DeletedVersions::of(self.record(id).as_ref())),
            }],
        })
    }

    /// Replaces a user's secret, even if the clock is behind that of the host that issued the previous one.
    pub fn issue_secret(&self, id: Uuid, now: Timestamp) -> Result<SavedUser, ApiError> {
        self.0.edit(|stored| {
            let record = stored.set.users.iter_mut().find(|record| record.user.id == id);
            let record = record.ok_or_else(|| {
                let message = format!("user {id} does not exist or was removed");
                ApiError::new(ErrorCode::UserNotFound, message).with("id", id.to_string())
            })?;
            let (secret, digest) = new_secret(now.max(record.digest.issued_at.next()));
            record.digest = digest;
            Ok(SavedUser {
                user: record.user.clone(),
                secret: Some(secret),
            })
        })
    }

    /// Merges the valid parts of `incoming`.
    pub fn merge(&self, incoming: UserSet) -> Result<(), ApiError> {
        self.0.merge(incoming).map(drop).map_err(|error| error.to_api())
    }

    /// Records the host's current pool, and discards the users of a pool that it has left.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool) -> Result<(), ApiError> {
        let followed = self.0.follow_pool(pool, is_alone);
        followed.map(drop).map_err(|error| error.to_api())
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.0.overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.0.dismiss_overruled()
    }

    pub fn expired_instances(&self) -> ExpiredInstances {
        self.0.state().expired_instances.clone()
    }

    pub fn set_expired_instances(&self, instances: ExpiredInstances) -> Result<(), ApiError> {
        self.0.edit(|stored| {
            stored.expired_instances = instances;
            Ok(())
        })
    }
}

fn create_user(spec: UserSpec, now: Timestamp) -> (UserRecord, SavedUser) {
    let user = User {
        id: Uuid::now_v7(),
        group: format!("{}-{}", spec.name, hex(&rand::random::<[u8; 4]>())),
        spec,
        created_at: now,
        changed_at: now,
    };
    let (secret, digest) = new_secret(now);
    let saved = SavedUser {
        user: user.clone(),
        secret: Some(secret),
    };
    (
        UserRecord {
            user,
            digest,
            field_versions: None,
        },
        saved,
    )
}

fn update_user(record: &mut UserRecord, spec: UserSpec, author: Author) {
    if record.user.spec == spec {
        return;
    }

    let previous = record.clone();
    record.user.spec = spec;
    // This version must be the later one even if the clock is behind.
    record.user.changed_at = author.now.max(previous.user.changed_at.next());
    record.record_edit(&previous, author);
}

fn new_secret(issued_at: Timestamp) -> (String, SecretDigest) {
    let secret = api::user_secret::generate();
    let sha256 = api::user_secret::digest(&secret);
    (secret, SecretDigest { issued_at, sha256 })
}

fn name_taken(name: &str, cause: &str) -> ApiError {
    ApiError::new(ErrorCode::NameTaken, format!("cannot add user {name}: {cause}"))
        .with("name", name)
        .with("why", "user")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};

    fn open(dir: &Path) -> UserRegistry {
        UserRegistry::open(dir, &Arc::new(Tombstones::open(dir)))
    }

    fn save(registry: &UserRegistry, names: &[&str]) -> Result<Vec<SavedUser>, ErrorCode> {
        let request = SetUsers {
            users: names
                .iter()
                .map(|name| UserSpec::new(*name, UserRole::Owner))
                .collect(),
            update_existing: false,
        };
        registry
            .save(request, Author::person(Uuid::nil(), Timestamp::default()))
            .map_err(|error| error.code)
    }

    #[test]
    fn roster_is_saved_completely_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        save(&registry, &["mei"]).unwrap();
        assert_eq!(save(&registry, &["omar", "mei"]), Err(ErrorCode::NameTaken));
        assert_eq!(save(&registry, &["omar", "omar"]), Err(ErrorCode::NameTaken));
        assert_eq!(save(&registry, &["omar", "Li Na"]), Err(ErrorCode::InvalidName));
        let many: Vec<String> = (0..USERS_MAX).map(|number| number.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert_eq!(save(&registry, &many), Err(ErrorCode::OutOfRange));
        assert_eq!(open(dir.path()).filter(|_| true).len(), 1);
    }

    #[test]
    fn stale_copy_revives_neither_a_secret_nor_a_user() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        let first = save(&registry, &["mei"]).unwrap().remove(0);
        let stale = registry.user_set();
        let second = registry
            .issue_secret(first.user.id, Timestamp::default())
            .unwrap();
        let is_valid = |saved: &SavedUser| registry.find_by_secret(saved.secret.as_ref().unwrap()).is_some();
        registry.merge(stale.clone()).unwrap();
        assert!(!is_valid(&first) && is_valid(&second));
        let file = std::fs::read_to_string(dir.path().join(StoredUsers::FILE_NAME)).unwrap();
        assert!(!file.contains(second.secret.as_deref().unwrap()));

        registry.remove(first.user.id, Timestamp::default()).unwrap();
        registry.merge(stale).unwrap();
        assert!(!is_valid(&first) && !is_valid(&second));
        let namesake = save(&registry, &["mei"]).unwrap().remove(0);
        assert_ne!(namesake.user.group, first.user.group);
    }

    #[test]
    fn users_added_after_leaving_a_pool_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        save(&registry, &["mei"]).unwrap();
        registry.follow_pool(Uuid::from_u128(1), false).unwrap();
        registry.follow_pool(Uuid::from_u128(2), true).unwrap();
        let added = save(&registry, &["omar"]).unwrap().remove(0);
        registry.follow_pool(Uuid::from_u128(2), true).unwrap();
        registry.follow_pool(Uuid::from_u128(2), false).unwrap();
        assert_eq!(registry.filter(|_| true), [added.user]);
    }

    #[test]
    fn name_that_two_users_share_cannot_be_updated() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        save(&registry, &["mei"]).unwrap();
        let mut namesake = registry.user_set();
        namesake.users[0].user.id = Uuid::max();
        registry.merge(namesake).unwrap();
        let request = SetUsers {
            users: vec![UserSpec::new("mei", UserRole::Admin)],
            update_existing: true,
        };
        let error = registry
            .save(request, Author::person(Uuid::nil(), Timestamp::default()))
            .unwrap_err();
        assert_eq!(error.code, ErrorCode::NameTaken);
    }

    impl Sample for StoredUsers {
        const MANY_DELETIONS: u32 = 10_001;

        fn entry(id: Uuid, version: u32, content: u32) -> UserSet {
            let spec = UserSpec::new(format!("mei{content}"), UserRole::Owner);
            let (mut record, _) = create_user(spec, time_of(version));
            record.user.id = id;
            UserSet {
                users: vec![record],
                removed: Vec::new(),
            }
        }

        fn deletions(ids: &[Uuid], version: u32) -> UserSet {
            let removed_at = time_of(version);
            let removed = ids.iter().map(|&id| RemovedUser {
                id,
                removed_at,
                field_versions: None,
            });
            UserSet {
                users: Vec::new(),
                removed: removed.collect(),
            }
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.set.users.iter().any(|record| record.user.id == id)
        }
    }

    #[test]
    fn users_are_replicated() {
        check_replication::<StoredUsers>();
    }

    #[test]
    fn largest_set_fits_into_a_request() {
        let text = "\u{10000}".repeat(api::USER_TEXT_CHARS_MAX);
        let spec = UserSpec {
            display_name: text.clone(),
            class: Some(text),
            ..UserSpec::new("m".repeat(api::USER_NAME_CHARS_MAX), UserRole::Operator)
        };
        let (id, removed_at) = (Uuid::nil(), Timestamp::default().next());
        let user_bytes = serde_json::to_vec(&create_user(spec, removed_at).0)
            .unwrap()
            .len();
        let removal = RemovedUser {
            id,
            removed_at,
            field_versions: Some(DeletedVersions::default()),
        };
        let removal_bytes = serde_json::to_vec(&removal).unwrap().len();
        assert!(STORED_USERS_MAX * user_bytes + 10_000 * removal_bytes < api::CHUNK_BYTES_MAX);
    }
}
