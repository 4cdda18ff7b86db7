//! Pool membership: merges the cluster configuration that hosts and desktop apps gossip, without a leader.
//!
//! What people edit is [merged by field](MergedByField). Of other entries the greater one wins, in a total order, so all
//! copies converge regardless of who merges them. The functions are pure: the caller supplies IDs, addresses and times.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::{
    Author, CERTIFICATE_CHARS_MAX, ClusterConfig, HOST_NUMBER_MAX, HostSuspension, IngressGateway,
    MEMBER_ADDRESSES_MAX, MergedByField, OverruledChange, POOL_MEMBERS_MAX, POOL_TEXT_CHARS_MAX, PeerConfig,
    PoolAutomation, PoolMember, PoolToken, STORE_HOSTS_MAX, TOKEN_GROUPS_MAX, TOKENS_MAX, Timestamp, ingress,
    merge_copies,
};

/// By this factor a list may exceed its limit. Full lists of hosts that were apart must still be able to merge.
const MERGE_HEADROOM: usize = 4;

/// A host to be added to a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoiningHost {
    /// Host ID.
    pub machine: Uuid,
    /// Display name.
    pub name: String,
    /// SSH address; `None` for the computer that runs the desktop app.
    pub address: Option<String>,
}

impl ClusterConfig {
    /// Returns the members that have not left the pool.
    pub fn active_members(&self) -> impl Iterator<Item = &PoolMember> {
        self.members.iter().filter(|member| !member.left)
    }

    /// Returns the entry of a host, unless it has left the pool.
    pub fn member(&self, host: Uuid) -> Option<&PoolMember> {
        self.active_members().find(|member| member.machine == host)
    }

    /// Returns whether the pool has no other members, in which case the host can join another pool without
    /// losing anything.
    pub fn is_alone(&self, host: Uuid) -> bool {
        self.active_members().all(|member| member.machine == host)
    }

    /// Returns a copy with the host added. An existing member is left unchanged.
    #[must_use]
    pub fn with_host(&self, joining: &JoiningHost, now: Timestamp) -> Self {
        if self.member(joining.machine).is_some() {
            return self.clone();
        }
        let previous = self
            .members
            .iter()
            .find(|member| member.machine == joining.machine);
        let joined = PoolMember {
            machine: joining.machine,
            generation: previous.map_or(1, |previous| previous.generation.saturating_add(1)),
            left: false,
            number: previous.map_or_else(|| self.unused_number(), |previous| previous.number),
            name: joining.name.chars().take(POOL_TEXT_CHARS_MAX).collect(),
            site: previous.and_then(|previous| previous.site.clone()),
            address: joining.address.clone(),
            // Must be later than the previous join, even if this clock is behind.
            joined_at: previous.map_or(now, |previous| now.max(previous.joined_at.next())),
            addresses: previous
                .map(|previous| previous.addresses.clone())
                .unwrap_or_default(),
            // A host discards its keys when it leaves.
            link: None,
            asleep: None,
            replaced_at: None,
            field_versions: None,
        };
        self.with_member(joined)
    }

    /// Returns the first number that no current or former member has, because a removed host that returns is
    /// recognized by its address. Returns zero if there is none, which makes
    /// [`assign_unique_numbers`](Self::assign_unique_numbers) reuse one.
    fn unused_number(&self) -> u32 {
        let is_unused = |number: &u32| self.members.iter().all(|member| member.number != *number);
        (1..=HOST_NUMBER_MAX).find(is_unused).unwrap_or_default()
    }

    /// Returns a copy in which members that report another pool are marked as having left.
    fn without_departed_members(&self, reports: &[(JoiningHost, Self)]) -> Self {
        let is_in_other_pool = |member: &PoolMember| {
            let mut own_reports = reports
                .iter()
                .filter(|(joining, _)| joining.machine == member.machine);
            own_reports.any(|(_, pool)| pool.id != self.id)
        };
        let departed: Vec<PoolMember> = self
            .active_members()
            .filter(|member| is_in_other_pool(member))
            .cloned()
            .collect();
        departed.into_iter().fold(self.clone(), |pool, member| {
            pool.with_member(PoolMember {
                left: true,
                generation: member.generation.saturating_add(1),
                ..member
            })
        })
    }

