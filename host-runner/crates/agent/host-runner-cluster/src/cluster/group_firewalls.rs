//! This host's persistent copy of the groups' firewall rules.
//!
//! A group whose rules were removed stays without any, so that a host that was offline cannot bring them back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use api::{
    ApiError, Author, ErrorCode, FIREWALL_GROUPS_MAX, Firewall, GroupFirewall, MergedByField as _,
    OverruledChange, SetFirewall, Timestamp, merge_copies,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster::pool_scope::PoolScope;
use crate::cluster::replicated::{Replicated, ReplicatedState};
use crate::network::PoolNetwork;
use crate::state::tombstones::{Tombstones, key_for_name, to_timestamp};
use crate::state::validation::{ValidationError, check_firewall, check_label};
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption};

/// Bounds the removed versions, and what other hosts can add.
const STORED_GROUPS_MAX: usize = 4 * FIREWALL_GROUPS_MAX;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredGroups {
    scope: PoolScope,
    /// Ordered by name.
    groups: Vec<GroupFirewall>,
}

impl StoredGroups {
    fn find(&self, group: &str) -> Option<&GroupFirewall> {
        self.groups.iter().find(|stored| stored.group == group)
    }

    /// Returns a group's entry, or one without rules that stands for its dropped removal or its absence.
    fn latest(&self, group: &str, tombstones: &Tombstones) -> GroupFirewall {
        self.find(group).cloned().unwrap_or_else(|| {
            let removal = tombstones.version(key_for_name(self.scope.pool(), group));
            GroupFirewall {
                group: group.to_owned(),
                firewall: Firewall::default(),
                changed_at: removal.map(to_timestamp).unwrap_or_default(),
                field_versions: None,
            }
        })
    }

    fn set(
        &mut self,
        group: &str,
        request: SetFirewall,
        author: Author,
        tombstones: &Tombstones,
    ) -> Result<GroupFirewall, ApiError> {
        let current = self.latest(group, tombstones);
        if !request.may_replace(&current.firewall) {
            let message = format!(
                "cannot change the firewall rules of group {group}: someone else has changed them; read them again"
            );
            return Err(ApiError::new(ErrorCode::ConflictingSpec, message).with("field", "firewall"));
        }
        if current.firewall == request.firewall {
            return Ok(current);
        }

        let with_rules = self.groups.iter().filter(|stored| !stored.firewall.is_default());
        if current.firewall.is_default() && with_rules.count() >= FIREWALL_GROUPS_MAX {
            let message = format!(
                "cannot set firewall rules for group {group}: at most {FIREWALL_GROUPS_MAX} groups can have rules; remove those of another"
            );
            return Err(ApiError::new(ErrorCode::MalformedRequest, message).with("field", "group"));
        }

        let mut saved = GroupFirewall {
            firewall: request.firewall,
            // This version must be the later one even if the clock is behind.
            changed_at: author.now.max(current.changed_at.next()),
            ..current.clone()
        };
        saved.record_edit(&current, author);
        self.add_versions(vec![saved.clone()]);
        Ok(saved)
    }

    fn keep_in_pool(&mut self, pool: Uuid, is_alone: bool, in_use: &BTreeSet<String>) {
        if !self.scope.follow(pool, is_alone) || self.groups.is_empty() {
            return;
        }
        tracing::warn!(
            "discarding the former pool's firewall rules of groups without instances on this host"
        );
        (self.groups).retain(|stored| in_use.contains(&stored.group) && stored.firewall.is_active());
        for stored in &mut self.groups {
            // Any version that the new pool has is later.
            stored.changed_at = Timestamp::default();
            stored.field_versions = None;
        }
    }

    fn add_versions(&mut self, incoming: Vec<GroupFirewall>) {
        let copies = self.groups.drain(..).chain(incoming);
        self.groups = merge_copies(copies, |stored| stored.group.clone(), GroupFirewall::merged);
    }
}

impl ReplicatedState for StoredGroups {
    type Shared = Vec<GroupFirewall>;

    const FILE_NAME: &str = "firewall-groups.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::GroupFirewalls);
    const GOVERNS_ACCESS: bool = true;
    const ON_CORRUPTION: OnCorruption = OnCorruption::Fail {
        remedy: "copy it from another host of the pool, or delete it and set the groups' firewall rules again",
    };

    fn shared(&self) -> Self::Shared {
        self.groups.clone()
    }

    fn merge(&mut self, incoming: Self::Shared, _: &Tombstones) -> Result<(), FileError> {
        self.add_versions(incoming);
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.groups
            .iter()
            .flat_map(GroupFirewall::overruled_changes)
            .collect()
    }

    fn dismiss_overruled(&mut self) {
        self.groups.iter_mut().for_each(GroupFirewall::dismiss_overruled);
    }

