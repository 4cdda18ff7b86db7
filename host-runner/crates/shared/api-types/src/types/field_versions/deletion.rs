//! Deletions that a store lists apart from its entries, and the simultaneous changes that they overrule.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::register::Stamp;
use super::{MergedByField, OverruledChange, Timestamp, list_changes, merge_copies};

/// Number of overruled changes that a deletion lists.
const OVERRULED_MAX: usize = 16;

/// What a deletion remembers of the changes of its entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedVersions {
    /// For each host, the time of its last change that was known to whoever deleted the entry or dismissed the report.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    seen: BTreeMap<Uuid, i64>,
    /// The other changes of people, latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    overruled: Vec<OverruledChange>,
}

impl DeletedVersions {
    /// Describes the deletion of `entry`, which may not have reached this host yet.
    pub fn of(entry: Option<&impl MergedByField>) -> Self {
        let mut deleted = Self::default();
        let versions = entry.and_then(MergedByField::field_versions);
        for register in versions.iter().flat_map(|versions| versions.fields.values()) {
            register.last_seen().for_each(|stamp| deleted.see(stamp));
        }
        deleted
    }

    fn see(&mut self, stamp: Stamp) {
        let seen = self.seen.entry(stamp.host).or_insert(stamp.at);
        *seen = stamp.at.max(*seen);
    }

    fn join(mut self, other: Self) -> Self {
        for (host, at) in other.seen {
            self.see(Stamp { at, host });
        }
        self.overrule(other.overruled);
        self
    }

    /// Lists those of `changes` that have not been seen.
    fn overrule(&mut self, changes: Vec<OverruledChange>) {
        let is_unseen = |change: &OverruledChange| {
            self.seen.get(&change.host).copied() < Some(change.changed_at.unix_ms())
        };
        let unseen = self.overruled.drain(..).chain(changes).filter(is_unseen);

        // Two copies of an entry may have the same change under different names.
        let key = |change: &OverruledChange| (Reverse(change.changed_at), change.host, change.field.clone());
        let choose = |first: OverruledChange, second: OverruledChange| {
            std::cmp::min_by(first, second, |first, second| first.name.cmp(&second.name))
        };
        self.overruled = merge_copies(unseen, key, choose);
        self.overruled.truncate(OVERRULED_MAX);
    }
}

/// The record of a deleted entry.
#[doc(hidden)]
pub trait Deletion {
    /// Returns the ID of the entry.
    fn id(&self) -> Uuid;
    /// Returns the time of the deletion.
    fn deleted_at(&self) -> Timestamp;
    /// Returns the versions. A deletion by the previous release has none, and reports nothing.
    fn versions(&self) -> Option<&DeletedVersions>;
    /// Gives access to the versions.
    fn versions_mut(&mut self) -> &mut Option<DeletedVersions>;

    /// Lists the confirmed changes of people that the deletion did not know of.
    fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.versions()
            .map_or_else(Vec::new, |versions| versions.overruled.clone())
    }

    /// Forgets the [overruled changes](Self::overruled_changes), on every host that this copy reaches.
    fn dismiss_overruled(&mut self) {
        let Some(versions) = self.versions_mut() else {
            return;
        };
        for change in std::mem::take(&mut versions.overruled) {
            versions.see(Stamp {
                at: change.changed_at.unix_ms(),
                host: change.host,
            });
        }
    }
}

/// Reduces the copies of each deletion to one, and removes the deleted `entries`. Keeps the latest `limit` deletions.
#[doc(hidden)]
pub fn apply_deletions<D: Deletion, E: MergedByField>(
    deletions: &mut Vec<D>,
    entries: &mut Vec<E>,
    id_of: impl Fn(&E) -> Uuid,
    limit: usize,
) {
    let merge = |mut first: D, mut second: D| {
        let versions = [first.versions_mut().take(), second.versions_mut().take()];
        let mut earlier = std::cmp::min_by_key(first, second, D::deleted_at);
        *earlier.versions_mut() = versions.into_iter().flatten().reduce(DeletedVersions::join);
        earlier
    };
    *deletions = merge_copies(deletions.drain(..), D::id, merge);

    entries.retain(|entry| {
        let Ok(index) = deletions.binary_search_by_key(&id_of(entry), D::id) else {
            return true;
        };
        if let Some(versions) = deletions[index].versions_mut() {
            versions.overrule(list_changes(entry, |register| register.of_people().collect()));
        }
        false
    });

    deletions.sort_by_key(|deletion| (Reverse(deletion.deleted_at()), deletion.id()));
    deletions.truncate(limit);
}