    /// Returns a copy with the member's entry added or replaced.
    #[must_use]
    pub fn with_member(&self, member: PoolMember) -> Self {
        let others = self
            .members
            .iter()
            .filter(|other| other.machine != member.machine);
        let mut members: Vec<PoolMember> = others.cloned().collect();
        members.push(member);
        Self {
            members,
            ..self.clone()
        }
        .assign_unique_numbers()
    }

    /// Returns a copy that records the host as suspended, or as awake if `suspension` is `None`.
    #[must_use]
    pub fn with_asleep(&self, host: Uuid, suspension: Option<HostSuspension>) -> Self {
        match self.member(host) {
            Some(member) if member.asleep != suspension => self.with_member(PoolMember {
                generation: member.generation.saturating_add(1),
                asleep: suspension,
                ..member.clone()
            }),
            _ => self.clone(),
        }
    }

    /// [Records](MergedByField::record_edit) how each member has changed since `before`.
    #[must_use]
    pub fn with_member_edits(mut self, before: &Self, author: Author) -> Self {
        for member in &mut self.members {
            member.record_if_edited(before.member(member.machine), author);
        }
        self
    }

    /// Lists the changes of the automation, of members and of gateways that simultaneous ones have overruled.
    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        let of_automation = self.upkeep.iter().flat_map(PoolAutomation::overruled_changes);
        let of_members = self.active_members().flat_map(PoolMember::overruled_changes);
        let of_gateways = self.doors.iter().flat_map(IngressGateway::overruled_changes);
        of_automation.chain(of_members).chain(of_gateways).collect()
    }

    /// Returns a copy without the [overruled changes](Self::overruled_changes).
    #[must_use]
    pub fn without_overruled(&self) -> Self {
        let mut pool = self.clone();
        pool.upkeep.iter_mut().for_each(PoolAutomation::dismiss_overruled);
        pool.members.iter_mut().for_each(PoolMember::dismiss_overruled);
        pool.doors.iter_mut().for_each(IngressGateway::dismiss_overruled);
        pool
    }

    /// Returns a copy as the previous release stores it.
    fn without_field_versions(&self) -> Self {
        let mut pool = self.clone();
        let of_automation = pool
            .upkeep
            .iter_mut()
            .map(|automation| &mut automation.field_versions);
        let of_members = pool.members.iter_mut().map(|member| &mut member.field_versions);
        let of_gateways = pool.doors.iter_mut().map(|gateway| &mut gateway.field_versions);
        of_automation
            .chain(of_members)
            .chain(of_gateways)
            .for_each(|versions| *versions = None);
        pool
    }

    /// Merges two versions of the same pool's configuration.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let header = |pool: &Self| {
            (
                pool.generation,
                pool.name.clone(),
                pool.ipv4.clone(),
                pool.ipv6.clone(),
            )
        };
        let newer = if header(other) > header(self) { other } else { self };
        let members = self.members.iter().chain(&other.members).cloned();
        let automation = self.upkeep.iter().chain(&other.upkeep).cloned();
        Self {
            members: merge_copies(members, |member| member.machine, PoolMember::merged),
            store: self.store.clone().max(other.store.clone()),
            doors: ingress::merge(&self.doors, &other.doors),
            upkeep: automation.reduce(PoolAutomation::merged),
            tokens: merge_tokens(&self.tokens, &other.tokens),
            ..newer.clone()
        }
        .assign_unique_numbers()
    }

    /// Renumbers active members whose number is invalid or already taken. The member that joined first keeps
    /// its number.
    fn assign_unique_numbers(mut self) -> Self {
        self.members
            .sort_by_key(|member| (member.joined_at, member.machine));
        let mut taken = BTreeSet::new();
        let is_valid_number = |number: u32| (1..=HOST_NUMBER_MAX).contains(&number);
        let mut needs_number = Vec::new();
        for (index, member) in self.members.iter().enumerate().filter(|(_, member)| !member.left) {
            if !is_valid_number(member.number) || !taken.insert(member.number) {
                needs_number.push(index);
            }
        }
        for index in needs_number {
            let free = (1..=HOST_NUMBER_MAX).find(|number| !taken.contains(number));
            if let (Some(member), Some(free)) = (self.members.get_mut(index), free) {
                taken.insert(free);
                if is_valid_number(member.number) {
                    member.generation = member.generation.saturating_add(1);
                }
                member.number = free;
            }
        }
        self.members.sort_by_key(|member| member.machine);
        self
    }

    /// Validates a configuration from an untrusted source.
    ///
    /// # Errors
    /// Fails if a string is invalid, a list is too long, or a subnet is not a valid pool subnet.
    pub fn check(&self) -> Result<(), &'static str> {
        let is_valid_text = |text: &str| {
            !text.trim().is_empty()
                && text.chars().count() <= POOL_TEXT_CHARS_MAX
                && !text.chars().any(char::is_control)
        };
        let is_valid_ipv4 = |text: &str| {
            let second = text
                .strip_prefix("10.")
                .and_then(|rest| rest.strip_suffix(".0.0/16"));
            second.is_some_and(|second| {
                second
                    .parse::<u8>()
                    .is_ok_and(|number| number.to_string() == second)
            })
        };
        let is_valid_ipv6 = |text: &str| {
            let address = text
                .strip_suffix("/48")
                .and_then(|text| text.parse::<std::net::Ipv6Addr>().ok());
            address.is_some_and(|address| address.octets()[0] == 0xfd && address.octets()[6..] == [0; 10])
        };
        let is_valid_peer = |link: &PeerConfig| {
            let is_valid_key =
                |text: &str, chars| text.len() == chars && text.is_ascii() && is_valid_text(text);
            is_valid_key(&link.key, 44)
                && is_valid_key(&link.certificate, 64)
                && link.hosts.len() <= MEMBER_ADDRESSES_MAX
                && (link.store_certificate.as_ref()).is_none_or(|text| {
                    text.len() <= CERTIFICATE_CHARS_MAX
                        && text.is_ascii()
                        && !text.contains(char::is_whitespace)
                })
                && link.hosts.iter().all(|host| is_valid_text(host))
        };
        let is_valid_member = |member: &PoolMember| {
            is_valid_text(&member.name)
                && member.site.as_deref().is_none_or(is_valid_text)
                && member.address.as_deref().is_none_or(is_valid_text)
                && member.addresses.len() <= MEMBER_ADDRESSES_MAX
                && member.link.as_ref().is_none_or(is_valid_peer)
                && member.asleep.as_ref().is_none_or(|asleep| {
                    asleep.wakes_on.len() <= MEMBER_ADDRESSES_MAX
                        && asleep.wakes_on.iter().all(|mac| is_valid_text(mac))
                })
        };
        if !is_valid_text(&self.name) || !self.members.iter().all(is_valid_member) {
            return Err(
                "a name, site, address or key is empty, too long or contains control characters, or a host \
                 has too many addresses",
            );
        }
        if !is_valid_ipv4(&self.ipv4) || !is_valid_ipv6(&self.ipv6) {
            return Err("the pool's subnets must have the form 10.x.0.0/16 and fdxx:xxxx:xxxx::/48");
        }
        let etcd_members = self
            .store
            .as_ref()
            .map_or(0, |store| store.machines.len().max(store.joined.len()));
        if etcd_members > STORE_HOSTS_MAX {
            return Err("the cluster store has too many hosts");
        }
        if let Some(witness) = self.witness_container()
            && !(is_valid_text(&witness.address) && is_valid_text(&witness.code_digest))
        {
            return Err("the witness container has an invalid address or code");
        }
        ingress::validate(&self.doors)?;
        let is_valid_token = |token: &PoolToken| {
            is_valid_text(&token.name)
                && token.digest.len() <= 64
                && token.digest.is_ascii()
                && token.groups.len() <= TOKEN_GROUPS_MAX
                && token.groups.iter().all(|group| is_valid_text(group))
        };
        if self.tokens.len() > MERGE_HEADROOM * TOKENS_MAX || !self.tokens.iter().all(is_valid_token) {
            return Err("the pool has too many tokens, or a token has an invalid name or too many groups");
        }
        if self.members.len() > MERGE_HEADROOM * POOL_MEMBERS_MAX
            || self.active_members().count() > HOST_NUMBER_MAX as usize
        {
            return Err("the pool has too many members");
        }
        Ok(())
    }
}