    /// Applies the recorded removals after a change, and drops removed versions from a full list.
    fn settle(&mut self, before: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        let pool = self.scope.pool();
        let key = |stored: &GroupFirewall| key_for_name(pool, &stored.group);
        tombstones.settle(&mut self.groups, &before.groups, STORED_GROUPS_MAX, key)?;
        self.groups.truncate(STORED_GROUPS_MAX);
        Ok(())
    }
}

/// Stores the groups' rules, and passes every change on to the network.
#[derive(Debug)]
pub struct GroupFirewalls(Replicated<StoredGroups>);

impl GroupFirewalls {
    /// Loads the rules from `state_dir`.
    ///
    /// # Errors
    /// Fails if the file is unreadable. Continuing without it would remove the rules of running guests.
    pub fn open(
        state_dir: &Path,
        network: &Arc<PoolNetwork>,
        tombstones: &Arc<Tombstones>,
    ) -> Result<Self, FileError> {
        let (store, network) = (Replicated::try_open(state_dir, tombstones)?, Arc::clone(network));
        Ok(Self(store.with_listener(move |stored: &StoredGroups| {
            network.set_group_firewalls(&stored.groups);
        })))
    }

    /// Returns all versions, including removed ones, ordered by group.
    pub fn list(&self) -> Vec<GroupFirewall> {
        self.0.shared()
    }

    pub fn digest(&self) -> String {
        self.0.digest()
    }

    /// Returns a group's version, even a removed one.
    pub fn get(&self, group: &str) -> Option<GroupFirewall> {
        self.0.state().find(group).cloned()
    }

    /// Replaces a group's rules.
    pub fn set(&self, group: &str, request: SetFirewall, author: Author) -> Result<GroupFirewall, ApiError> {
        check_group(group, &request.firewall).map_err(|error| error.to_api())?;
        self.0
            .edit(|stored| stored.set(group, request, author, self.0.tombstones()))
    }

    /// Merges other hosts' versions. Invalid ones are reported after the others are stored.
    pub fn merge(&self, mut incoming: Vec<GroupFirewall>) -> Result<(), ApiError> {
        incoming.truncate(STORED_GROUPS_MAX);
        let mut invalid = None;
        incoming.retain(|group| {
            let checked = check_group(&group.group, &group.firewall);
            checked.map_err(|error| invalid = Some(error.to_api())).is_ok()
        });
        self.0.merge(incoming).map_err(|error| error.to_api())?;
        invalid.map_or(Ok(()), Err)
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.0.overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.0.dismiss_overruled()
    }

    /// Records the host's current pool. When it joins another one, it discards the rules of the pool that it has
    /// left, which would otherwise replace those of groups with the same names. The groups `in_use` by its instances
    /// keep theirs, unless the new pool has its own version.
    pub fn follow_pool(&self, pool: Uuid, is_alone: bool, in_use: &BTreeSet<String>) -> Result<(), ApiError> {
        self.0.edit(|stored| {
            stored.keep_in_pool(pool, is_alone, in_use);
            Ok(())
        })
    }
}

fn check_group(group: &str, firewall: &Firewall) -> Result<(), ValidationError> {
    check_label("group", group)?;
    check_firewall(firewall)
}

