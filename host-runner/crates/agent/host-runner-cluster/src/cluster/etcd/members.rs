//! Decides etcd membership changes when a member fails. Does no I/O; observations and times are passed in.
//!
//! etcd changes one member at a time: the failed member is removed first, then its replacement joins as a
//! non-voting learner until it has caught up. Source: etcd.io, "runtime reconfiguration".

use std::fmt;
use std::net::Ipv4Addr;

use api::{ClusterStoreConfig, STORE_HOSTS_MIN, WitnessContainer};
use serde::Deserialize;
use uuid::Uuid;

use super::server::{member_name, peer_url};

/// How far a recovery advances the generation. The lost majority may have made changes that this host never
/// learned of, and those must not win a merge if one of its hosts returns.
const RECOVERY_GENERATION_STEP: u32 = 1_000;

/// A host that is configured to run etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdMember {
    pub host: Uuid,
    /// The host's member number in the pool.
    pub number: u32,
    /// The host's cluster network address.
    pub address: Ipv4Addr,
    /// The host's etcd certificate in DER format.
    pub certificate: Vec<u8>,
}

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
    /// Empty until the member first starts, even if it is one of the initial members.
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

impl ListedMember {
    fn matches(&self, configured: &EtcdMember) -> bool {
        self.peer_urls.contains(&peer_url(configured.address))
    }
}

/// The major and minor version of etcd, which determine whether a member can join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EtcdVersion(u32, u32);

impl EtcdVersion {
    /// The oldest supported version: earlier ones have neither the `/v3` gateway nor learners.
    pub const MINIMUM: Self = Self(3, 4);

    /// Returns whether a member of this version works in a new store beside one of `other`. etcd supports that only for
    /// the next minor version. Source: etcd.io, "Upgrading etcd clusters".
    pub fn can_run_beside(self, other: Self) -> bool {
        self >= Self::MINIMUM && self.0 == other.0 && self.1.abs_diff(other.1) <= 1
    }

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
    missing.map(|configured| MemberChange::Add(peer_url(configured.address)))
}

/// How a member without data gets into an existing cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinStep {
    /// The other members have to add it first.
    Wait,
    /// It has lost its data, including the votes that it has cast, so it must return under a new member ID.
    Leave(MemberChange),
    /// It starts with these `--initial-cluster` entries.
    Start(Vec<String>),
}

