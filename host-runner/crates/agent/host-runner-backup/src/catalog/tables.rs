//! The contents of the backup catalog, and how two hosts' copies merge. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use api::{BackupDestination, BackupExpiry, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::HostHistory;
use crate::host::revision;
use crate::restic::StoredBackup;
use crate::{sequence, validation};

/// Orders the versions of an entry: a sequence number, and a digest that breaks ties alike on all hosts.
type Version = (u64, String);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Entry<T> {
    version: Version,
    value: T,
}

/// A map in which the later version of each entry wins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Table<T>(BTreeMap<String, Entry<T>>);

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone + PartialEq + Serialize> Table<T> {
    pub fn get(&self, key: &str) -> Option<&T> {
        self.0.get(key).map(|entry| &entry.value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.0.iter().map(|(key, entry)| (key, &entry.value))
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().map(|entry| &entry.value)
    }

    /// Makes `value` win over the current one, even if the clock is behind.
    pub fn set(&mut self, key: String, value: T, now: Timestamp) {
        let previous = self.0.get(&key);
        if previous.is_none_or(|previous| previous.value != value) {
            let number = sequence::next(previous.map_or(0, |previous| previous.version.0), now);
            let version = (number, revision(&value).unwrap_or_default());
            self.0.insert(key, Entry { version, value });
        }
    }

    fn retain(&mut self, keep: impl Fn(&str, &T) -> bool) {
        self.0.retain(|key, entry| keep(key, &entry.value));
    }

    fn versions(&self) -> BTreeMap<String, Version> {
        let entries = self.0.iter();
        entries
            .map(|(key, entry)| (key.clone(), entry.version.clone()))
            .collect()
    }

    fn newer_than(&self, known: &BTreeMap<String, Version>) -> Self {
        let newer = (self.0.iter()).filter(|(key, entry)| Some(&entry.version) > known.get(*key));
        Self(newer.map(|(key, entry)| (key.clone(), entry.clone())).collect())
    }

    fn merge(&mut self, other: &Self) {
        let newer = other.newer_than(&self.versions());
        self.0.extend(newer.0);
    }
}

/// The password of a repository.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

/// A repository, as a host has last listed it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Listing {
    /// The host that created the repository.
    pub owner: Uuid,
    pub owner_name: String,
    pub destination: BackupDestination,
    /// `None` if its owner has never shared it.
    pub password: Option<Password>,
    /// The public key for which the password is stored next to the repository. Empty if unknown.
    pub recovery_key: String,
    /// The public key of the pool that the repository was adopted from, if the password is stored for that one too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_key: Option<String>,
    /// False while damage is known whose extent is not.
    pub is_sound: bool,
    /// IDs of the backups that are known to be unrestorable.
    pub damaged: BTreeSet<String>,
    pub backups: Vec<StoredBackup>,
}

impl Listing {
    pub fn without_password(
        owner: Uuid,
        name: &str,
        destination: BackupDestination,
        backups: Vec<StoredBackup>,
    ) -> Self {
        Self {
            owner,
            owner_name: name.to_owned(),
            destination,
            password: None,
            recovery_key: String::new(),
            adopted_key: None,
            is_sound: true,
            damaged: BTreeSet::new(),
            backups,
        }
    }

    pub fn without_backups(&self) -> Self {
        Self {
            backups: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns whether the repository is in a folder, which may be a different one on each host.
    pub fn is_in_folder(&self) -> bool {
        self.destination.machine.is_none() && self.destination.remote_target().is_none()
    }

    pub fn key(&self) -> String {
        let BackupDestination { folder, machine } = &self.destination;
        format!("{} {} {folder}", self.owner, machine.unwrap_or_default())
    }
}

/// What a user has decided about a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    Pinned,
    Unpinned,
    /// The backup is hidden, and removed as soon as a host can do so.
    Deleted,
}

/// Whether the pool may prune the repositories of a host that it has adopted from its backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Adoption {
    Unconfirmed,
    Confirmed,
}

/// What became of a repository in a folder when its owner was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Whereabouts {
    /// Another host has found it in that folder.
    Reachable,
    /// No other host has, so it was on a disk of the owner.
    LeftBehind,
}

/// A host's own settings, encrypted with each job's recovery key and Base64-encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSettings(pub Vec<String>);

/// The versions of the entries that a host has.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogVersions {
    repositories: BTreeMap<String, Version>,
    marks: BTreeMap<String, Version>,
    histories: BTreeMap<String, Version>,
    expiry: BTreeMap<String, Version>,
    adoptions: BTreeMap<String, Version>,
    whereabouts: BTreeMap<String, Version>,
    host_settings: BTreeMap<String, Version>,
}

/// What the hosts of a pool share about their backups.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalog {
    /// By [`Listing::key`].
    pub repositories: Table<Listing>,
    /// By [`StoredBackup::identity`].
    pub marks: Table<Mark>,
    /// By host ID.
    pub histories: Table<HostHistory>,
    /// Has one entry once a user has set or confirmed the rule.
    pub expiry: Table<BackupExpiry>,
    /// By the ID of the repositories' owner.
    pub adoptions: Table<Adoption>,
    /// By [`Listing::key`].
    pub whereabouts: Table<Whereabouts>,
    /// By host ID.
    pub host_settings: Table<SealedSettings>,
}

