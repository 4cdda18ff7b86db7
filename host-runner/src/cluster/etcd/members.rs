//! Decides etcd membership changes when a member fails. Does no I/O; observations and times are passed in.
//!
//! etcd changes one member at a time: the failed member is removed first, then its replacement joins as a
//! non-voting learner until it has caught up. Source: etcd.io, "runtime reconfiguration".

use std::fmt;

use api::ClusterStoreConfig;
use serde::Deserialize;
use uuid::Uuid;

use super::client::EtcdMember;
use super::server::{member_name, peer_url};

/// An entry in etcd's own member list.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ListedMember {
    #[serde(rename = "ID")]
    id: String,
    /// Empty until the member first starts.
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

impl ListedMember {
    fn matches(&self, configured: &EtcdMember) -> bool {
        self.peer_urls.contains(&peer_url(configured))
    }
}

/// The major and minor version of etcd, which determine whether a member can join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EtcdVersion(u32, u32);

impl EtcdVersion {
    /// The oldest supported version: earlier ones have neither the `/v3` gateway nor learners.
    pub const MINIMUM: Self = Self(3, 4);

    /// Parses the first version number in `text`.
    pub fn find_in(text: &str) -> Option<Self> {
        text.split_whitespace().find_map(|word| {
            let mut numbers = word.split('.').map(|number| number.parse().ok());
            Some(Self(numbers.next()??, numbers.next()??))
        })
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// One change to etcd's member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Removes the member with this ID.
    Remove(String),
    /// Adds a learner with this peer URL.
    Add(String),
    /// Promotes the learner with this ID to a voting member.
    Promote(String),
}

/// Returns the next change towards the `wanted` members, or `None` if etcd already has exactly those.
pub fn next_change(wanted: &[EtcdMember], current: &[ListedMember]) -> Option<MemberChange> {
    let is_wanted = |member: &&ListedMember| wanted.iter().any(|configured| member.matches(configured));
    if let Some(unwanted) = current.iter().find(|member| !is_wanted(member)) {
        return Some(MemberChange::Remove(unwanted.id.clone()));
    }
    if let Some(learner) = current.iter().find(|member| member.is_learner) {
        return Some(MemberChange::Promote(learner.id.clone()));
    }
    let missing = wanted
        .iter()
        .find(|configured| !current.iter().any(|member| member.matches(configured)));
    missing.map(|configured| MemberChange::Add(peer_url(configured)))
}

/// Returns the `--initial-cluster` entries for a joining member, or `None` if etcd has not added it yet.
pub fn initial_cluster(local: &EtcdMember, current: &[ListedMember]) -> Option<Vec<String>> {
    current.iter().find(|member| member.matches(local))?;
    let entries = current.iter().flat_map(|member| {
        let name = if member.matches(local) {
            member_name(local.number)
        } else {
            member.name.clone()
        };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    Some(entries.collect())
}

/// Returns the change that removes a member, or `None` if etcd does not list it.
pub fn removal_change(local: &EtcdMember, current: &[ListedMember]) -> Option<MemberChange> {
    let listed = current.iter().find(|member| member.matches(local))?;
    Some(MemberChange::Remove(listed.id.clone()))
}

/// Returns the configuration in which `host` rejoins and copies its data from the other members.
pub fn with_rejoined_member(store: &ClusterStoreConfig, host: Uuid) -> ClusterStoreConfig {
    if !store.machines.contains(&host) {
        return store.clone();
    }
    let others = store.joined.iter().copied().filter(|other| *other != host);
    ClusterStoreConfig {
        generation: store.generation.saturating_add(1),
        machines: store.machines.clone(),
        since: Some(store.initial_generation()),
        joined: others.chain([host]).collect(),
    }
}

/// Returns the configuration in which `replacement` replaces the member `failed`.
pub fn with_replaced_member(
    store: &ClusterStoreConfig,
    failed: Uuid,
    replacement: Uuid,
) -> ClusterStoreConfig {
    if !store.machines.contains(&failed) || store.machines.contains(&replacement) {
        return store.clone();
    }
    let others = |hosts: &[Uuid]| {
        let others = hosts.iter().copied().filter(|host| *host != failed);
        others.chain([replacement]).collect()
    };
    ClusterStoreConfig {
        generation: store.generation.saturating_add(1),
        machines: others(&store.machines),
        since: Some(store.initial_generation()),
        joined: others(&store.joined),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn configured_member(number: u32) -> EtcdMember {
        EtcdMember {
            number,
            address: Ipv4Addr::new(10, 77, 0, u8::try_from(number).unwrap()),
            certificate: Vec::new(),
        }
    }

    fn listed_member(number: u32, is_learner: bool) -> ListedMember {
        ListedMember {
            id: number.to_string(),
            name: member_name(number),
            peer_urls: vec![peer_url(&configured_member(number))],
            is_learner,
        }
    }

    #[test]
    fn replacement_removes_then_adds_learner_then_promotes() {
        let wanted = [1, 2, 4].map(configured_member);
        let mut current = vec![
            listed_member(1, false),
            listed_member(2, false),
            listed_member(3, false),
        ];
        let mut steps = Vec::new();
        while let Some(step) = next_change(&wanted, &current) {
            match &step {
                MemberChange::Remove(id) => current.retain(|member| member.id != *id),
                MemberChange::Add(_) => current.push(ListedMember {
                    name: String::new(),
                    ..listed_member(4, true)
                }),
                MemberChange::Promote(id) => {
                    let promoted = current.iter_mut().find(|member| member.id == *id);
                    promoted.unwrap().is_learner = false;
                }
            }
            steps.push(step);
        }
        let add = MemberChange::Add("https://10.77.0.4:7776".to_owned());
        let (remove, promote) = (
            MemberChange::Remove("3".to_owned()),
            MemberChange::Promote("4".to_owned()),
        );
        assert_eq!(steps, [remove, add, promote]);
    }

    #[test]
    fn initial_cluster_names_joining_member_once_added() {
        let current = vec![listed_member(1, false), listed_member(2, false)];
        assert_eq!(initial_cluster(&configured_member(4), &current), None);
        let unnamed = ListedMember {
            name: String::new(),
            ..listed_member(4, true)
        };
        let entries = initial_cluster(&configured_member(4), &[current, vec![unnamed]].concat()).unwrap();
        assert_eq!(entries[0], "machine-1=https://10.77.0.1:7776");
        assert_eq!(entries[2], "machine-4=https://10.77.0.4:7776");
    }

    #[test]
    fn replacement_advances_generation_once() {
        let ids = |ids: &[u128]| ids.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
        let store = ClusterStoreConfig {
            generation: 3,
            machines: ids(&[1, 2, 3]),
            ..ClusterStoreConfig::default()
        };
        let (failed, replacement) = (Uuid::from_u128(3), Uuid::from_u128(4));
        let after = with_replaced_member(&store, failed, replacement);
        assert_eq!((after.generation, after.initial_generation()), (4, 3));
        assert_eq!(
            (after.machines.clone(), after.joined.clone()),
            (ids(&[1, 2, 4]), ids(&[4]))
        );
        assert_eq!(
            with_replaced_member(&after, failed, replacement),
            after,
            "replacing is idempotent"
        );
        assert_eq!(
            with_replaced_member(&after, replacement, failed).initial_generation(),
            3
        );
    }

    #[test]
    fn versions_compare_by_major_and_minor() {
        let installed =
            EtcdVersion::find_in("etcd Version: 3.4.23\nGit SHA: Not provided\nGo Version: go1.19.8\n");
        assert_eq!(installed, Some(EtcdVersion(3, 4)));
        assert_eq!(installed, EtcdVersion::find_in("3.4.0"));
        assert!(installed < EtcdVersion::find_in("3.10.0"));
        assert_eq!(EtcdVersion::find_in("not_decided"), None);
    }
}
