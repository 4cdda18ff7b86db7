//! Which instance holds each address of the pool network, wherever it runs. Does no I/O.
//!
//! A host allocates only from its own subnet, but an instance takes its address along. Every host therefore
//! keeps the whole table and gossips it. Only the host that an entry names releases it, so an address stays
//! reserved while that host is off, and a stale entry that a returning host spreads is released again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::{AddressReservation, ClusterConfig, Problem, RemoteInstance, Timestamp};
use uuid::Uuid;

use super::address::HostSubnet;
use crate::state::validation::is_valid_name;

/// One for each address of a /16. Bounds what peers can make this host store.
const ENTRIES_MAX: usize = 1 << 16;
/// Number of released entries that are kept, so that the release reaches the other hosts.
const RELEASED_MAX: usize = 256;

/// An instance's ID and creation time. A client may use the ID of a deleted instance again.
pub type InstanceKey = (Uuid, Timestamp);

fn key_of(entry: &AddressReservation) -> InstanceKey {
    (entry.instance, entry.created_at)
}

/// An instance as the host that stores it sees it.
#[derive(Debug, Clone)]
pub struct AddressHolder {
    pub key: InstanceKey,
    pub name: String,
    pub epoch: u32,
    /// The host that owns the instance: another one once it has migrated or was taken over.
    pub owner: Uuid,
    pub address: Option<Ipv4Addr>,
    pub is_running: bool,
}

impl AddressHolder {
    /// Describes an instance of a host whose agent announces no reservations.
    pub fn announced_by(host: Uuid, remote: &RemoteInstance) -> Self {
        Self {
            key: (remote.id, remote.created_at),
            name: remote.name.clone(),
            epoch: remote.moves,
            owner: host,
            address: Some(remote.address),
            is_running: true,
        }
    }
}

/// One host's copy of a pool's address reservations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressTable {
    /// The pool that the entries belong to; `None` until this host has joined a cluster network.
    pub pool: Option<Uuid>,
    /// Whether a peer has ever contributed. Until then, any address may be in use.
    pub is_synced: bool,
    entries: BTreeMap<InstanceKey, AddressReservation>,
}

impl AddressTable {
    pub fn new(pool: Option<Uuid>, is_synced: bool, entries: Vec<AddressReservation>) -> Self {
        Self {
            pool,
            is_synced,
            entries: entries.into_iter().map(|entry| (key_of(&entry), entry)).collect(),
        }
    }

    pub fn list(&self) -> Vec<AddressReservation> {
        self.entries.values().cloned().collect()
    }

    /// Returns the reservations on the pool's members, by address and oldest instance first.
    fn holders(&self, pool: &ClusterConfig) -> BTreeMap<Ipv4Addr, Vec<&AddressReservation>> {
        let members: BTreeSet<Uuid> = pool.active_members().map(|member| member.machine).collect();
        let mut holders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in self.entries.values() {
            if let Some(address) = entry.address.filter(|_| members.contains(&entry.host)) {
                holders.entry(address).or_default().push(entry);
            }
        }
        for entries in holders.values_mut() {
            entries.sort_by_key(|entry| (entry.created_at, entry.instance));
        }
        holders
    }

    /// Merges the table of the peer `sender` into that of `host`.
    pub fn merge(
        &mut self,
        pool: &ClusterConfig,
        host: Uuid,
        sender: Uuid,
        received: Vec<AddressReservation>,
    ) {
        let Some(subnet) = HostSubnet::for_host(pool, host) else {
            return;
        };
        let taken: BTreeSet<Ipv4Addr> = self.holders(pool).into_keys().collect();
        for entry in received {
            let is_valid = entry.address.map_or(entry.name.is_empty(), |address| {
                subnet.is_instance_address(address) && is_valid_name(&entry.name)
            });
            // A returning host may relay an entry whose release is long forgotten. If its address has been
            // reused, only the word of the host that it names counts.
            let is_hearsay = ![host, sender].contains(&entry.host)
                && entry.address.is_some_and(|address| taken.contains(&address));
            let is_news = match self.entries.get(&key_of(&entry)) {
                Some(known) => entry > *known,
                None => !is_hearsay && self.entries.len() < ENTRIES_MAX,
            };
            if is_valid && is_news {
                self.entries.insert(key_of(&entry), entry);
            }
        }
        self.is_synced = true;
        self.forget_old_releases();
    }

    /// Makes the entries that name `host` agree with `instances`, which must be all that it has.
    pub fn update(&mut self, pool: &ClusterConfig, host: Uuid, instances: &[AddressHolder]) {
        let Some(subnet) = HostSubnet::for_host(pool, host) else {
            return;
        };
        let address_of = |instance: &AddressHolder| {
            (instance.address).filter(|address| subnet.is_instance_address(*address))
        };
        let present: BTreeMap<_, _> = instances.iter().map(|one| (one.key, address_of(one))).collect();
        let version = self.next_version();
        for (key, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.host == host) {
            if entry.address.is_some() && present.get(key) != Some(&entry.address) {
                (entry.address, entry.name, entry.version) = (None, String::new(), version);
            }
        }
        let holders = self.holders(pool);
        // A restored instance may remember an address that was reused after its deletion. It has no right to
        // that address, and gets another one when it starts.
        let may_hold = |instance: &&AddressHolder| {
            address_of(instance).is_some_and(|address| {
                let is_holder = |entry: &&AddressReservation| key_of(entry) == instance.key;
                instance.is_running || (holders.get(&address)).is_none_or(|all| all.iter().any(is_holder))
            })
        };
        for instance in instances.iter().filter(may_hold).collect::<Vec<_>>() {
            self.record(host, instance);
        }
        self.forget_old_releases();
    }