impl Catalog {
    pub fn versions(&self) -> CatalogVersions {
        CatalogVersions {
            repositories: self.repositories.versions(),
            marks: self.marks.versions(),
            histories: self.histories.versions(),
            expiry: self.expiry.versions(),
            adoptions: self.adoptions.versions(),
            whereabouts: self.whereabouts.versions(),
            host_settings: self.host_settings.versions(),
        }
    }

    pub fn newer_than(&self, known: &CatalogVersions) -> Self {
        Self {
            repositories: self.repositories.newer_than(&known.repositories),
            marks: self.marks.newer_than(&known.marks),
            histories: self.histories.newer_than(&known.histories),
            expiry: self.expiry.newer_than(&known.expiry),
            adoptions: self.adoptions.newer_than(&known.adoptions),
            whereabouts: self.whereabouts.newer_than(&known.whereabouts),
            host_settings: self.host_settings.newer_than(&known.host_settings),
        }
    }

    /// Merges the valid parts of a peer's catalog.
    pub fn merge(&mut self, mut other: Self) {
        other.repositories.retain(|key, listing| {
            key == listing.key() && validation::validate_destination(&listing.destination).is_ok()
        });
        (other.expiry).retain(|key, expiry| key.is_empty() && validation::validate_expiry(*expiry).is_ok());
        self.repositories.merge(&other.repositories);
        self.marks.merge(&other.marks);
        self.histories.merge(&other.histories);
        self.expiry.merge(&other.expiry);
        self.adoptions.merge(&other.adoptions);
        self.whereabouts.merge(&other.whereabouts);
        self.host_settings.merge(&other.host_settings);
    }

    /// Records a listing. A repository that was copied to another target has the same backups twice; they belong to
    /// the target that is in use.
    pub fn record(&mut self, mut listing: Listing, is_in_use: bool, now: Timestamp) {
        let key = listing.key();
        let others =
            (self.repositories.values()).filter(|other| other.owner == listing.owner && other.key() != key);
        for mut other in others.cloned().collect::<Vec<Listing>>() {
            let (loser, winner) = if is_in_use {
                (&mut other, &listing)
            } else {
                (&mut listing, &other)
            };
            let taken: BTreeSet<&str> = winner.backups.iter().map(StoredBackup::identity).collect();
            loser.backups.retain(|backup| !taken.contains(backup.identity()));
            self.repositories.set(other.key(), other, now);
        }
        self.repositories.set(key, listing, now);
    }

    /// Drops what concerns no backup any more. Pins stay, because a listing can lack a backup for a moment.
    pub fn collect_garbage(&mut self, removed_hosts: &BTreeSet<Uuid>) {
        let backups = || self.repositories.values().flat_map(|listing| &listing.backups);
        let listed: BTreeSet<&str> = backups().map(StoredBackup::identity).collect();
        let authors: BTreeSet<Uuid> = backups().filter_map(|backup| Some(backup.stamp?.host)).collect();
        (self.marks).retain(|backup, mark| *mark == Mark::Pinned || listed.contains(backup));
        self.histories.retain(|host, _| {
            (host.parse()).is_ok_and(|host: Uuid| !removed_hosts.contains(&host) || authors.contains(&host))
        });
        self.host_settings.retain(|host, _| {
            host.parse()
                .is_ok_and(|host: Uuid| !removed_hosts.contains(&host))
        });
    }

    /// Returns whether nothing in a repository may expire before a user has confirmed the rule.
    pub fn awaits_confirmation(&self, listing: &Listing) -> bool {
        self.adoptions.get(&listing.owner.to_string()) == Some(&Adoption::Unconfirmed)
    }

    /// Sets the expiry rule, and with that confirms it for the repositories that were adopted so far.
    pub fn set_expiry(&mut self, expiry: BackupExpiry, now: Timestamp) {
        self.expiry.set(String::new(), expiry, now);

        let owners: Vec<String> = self.adoptions.0.keys().cloned().collect();
        for owner in owners {
            self.adoptions.set(owner, Adoption::Confirmed, now);
        }
    }

    /// Returns whether a repository has left the pool with a removed host.
    pub fn has_lost(&self, listing: &Listing, removed_hosts: &BTreeSet<Uuid>) -> bool {
        match listing.destination.machine {
            Some(host) => removed_hosts.contains(&host),
            None => {
                removed_hosts.contains(&listing.owner)
                    && self.whereabouts.get(&listing.key()) == Some(&Whereabouts::LeftBehind)
            }
        }
    }

    /// Returns the part that a host takes along into another pool.
    pub fn of_host(&self, host: Uuid) -> Self {
        let mut own = Self {
            repositories: self.repositories.clone(),
            marks: self.marks.clone(),
            ..Self::default()
        };
        own.repositories.retain(|_, listing| listing.owner == host);
        own
    }