/// Returns the next step of a member that has no data.
pub fn join_step(local: &EtcdMember, current: &[ListedMember]) -> JoinStep {
    match current.iter().find(|member| member.matches(local)) {
        None => return JoinStep::Wait,
        Some(listed) if !listed.client_urls.is_empty() => {
            return JoinStep::Leave(MemberChange::Remove(listed.id.clone()));
        }
        Some(_) => {}
    }
    let entries = current.iter().flat_map(|member| {
        let name = if member.matches(local) {
            member_name(local.number)
        } else {
            member.name.clone()
        };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    JoinStep::Start(entries.collect())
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
        witness: store.witness.clone(),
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
        witness: store.witness.clone(),
    }
}

/// Returns the configuration in which a store that is too small has grown to three members, if there are enough
/// `candidates`. Two members would be worse than one: the failure of either would end the quorum.
pub fn with_added_members(store: &ClusterStoreConfig, candidates: &[Uuid]) -> ClusterStoreConfig {
    let missing = STORE_HOSTS_MIN.saturating_sub(store.machines.len());
    let spares = candidates.iter().filter(|host| !store.machines.contains(host));
    let added: Vec<Uuid> = spares.take(missing).copied().collect();
    if store.machines.is_empty() || added.is_empty() || added.len() < missing {
        return store.clone();
    }
    ClusterStoreConfig {
        generation: store.generation.saturating_add(1),
        since: Some(store.initial_generation()),
        machines: [store.machines.as_slice(), &added].concat(),
        joined: [store.joined.as_slice(), &added].concat(),
        witness: store.witness.clone(),
    }
}

/// Returns the configuration with another witness container, or none. The vote of the earlier one becomes a vacancy, like
/// that of a host that has left.
pub fn with_witness(store: &ClusterStoreConfig, witness: Option<WitnessContainer>) -> ClusterStoreConfig {
    if store.witness.as_deref() == witness.as_ref() {
        return store.clone();
    }
    ClusterStoreConfig {
        generation: store.generation.saturating_add(1),
        since: Some(store.initial_generation()),
        witness: witness.map(Box::new),
        ..store.clone()
    }
}

/// Returns the configuration of a new, empty store on some of the `survivors`. Former members are preferred,
/// because they are known to run etcd.
pub fn recovered_store(lost: &ClusterStoreConfig, mut survivors: Vec<Uuid>) -> ClusterStoreConfig {
    survivors.sort_by_key(|host| !lost.machines.contains(host));
    let count = planner::ha::voting_host_count(survivors.len());
    survivors.truncate(if survivors.len() < count { 1 } else { count });
    ClusterStoreConfig {
        generation: lost.generation.saturating_add(RECOVERY_GENERATION_STEP),
        machines: survivors,
        witness: lost.witness.clone(),
        ..ClusterStoreConfig::default()
    }
}

/// Returns the configuration of a new, empty store on the same hosts. It wins a merge with any concurrent change to the
/// old store, whose data some hosts may have deleted by then.
pub fn recreated_store(old: &ClusterStoreConfig) -> ClusterStoreConfig {
    ClusterStoreConfig {
        generation: old.generation.saturating_add(RECOVERY_GENERATION_STEP),
        machines: old.machines.clone(),
        witness: old.witness.clone(),
        ..ClusterStoreConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn configured_member(number: u32) -> EtcdMember {
        EtcdMember {
            host: Uuid::from_u128(number.into()),
            number,
            address: Ipv4Addr::new(10, 77, 0, u8::try_from(number).unwrap()),
            certificate: Vec::new(),
        }
    }

    fn listed_member(number: u32, is_learner: bool) -> ListedMember {
        ListedMember {
            id: number.to_string(),
            name: member_name(number),
            peer_urls: vec![peer_url(configured_member(number).address)],
            client_urls: vec!["https://client".to_owned()],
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
    fn member_without_data_starts_only_under_an_unused_id() {
        let mut current = vec![listed_member(1, false), listed_member(2, false)];
        assert_eq!(join_step(&configured_member(4), &current), JoinStep::Wait);
        let leave = JoinStep::Leave(MemberChange::Remove("2".to_owned()));
        assert_eq!(join_step(&configured_member(2), &current), leave);
        current.push(ListedMember {
            name: String::new(),
            client_urls: Vec::new(),
            ..listed_member(4, true)
        });
        let entries = [1, 2, 4].map(|number| format!("machine-{number}=https://10.77.0.{number}:7776"));
        assert_eq!(
            join_step(&configured_member(4), &current),
            JoinStep::Start(entries.to_vec())
        );
    }

    fn ids(ids: &[u128]) -> Vec<Uuid> {
        ids.iter().copied().map(Uuid::from_u128).collect()
    }

    #[test]
    fn recovered_store_has_one_member_until_it_can_have_three() {
        let lost = ClusterStoreConfig {
            generation: 3,
            machines: ids(&[1, 2, 3]),
            ..ClusterStoreConfig::default()
        };
        assert_eq!(
            recovered_store(&lost, ids(&[4, 5, 6, 3])).machines,
            ids(&[3, 4, 5])
        );
        let recovered = recovered_store(&lost, ids(&[4, 3]));
        assert_eq!(recovered.machines, ids(&[3]));
        assert!(recovered > with_replaced_member(&lost, Uuid::from_u128(3), Uuid::from_u128(4)));
        assert_eq!(with_added_members(&recovered, &ids(&[3, 4])), recovered);
        let grown = with_added_members(&recovered, &ids(&[3, 4, 5, 6]));
        assert_eq!(grown.machines, ids(&[3, 4, 5]));
        assert_eq!(grown.initial_generation(), recovered.generation);
        assert_eq!(with_added_members(&grown, &ids(&[6, 7])), grown);
    }

    #[test]
    fn replacement_advances_generation_once() {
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
    fn witness_starts_no_new_store_and_outlasts_every_change() {
        let before = ClusterStoreConfig {
            generation: 3,
            machines: ids(&[1, 2, 9]),
            ..ClusterStoreConfig::default()
        };
        let witness = WitnessContainer {
            id: Uuid::from_u128(8),
            address: "nas:7777".to_owned(),
            invited_by: Uuid::from_u128(1),
            invited_at: api::Timestamp::default(),
            code_digest: String::new(),
            certificate: None,
        };

        let store = with_witness(&before, Some(witness));
        assert_eq!((store.generation, store.initial_generation()), (4, 3));
        assert_eq!(with_witness(&before, None), before);

        let recovered = recovered_store(&store, ids(&[1]));
        for changed in [
            with_rejoined_member(&store, Uuid::from_u128(1)),
            with_replaced_member(&store, Uuid::from_u128(9), Uuid::from_u128(8)),
            with_added_members(&recovered, &ids(&[3, 8])),
            recreated_store(&store),
        ] {
            assert_eq!(changed.witness, store.witness);
        }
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

    #[test]
    fn only_neighbouring_supported_versions_share_a_store() {
        assert!(EtcdVersion(3, 4).can_run_beside(EtcdVersion(3, 5)));
        assert!(!EtcdVersion(3, 4).can_run_beside(EtcdVersion(3, 6)));
        assert!(!EtcdVersion(3, 3).can_run_beside(EtcdVersion(3, 4)));
    }
}