/// Merges two token lists. Of two entries for the same token, the newer generation wins.
fn merge_tokens(ours: &[PoolToken], theirs: &[PoolToken]) -> Vec<PoolToken> {
    let mut tokens: BTreeMap<Uuid, &PoolToken> = BTreeMap::new();
    for token in ours.iter().chain(theirs) {
        let winner = tokens.entry(token.id).or_insert(token);
        if (winner.generation, &**winner) < (token.generation, token) {
            *winner = token;
        }
    }
    tokens.into_values().cloned().collect()
}

/// Returns the configuration to send to each host, so that all hosts of one desktop app converge on one pool.
/// `reports` holds the current configuration of each reachable host. A host whose pool has other members is
/// left there, because someone else manages them and the user must decide.
///
/// Two desktop apps may add the same host to different pools concurrently. The pool that lost the host is
/// corrected first, which may leave it with a single member that can then join another pool.
pub fn converge(reports: &[(JoiningHost, ClusterConfig)], now: Timestamp) -> Vec<(Uuid, ClusterConfig)> {
    let corrected = reports.iter().filter_map(|(joining, pool)| {
        let after = pool.without_departed_members(reports);
        (after != *pool).then_some((joining.machine, after))
    });
    let corrections: Vec<_> = corrected.collect();
    if corrections.is_empty() {
        join_largest_pool(reports, now)
    } else {
        corrections
    }
}