#[cfg(test)]
mod tests {
    use api::FirewallAction;

    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication, time_of};
    use crate::state::tombstones::Deletable as _;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(ms).unwrap()
    }

    impl StoredGroups {
        fn set_at(&mut self, group: &str, request: SetFirewall, ms: i64) -> Result<GroupFirewall, ApiError> {
            let no_tombstones = Tombstones::open(Path::new("/nonexistent"));
            self.set(
                group,
                request,
                Author::person(Uuid::now_v7(), at(ms)),
                &no_tombstones,
            )
        }
    }

    fn request(inbound_policy: FirewallAction) -> SetFirewall {
        SetFirewall {
            firewall: Firewall {
                inbound_policy,
                ..Firewall::default()
            },
            replaces: None,
        }
    }

    #[test]
    fn removal_wins_over_a_stale_copy_even_if_the_clock_is_behind() {
        let mut stored = StoredGroups::default();
        let stale = stored.set_at("web", request(FirewallAction::Drop), 900).unwrap();
        stored.set_at("web", SetFirewall::default(), 100).unwrap();
        stored.add_versions(vec![stale]);
        assert!(stored.find("web").unwrap().firewall.is_default());
    }

    #[test]
    fn instances_keep_their_groups_rules_when_their_host_changes_pools() {
        let mut stored = StoredGroups::default();
        for group in ["db", "unused", "web"] {
            stored.set_at(group, request(FirewallAction::Drop), 900).unwrap();
        }
        let in_use = ["db", "web"].map(str::to_owned).into();
        for (pool, is_alone) in [(1, false), (2, true), (3, false)] {
            stored.keep_in_pool(Uuid::from_u128(pool), is_alone, &in_use);
        }
        let of_new_pool = StoredGroups::default().set_at("web", request(FirewallAction::Reject), 100);
        stored.add_versions(vec![of_new_pool.unwrap()]);
        let policies = ["db", "unused", "web"].map(|group| Some(stored.find(group)?.firewall.inbound_policy));
        assert_eq!(
            policies,
            [Some(FirewallAction::Drop), None, Some(FirewallAction::Reject)]
        );
    }

    impl Sample for StoredGroups {
        const MANY_DELETIONS: u32 = 900;

        fn entry(id: Uuid, version: u32, content: u32) -> Self::Shared {
            let policy = [FirewallAction::Drop, FirewallAction::Reject][content as usize % 2];
            vec![GroupFirewall {
                group: id.to_string(),
                firewall: request(policy).firewall,
                changed_at: time_of(version),
                field_versions: None,
            }]
        }

        fn deletions(ids: &[Uuid], version: u32) -> Self::Shared {
            let groups = ids.iter().flat_map(|id| Self::entry(*id, version, 0));
            groups
                .map(|group| GroupFirewall {
                    firewall: Firewall::default(),
                    ..group
                })
                .collect()
        }

        fn has_entry(&self, id: Uuid) -> bool {
            self.find(&id.to_string())
                .is_some_and(|group| !group.is_deleted())
        }

        fn change_pools(store: &Replicated<Self>) {
            for (pool, is_alone) in [(1, false), (2, true), (3, false)] {
                let follow = |stored: &mut Self| {
                    stored.keep_in_pool(Uuid::from_u128(pool), is_alone, &BTreeSet::new());
                    Ok(())
                };
                store.update(follow).unwrap();
            }
        }
    }

    #[test]
    fn rules_are_replicated() {
        check_replication::<StoredGroups>();
    }

    #[test]
    fn change_based_on_outdated_rules_is_refused() {
        let mut stored = StoredGroups::default();
        let from_no_rules = |policy| SetFirewall {
            replaces: Some(Firewall::default()),
            ..request(policy)
        };
        let saved = stored
            .set_at("web", from_no_rules(FirewallAction::Drop), 1)
            .unwrap();
        let repeated = stored.set_at("web", from_no_rules(FirewallAction::Drop), 2);
        assert_eq!(repeated.unwrap(), saved);
        let outdated = stored.set_at("web", from_no_rules(FirewallAction::Reject), 3);
        assert_eq!(outdated.unwrap_err().code, ErrorCode::ConflictingSpec);
    }

    #[test]
    fn dropped_removal_still_wins_but_only_in_its_pool_and_over_earlier_rules() {
        let dir = tempfile::tempdir().unwrap();
        let (tombstones, mut stored) = (Tombstones::open(dir.path()), StoredGroups::default());
        let settle = |stored: &mut StoredGroups| stored.settle(&stored.clone(), &tombstones).unwrap();
        let has_rules = |stored: &StoredGroups| stored.find("db").is_some_and(|group| !group.is_deleted());
        let stale = stored.set_at("db", request(FirewallAction::Drop), 800).unwrap();
        let removal = stored.set_at("db", SetFirewall::default(), 900).unwrap();
        let other = |number| GroupFirewall {
            group: format!("web-{number}"),
            ..removal.clone()
        };
        stored.add_versions((0..STORED_GROUPS_MAX).map(other).collect());
        settle(&mut stored);
        assert_eq!(
            (stored.find("db"), stored.groups.len()),
            (None, STORED_GROUPS_MAX)
        );

        let [mut returned, mut renewed, mut elsewhere] = [(); 3].map(|()| stored.clone());
        returned.add_versions(vec![stale.clone()]);
        let author = Author::person(Uuid::nil(), at(1));
        renewed
            .set("db", request(FirewallAction::Drop), author, &tombstones)
            .unwrap();
        elsewhere.keep_in_pool(Uuid::from_u128(2), false, &BTreeSet::new());
        elsewhere.add_versions(vec![stale]);
        let kept = [returned, renewed, elsewhere].map(|mut stored| {
            settle(&mut stored);
            has_rules(&stored)
        });
        assert_eq!(kept, [false, true, true]);
    }

    #[test]
    fn only_groups_with_rules_count_towards_the_limit() {
        let mut stored = StoredGroups::default();
        let mut set = |number: usize, request| stored.set_at(&format!("web-{number}"), request, 1).is_ok();
        assert!((0..FIREWALL_GROUPS_MAX).all(|number| set(number, request(FirewallAction::Drop))));
        assert!(!set(FIREWALL_GROUPS_MAX, request(FirewallAction::Drop)));
        assert!(set(0, SetFirewall::default()) && set(FIREWALL_GROUPS_MAX, request(FirewallAction::Drop)));
    }
}
