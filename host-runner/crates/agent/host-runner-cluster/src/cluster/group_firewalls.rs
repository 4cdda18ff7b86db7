//! This host's persistent copy of the groups' firewall rules.
//!
//! Of two versions of a group's rules, the later one wins. Removed rules stay as an empty version, so that a host
//! that was offline cannot bring them back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use api::{ApiError, ErrorCode, FIREWALL_GROUPS_MAX, Firewall, GroupFirewall, SetFirewall, Timestamp};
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

    fn set(&mut self, group: &str, request: SetFirewall, now: Timestamp) -> Result<GroupFirewall, ApiError> {
        let current = self.find(group);
        let no_rules = Firewall::default();
        let current_rules = current.map_or(&no_rules, |current| &current.firewall);
        if !request.may_replace(current_rules) {
            let message = format!(
                "cannot change the firewall rules of group {group}: someone else has changed them; read them again"
            );
            return Err(ApiError::new(ErrorCode::ConflictingSpec, message).with("field", "firewall"));
        }
        if let Some(unchanged) = current.filter(|current| current.firewall == request.firewall) {
            return Ok(unchanged.clone());
        }
        let with_rules = self.groups.iter().filter(|stored| !stored.firewall.is_default());
        if current_rules.is_default() && with_rules.count() >= FIREWALL_GROUPS_MAX {
            let message = format!(
                "cannot set firewall rules for group {group}: at most {FIREWALL_GROUPS_MAX} groups can have rules; remove those of another"
            );
            return Err(ApiError::new(ErrorCode::MalformedRequest, message).with("field", "group"));
        }
        let saved = GroupFirewall {
            group: group.to_owned(),
            firewall: request.firewall,
            // This version must win even if the clock is behind.
            changed_at: current.map_or(now, |current| now.max(current.changed_at.next())),
        };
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
        }
    }

    fn add_versions(&mut self, incoming: Vec<GroupFirewall>) {
        // The contents break a tie, so that all hosts choose the same version.
        let rank = |group: &GroupFirewall| (group.changed_at, serde_json::to_string(&group.firewall).ok());
        for group in incoming {
            match self.groups.iter_mut().find(|stored| stored.group == group.group) {
                Some(stored) if *stored != group && rank(stored) < rank(&group) => *stored = group,
                Some(_) => {}
                None => self.groups.push(group),
            }
        }
        self.groups.sort_by(|a, b| a.group.cmp(&b.group));
    }

    /// Returns `now`, or a time after the group's dropped removal if the clock is behind that.
    fn after_removal(&self, group: &str, now: Timestamp, tombstones: &Tombstones) -> Timestamp {
        let removal = tombstones.version(key_for_name(self.scope.pool(), group));
        removal.map_or(now, |version| now.max(to_timestamp(version).next()))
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
    pub fn set(&self, group: &str, request: SetFirewall, now: Timestamp) -> Result<GroupFirewall, ApiError> {
        check_group(group, &request.firewall).map_err(|error| error.to_api())?;
        self.0.edit(|stored| {
            stored.set(
                group,
                request,
                stored.after_removal(group, now, self.0.tombstones()),
            )
        })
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
        let stale = stored.set("web", request(FirewallAction::Drop), at(900)).unwrap();
        stored.set("web", SetFirewall::default(), at(100)).unwrap();
        stored.add_versions(vec![stale]);
        assert!(stored.find("web").unwrap().firewall.is_default());
    }

    #[test]
    fn instances_keep_their_groups_rules_when_their_host_changes_pools() {
        let mut stored = StoredGroups::default();
        for group in ["db", "unused", "web"] {
            stored.set(group, request(FirewallAction::Drop), at(900)).unwrap();
        }
        let in_use = ["db", "web"].map(str::to_owned).into();
        for (pool, is_alone) in [(1, false), (2, true), (3, false)] {
            stored.keep_in_pool(Uuid::from_u128(pool), is_alone, &in_use);
        }
        let of_new_pool = StoredGroups::default().set("web", request(FirewallAction::Reject), at(100));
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
            .set("web", from_no_rules(FirewallAction::Drop), at(1))
            .unwrap();
        let repeated = stored.set("web", from_no_rules(FirewallAction::Drop), at(2));
        assert_eq!(repeated.unwrap(), saved);
        let outdated = stored.set("web", from_no_rules(FirewallAction::Reject), at(3));
        assert_eq!(outdated.unwrap_err().code, ErrorCode::ConflictingSpec);
    }

    #[test]
    fn dropped_removal_still_wins_but_only_in_its_pool_and_over_earlier_rules() {
        let dir = tempfile::tempdir().unwrap();
        let (tombstones, mut stored) = (Tombstones::open(dir.path()), StoredGroups::default());
        let settle = |stored: &mut StoredGroups| stored.settle(&stored.clone(), &tombstones).unwrap();
        let has_rules = |stored: &StoredGroups| stored.find("db").is_some_and(|group| !group.is_deleted());
        let stale = stored.set("db", request(FirewallAction::Drop), at(800)).unwrap();
        let removal = stored.set("db", SetFirewall::default(), at(900)).unwrap();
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
        let now = renewed.after_removal("db", at(1), &tombstones);
        renewed.set("db", request(FirewallAction::Drop), now).unwrap();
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
        let mut set = |number: usize, request| stored.set(&format!("web-{number}"), request, at(1)).is_ok();
        assert!((0..FIREWALL_GROUPS_MAX).all(|number| set(number, request(FirewallAction::Drop))));
        assert!(!set(FIREWALL_GROUPS_MAX, request(FirewallAction::Drop)));
        assert!(set(0, SetFirewall::default()) && set(FIREWALL_GROUPS_MAX, request(FirewallAction::Drop)));
    }
}