fn join_largest_pool(reports: &[(JoiningHost, ClusterConfig)], now: Timestamp) -> Vec<(Uuid, ClusterConfig)> {
    // The pool with the most hosts wins; the oldest breaks a tie.
    let largest = reports
        .iter()
        .max_by_key(|(_, pool)| (pool.active_members().count(), std::cmp::Reverse(pool.id)));
    let Some((_, largest)) = largest else {
        return Vec::new();
    };
    let same_pool = reports.iter().filter(|(_, pool)| pool.id == largest.id);
    let combined = same_pool.fold(largest.clone(), |combined, (_, pool)| combined.merged(pool));
    let belongs = |(joining, pool): &&(JoiningHost, ClusterConfig)| {
        pool.id == combined.id || pool.is_alone(joining.machine)
    };
    let members: Vec<_> = reports.iter().filter(belongs).collect();
    let combined = members.iter().fold(combined.clone(), |combined, (joining, _)| {
        combined.with_host(joining, now)
    });
    members
        .iter()
        .filter(|(_, pool)| pool.without_field_versions() != combined.without_field_versions())
        .map(|(joining, _)| (joining.machine, combined.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ClusterStoreConfig;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_unix_ms(second * 1000).expect("valid timestamp")
    }

    fn joining(host: u128) -> JoiningHost {
        JoiningHost {
            machine: Uuid::from_u128(host),
            name: format!("machine-{host}"),
            address: None,
        }
    }

    fn pool(id: u128, hosts: &[u128]) -> ClusterConfig {
        let empty = ClusterConfig {
            id: Uuid::from_u128(id),
            generation: 1,
            name: "pond".to_owned(),
            ipv4: "10.77.0.0/16".to_owned(),
            ipv6: "fd4c:91aa:7b20::/48".to_owned(),
            members: Vec::new(),
            store: None,
            doors: Vec::new(),
            upkeep: None,
            tokens: Vec::new(),
        };
        hosts
            .iter()
            .fold(empty, |pool, host| pool.with_host(&joining(*host), at(10)))
    }

    fn any_member() -> impl Strategy<Value = PoolMember> {
        (1_u128..6, 0_u32..4, any::<bool>(), 0_u32..4, 0_i64..3).prop_map(
            |(host, generation, left, number, joined)| PoolMember {
                machine: Uuid::from_u128(host),
                generation,
                left,
                number,
                name: "a".to_owned(),
                site: None,
                address: None,
                joined_at: at(joined),
                addresses: Vec::new(),
                link: None,
                replaced_at: None,
                field_versions: None,
                asleep: (number == 1).then(|| HostSuspension {
                    since: at(joined),
                    wakes_on: Vec::new(),
                    called: left,
                }),
            },
        )
    }

    fn any_pool() -> impl Strategy<Value = ClusterConfig> {
        (0_u32..3, proptest::collection::vec(any_member(), 0..6)).prop_map(|(generation, members)| {
            members.into_iter().fold(
                ClusterConfig {
                    generation,
                    ..pool(1, &[])
                },
                |pool, member| pool.with_member(member),
            )
        })
    }

    /// Gossips the configurations in the given order until none of them changes.
    fn gossip(mut pools: Vec<ClusterConfig>, order: &[usize]) -> ClusterConfig {
        for _ in 0..100 {
            let before = pools.clone();
            for &from in order {
                for to in 0..pools.len() {
                    pools[to] = pools[to].merged(&pools[from]);
                }
            }
            if pools == before {
                assert!(
                    pools.iter().all(|pool| *pool == pools[0]),
                    "configurations diverge: {pools:#?}"
                );
                return pools.swap_remove(0);
            }
        }
        panic!("gossip does not terminate: {pools:#?}")
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
        #[test]
        fn gossip_converges_in_any_order(
            pools in proptest::collection::vec(any_pool(), 3), order in Just(vec![0_usize, 1, 2]).prop_shuffle(),
        ) {
            let converged = gossip(pools, &order);
            let mut numbers: Vec<u32> = converged.active_members().map(|member| member.number).collect();
            numbers.sort_unstable();
            numbers.dedup();
            prop_assert_eq!(numbers.len(), converged.active_members().count(), "duplicate host numbers: {:#?}", converged);
        }
    }

    #[test]
    fn newest_cluster_store_config_wins() {
        let with_store = |generation, hosts: &[u128]| ClusterConfig {
            store: Some(ClusterStoreConfig {
                generation,
                machines: hosts.iter().copied().map(Uuid::from_u128).collect(),
                ..ClusterStoreConfig::default()
            }),
            ..pool(1, &[1, 2, 3])
        };
        let (first, disabled) = (with_store(1, &[1, 2, 3]), with_store(2, &[]));
        assert_eq!(pool(1, &[1]).merged(&first).store, first.store);
        assert_eq!(first.merged(&disabled).store, disabled.store);
        assert_eq!(disabled.merged(&first).store, disabled.store);
        assert!(with_store(3, &[1; STORE_HOSTS_MAX + 1]).check().is_err());
    }

    #[test]
    fn token_revocation_survives_merge() {
        let token = |generation, revoked| PoolToken {
            id: Uuid::from_u128(7),
            generation,
            name: "ci".to_owned(),
            digest: "0".repeat(64),
            rights: Vec::new(),
            groups: Vec::new(),
            created_at: at(1),
            ends_at: None,
            revoked,
        };
        let with_tokens = |tokens| ClusterConfig {
            tokens,
            ..pool(1, &[1])
        };
        let (created, revoked) = (
            with_tokens(vec![token(1, false)]),
            with_tokens(vec![token(2, true)]),
        );
        for merged in [created.merged(&revoked), revoked.merged(&created)] {
            assert_eq!(merged.tokens, [token(2, true)]);
        }
        assert_eq!(with_tokens(Vec::new()).merged(&created).tokens, created.tokens);
    }

    #[test]
    fn standalone_hosts_join_largest_pool() {
        let reports = [(1, pool(8, &[1])), (2, pool(9, &[2, 3])), (4, pool(7, &[4]))];
        let reports = reports.map(|(host, pool)| (joining(host), pool));
        let updates = converge(&reports, at(20));
        assert_eq!(
            updates.len(),
            3,
            "the existing member must also learn of the new ones"
        );
        for (_, pool) in &updates {
            assert_eq!((pool.id, pool.active_members().count()), (Uuid::from_u128(9), 4));
        }
        let after = reports.map(|(joining, _)| (joining, updates[0].1.clone()));
        assert_eq!(converge(&after, at(30)), [], "converged hosts need no update");
    }

    #[test]
    fn concurrent_joins_to_two_pools_converge() {
        // The first desktop app updated hosts 1 and 2. The second updated host 3 while host 2 still looked
        // standalone.
        let mut reports = [
            (1, pool(8, &[1, 2])),
            (2, pool(8, &[1, 2])),
            (3, pool(9, &[2, 3])),
        ]
        .map(|(host, pool)| (joining(host), pool))
        .to_vec();
        for second in 20..30 {
            for (host, update) in converge(&reports, at(second)) {
                let (_, pool) = reports
                    .iter_mut()
                    .find(|(joining, _)| joining.machine == host)
                    .expect("update is for a reporting host");
                *pool = if pool.id == update.id {
                    pool.merged(&update)
                } else {
                    update
                };
            }
        }
        assert_eq!(converge(&reports, at(40)), []);
        assert!(
            reports
                .iter()
                .all(|(_, pool)| pool.id == reports[0].1.id && pool.active_members().count() == 3),
            "{reports:#?}"
        );
    }

    #[test]
    fn host_in_another_shared_pool_stays_in_it() {
        let reports = [(joining(1), pool(8, &[1, 5, 6])), (joining(2), pool(9, &[2, 3]))];
        assert_eq!(converge(&reports, at(20)), []);
    }

    #[test]
    fn removed_host_returns_only_by_rejoining() {
        let both = pool(1, &[1, 2]);
        let removed = PoolMember {
            left: true,
            generation: 2,
            ..both.member(Uuid::from_u128(2)).expect("host is a member").clone()
        };
        let after_removal = both.with_member(removed);
        assert_eq!(
            both.merged(&after_removal).active_members().count(),
            1,
            "an older entry must not win"
        );
        let self_update = PoolMember {
            generation: 9,
            ..both.member(Uuid::from_u128(2)).expect("host is a member").clone()
        };
        assert_eq!(
            after_removal
                .merged(&both.with_member(self_update))
                .active_members()
                .count(),
            1,
            "a removed host must not return by updating its own entry"
        );
        let rejoined = after_removal.with_host(&joining(2), at(5));
        assert_eq!(both.merged(&rejoined).active_members().count(), 2);
        assert_eq!(
            rejoined
                .member(Uuid::from_u128(2))
                .expect("host has rejoined")
                .number,
            2,
            "the host must keep its number"
        );
    }

    #[test]
    fn host_numbers_are_reused_once_all_have_been_given_out() {
        let mut pool = pool(1, &[1]);
        for host in 2..=HOST_NUMBER_MAX + 1 {
            pool = pool.with_host(&joining(host.into()), at(host.into()));
            let member = pool.member(Uuid::from_u128(host.into())).unwrap().clone();
            assert_eq!(member.number, if host <= HOST_NUMBER_MAX { host } else { 2 });
            pool = pool.with_member(PoolMember { left: true, ..member });
        }
        assert_eq!(pool.check(), Ok(()));
    }

    #[test]
    fn invalid_cluster_config_is_rejected() {
        assert_eq!(pool(1, &[1]).check(), Ok(()));
        for change in [
            |pool: &mut ClusterConfig| pool.name.clear(),
            |pool: &mut ClusterConfig| pool.name = "a\nb".to_owned(),
            |pool: &mut ClusterConfig| {
                pool.members[0].link = Some(PeerConfig {
                    key: "short".to_owned(),
                    certificate: "0".repeat(64),
                    port: 7766,
                    hosts: Vec::new(),
                    store_certificate: None,
                });
            },
            |pool: &mut ClusterConfig| pool.ipv4 = "10.077.0.0/16".to_owned(),
            |pool: &mut ClusterConfig| pool.ipv4 = "192.168.0.0/16".to_owned(),
            |pool: &mut ClusterConfig| pool.ipv6 = "2001:db8::/48".to_owned(),
            |pool: &mut ClusterConfig| pool.ipv6 = "fd4c:91aa:7b20:1::/48".to_owned(),
        ] {
            let mut pool = pool(1, &[1]);
            change(&mut pool);
            assert!(pool.check().is_err(), "{pool:?}");
        }
    }

    #[test]
    fn suspension_and_wake_up_propagate_by_merge() {
        let before = pool(1, &[1, 2]);
        let host_id = Uuid::from_u128(2);
        let suspension = HostSuspension {
            since: at(20),
            wakes_on: vec!["52:54:00:12:34:56".to_owned()],
            called: false,
        };
        let suspended = before.with_asleep(host_id, Some(suspension.clone()));
        let merged = before.merged(&suspended);
        assert_eq!(merged.member(host_id).unwrap().asleep, Some(suspension));
        assert_eq!(merged.check(), Ok(()));
        let awake = merged.with_asleep(host_id, None);
        assert_eq!(suspended.merged(&awake).member(host_id).unwrap().asleep, None);
        let non_member = Uuid::from_u128(9);
        assert_eq!(awake.with_asleep(non_member, None), awake);
    }
}