    /// Returns the restorable backups of one instance or of all, newest first. Those that a removed host stored are
    /// gone with it.
    pub fn restore_points(
        &self,
        instance: Option<Uuid>,
        removed_hosts: &BTreeSet<Uuid>,
    ) -> Vec<(&StoredBackup, &Listing)> {
        let (mut points, mut seen) = (Vec::new(), BTreeSet::new());
        for listing in self
            .repositories
            .values()
            .filter(|listing| !self.has_lost(listing, removed_hosts))
        {
            for backup in &listing.backups {
                if instance.is_none_or(|instance| instance == backup.instance)
                    && !listing.damaged.contains(&backup.id)
                    && self.marks.get(backup.identity()) != Some(&Mark::Deleted)
                    // A backup that was listed twice would replace itself.
                    && seen.insert(backup.identity())
                {
                    points.push((backup, listing));
                }
            }
        }
        api::sort_backups(&mut points, |(backup, _)| backup.order());
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::tests::backup;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(ms).unwrap()
    }

    /// Returns the repository of host 1 on host `holder`.
    fn listing(holder: u128, backups: &[u64]) -> Listing {
        let destination = BackupDestination {
            folder: String::new(),
            machine: Some(Uuid::from_u128(holder)),
        };
        let backups = backups.iter().map(|sequence| backup(*sequence, 0)).collect();
        Listing::without_password(Uuid::from_u128(1), "atlas", destination, backups)
    }

    /// Returns the sequence number and the holder of each restore point.
    fn points(catalog: &Catalog, removed: &[u128]) -> Vec<(u64, u128)> {
        let removed = removed.iter().copied().map(Uuid::from_u128).collect();
        let points = catalog.restore_points(None, &removed).into_iter();
        points
            .map(|(backup, listing)| (backup.sequence(), listing.destination.machine.unwrap().as_u128()))
            .collect()
    }

    fn pull(into: &mut Catalog, from: &Catalog) {
        let changes = serde_json::to_string(&from.newer_than(&into.versions())).unwrap();
        into.merge(serde_json::from_str(&changes).unwrap());
        into.collect_garbage(&BTreeSet::new());
    }

    #[test]
    fn returning_host_brings_back_no_deleted_backup_even_if_its_clock_was_ahead() {
        let (mut away, mut pool) = (Catalog::default(), Catalog::default());
        away.record(listing(2, &[1, 2]), true, at(9_000));
        pull(&mut pool, &away);
        pool.marks.set("1".to_owned(), Mark::Deleted, at(1));
        assert_eq!(points(&pool, &[]), [(2, 2)]);
        pool.record(listing(2, &[2]), true, at(2));
        pull(&mut pool, &away);
        pull(&mut away, &pool);
        assert_eq!(
            (points(&away, &[]), away.marks.values().count()),
            (vec![(2, 2)], 0)
        );
        assert_eq!(pool.newer_than(&away.versions()), Catalog::default());
    }

    #[test]
    fn backups_follow_their_repository_to_another_host() {
        let mut catalog = Catalog::default();
        catalog.record(listing(2, &[1, 2]), true, at(1));
        assert_eq!(points(&catalog, &[1]), [(2, 2), (1, 2)]);
        assert_eq!(points(&catalog, &[2]), []);
        catalog.record(listing(3, &[1]), true, at(2));
        catalog.record(listing(2, &[1, 2]), false, at(3));
        assert_eq!(points(&catalog, &[]), [(2, 2), (1, 3)]);
        assert_eq!(points(&catalog, &[2]), [(1, 3)]);
    }

    #[test]
    fn adoption_awaits_a_confirmation_even_of_an_unchanged_rule() {
        let adopted = listing(2, &[1]);
        let released = r#"{"repositories": {}, "marks": {}, "histories": {}, "expiry": {}}"#;
        let mut peer: Catalog = serde_json::from_str(released).unwrap();
        let mut catalog = Catalog::default();

        catalog.set_expiry(BackupExpiry::default(), at(1));
        catalog
            .adoptions
            .set(adopted.owner.to_string(), Adoption::Unconfirmed, at(2));
        pull(&mut peer, &catalog);
        assert!(peer.awaits_confirmation(&adopted));

        peer.set_expiry(BackupExpiry::default(), at(0));
        pull(&mut catalog, &peer);
        assert!(!catalog.awaits_confirmation(&adopted));
    }

    #[test]
    fn invalid_entries_of_a_peer_are_ignored() {
        let (mut peer, mut catalog, mut relative) =
            (Catalog::default(), Catalog::default(), listing(2, &[1]));
        relative.destination.machine = None;
        peer.record(relative, true, at(1));
        let expiry = BackupExpiry {
            manual_days: 0,
            deleted_days: 0,
        };
        peer.expiry.set(String::new(), expiry, at(1));
        pull(&mut catalog, &peer);
        assert_eq!(catalog, Catalog::default());
    }
}