    /// Records an instance that `host` stores, unless another host has a later claim to it. If its owner is
    /// another host, that one becomes responsible for releasing the address.
    pub fn record(&mut self, host: Uuid, instance: &AddressHolder) {
        let known = self.entries.get(&instance.key);
        let is_outranked = known.filter(|known| known.host != host).is_some_and(|known| {
            if instance.owner == host {
                (instance.epoch, host) < (known.epoch, known.host)
            } else {
                instance.epoch <= known.epoch
            }
        });
        if is_outranked || instance.address.is_none() {
            return;
        }
        let mut entry = AddressReservation {
            instance: instance.key.0,
            created_at: instance.key.1,
            epoch: known.map_or(0, |known| known.epoch).max(instance.epoch),
            version: known.map_or(0, |known| known.version),
            host: instance.owner,
            address: instance.address,
            name: instance.name.clone(),
        };
        if known != Some(&entry) {
            entry.version = self.next_version();
            self.entries.insert(instance.key, entry);
        }
    }

    fn next_version(&self) -> u64 {
        let versions = self.entries.values().map(|entry| entry.version);
        versions.max().unwrap_or(0).saturating_add(1)
    }

    /// Every host forgets the same entries, so that the copies converge.
    fn forget_old_releases(&mut self) {
        let released = self.entries.values().filter(|entry| entry.address.is_none());
        let mut released: Vec<_> = released
            .map(|entry| (Reverse(entry.version), key_of(entry)))
            .collect();
        released.sort_unstable();
        for (_, key) in released.into_iter().skip(RELEASED_MAX) {
            self.entries.remove(&key);
        }
    }

    /// Returns whether an instance that some host announced has since been taken over and deleted.
    pub fn is_deleted(&self, remote: &RemoteInstance) -> bool {
        let entry = self.entries.get(&(remote.id, remote.created_at));
        entry.is_some_and(|entry| entry.address.is_none() && entry.epoch > remote.moves)
    }

    /// Chooses the address of an instance that starts on `host`: `previous` if it may keep that, otherwise a
    /// free one of the host's subnet. `is_free_here` rules out those of the host's other instances.
    pub fn choose(
        &self,
        pool: &ClusterConfig,
        host: Uuid,
        (instance, previous): (InstanceKey, Option<Ipv4Addr>),
        is_free_here: impl Fn(&Ipv4Addr) -> bool,
    ) -> Option<Ipv4Addr> {
        let subnet = HostSubnet::for_host(pool, host)?;
        let holders = self.holders(pool);
        // Of two instances with one address, the older keeps it. This host's own entries may lag behind its
        // instances, which `is_free_here` covers.
        let is_available = |address: &Ipv4Addr| {
            let mut all = holders.get(address).into_iter().flatten();
            let first = all.find(|entry| entry.host != host || key_of(entry) == instance);
            is_free_here(address) && first.is_none_or(|first| key_of(first) == instance)
        };
        if let Some(previous) = previous.filter(is_available) {
            return Some(previous);
        }
        let mut free: Vec<Ipv4Addr> = subnet.addresses().filter(is_available).collect();
        if self.awaits_peers(pool, host) {
            // Addresses that this host does not know of were allocated from the bottom.
            free.reverse();
        }
        // The instances of a removed host may still be recovered from a replica or a backup, so their
        // addresses go last.
        let elsewhere = self.entries.values().filter(|entry| entry.host != host);
        let reserved: BTreeSet<Ipv4Addr> = elsewhere.filter_map(|entry| entry.address).collect();
        free.into_iter().min_by_key(|address| reserved.contains(address))
    }

    /// Returns whether `host` has peers, but has yet to learn which of its addresses their instances hold.
    pub fn awaits_peers(&self, pool: &ClusterConfig, host: Uuid) -> bool {
        let joined = || pool.active_members().filter(|member| member.link.is_some());
        !self.is_synced && joined().any(|member| member.machine == host) && joined().count() > 1
    }

    /// Returns a problem for each address that an instance on `host` shares with another instance.
    pub fn duplicates(&self, pool: &ClusterConfig, host: Uuid) -> Vec<Problem> {
        let mut holders = self.holders(pool);
        holders.retain(|_, entries| entries.len() > 1 && entries.iter().any(|entry| entry.host == host));
        let problems = holders
            .into_iter()
            .map(|(address, entries)| Problem::DuplicateAddress {
                address: address.to_string(),
                instances: entries.iter().map(|entry| entry.name.clone()).collect(),
            });
        problems.collect()
    }
}

#[cfg(test)]
#[path = "address_table_tests.rs"]
mod tests;
