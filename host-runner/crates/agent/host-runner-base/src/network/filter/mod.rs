//! Enforces the firewall rules that users set for instances and groups.
//!
//! The rules have nftables tables of their own. A packet must pass every table, so nothing in them can undo the
//! isolation and the anti-spoofing of the [built-in firewall](super::firewall). The one exception is rendered
//! into that table instead: see [`group_openings`].
//!
//! ```text
//! table inet millpond_rules     interfaces on the pool network
//! table netdev millpond_rules   LAN interfaces on a macvlan device
//! table bridge millpond_rules   LAN interfaces on a bridge
//! ```

mod conditions;
mod policy;
mod routed;
mod switched;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::FirewallHits;
use uuid::Uuid;

pub(super) use self::policy::{Policies, Policy};
pub use self::routed::PROBE_MARK;
pub(super) use self::routed::{GroupOpenings, group_openings};
pub(super) use self::switched::FilteredPort;

use self::table::{Family, Table};
use super::ruleset_generation::current_generation;
use super::{NetworkError, NetworkPlan, PortFailures};

/// The outcome of the last attempt to load a table.
#[derive(Debug, Clone)]
struct LoadedTable {
    /// The instances whose rules it has. Without any, the table does not exist.
    instances: BTreeSet<Uuid>,
    /// Why it was not loaded. Its previous contents are then still in effect.
    failure: Option<String>,
    /// The ruleset generation at which it was last seen.
    seen_at: Option<u32>,
}

/// Keeps the tables in line with the rules, and knows whose rules are not in effect.
#[derive(Debug, Default)]
pub(super) struct PacketFilter {
    tables: Mutex<BTreeMap<Family, LoadedTable>>,
}

impl PacketFilter {
    fn tables(&self) -> MutexGuard<'_, BTreeMap<Family, LoadedTable>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads the rules for the pool network. Returns the instances whose rules cannot be loaded.
    pub async fn apply_to_pool(&self, plan: &NetworkPlan) -> PortFailures {
        let instances = routed::filtered_nics(plan).map(|(nic, _)| nic.instance).collect();
        self.load(Family::Inet, instances, routed::render(plan)).await
    }

    /// Loads the rules for LAN interfaces, whose devices must exist. Returns the instances whose rules cannot be
    /// loaded.
    pub async fn apply_to_lan(&self, ports: &[FilteredPort<'_>]) -> PortFailures {
        let mut failures = Vec::new();
        for family in [Family::Netdev, Family::Bridge] {
            let ports: Vec<_> = ports.iter().filter(|port| port.family() == family).collect();
            let instances = ports.iter().map(|port| port.policy.instance).collect();
            failures.extend(
                self.load(family, instances, switched::render(family, &ports))
                    .await,
            );
        }
        failures
    }

    async fn load(&self, family: Family, instances: BTreeSet<Uuid>, table: Table) -> PortFailures {
        let is_absent = |loaded: &LoadedTable| loaded.instances.is_empty() && loaded.failure.is_none();
        if instances.is_empty() && self.tables().get(&family).is_some_and(is_absent) {
            return Vec::new();
        }
        // The table must not count as absent if this future is dropped while nft runs.
        if let Some(loaded) = self.tables().get_mut(&family) {
            loaded.instances.extend(&instances);
        }
        let result = table::load(family, (!instances.is_empty()).then_some(&table)).await;
        let failure = result.err().map(|error| error.to_string());
        let failures = failure.iter().flat_map(|reason| {
            let error = || NetworkError::RulesNotLoaded {
                reason: reason.clone(),
            };
            instances.iter().map(move |instance| (*instance, error()))
        });
        let failures = failures.collect();
        let loaded = LoadedTable {
            instances,
            failure,
            seen_at: None,
        };
        self.tables().insert(family, loaded);
        failures
    }

    /// Returns whether every table that has rules was loaded and still exists.
    pub async fn is_intact(&self) -> bool {
        let tables = self.tables().clone();
        for (family, loaded) in tables {
            if loaded.instances.is_empty() {
                continue;
            }
            let generation = current_generation();
            let is_unchanged = generation.is_some() && loaded.seen_at == generation;
            if loaded.failure.is_some() || !(is_unchanged || table::exists(family).await.unwrap_or(false)) {
                return false;
            }
            if let Some(loaded) = self.tables().get_mut(&family) {
                loaded.seen_at = generation;
            }
        }
        true
    }

    /// Returns why the instance's current rules are not loaded.
    pub fn failure(&self, instance: Uuid) -> Option<NetworkError> {
        let tables = self.tables();
        let mut own = tables
            .values()
            .filter(|loaded| loaded.instances.contains(&instance));
        let reason = own.find_map(|loaded| loaded.failure.clone())?;
        Some(NetworkError::RulesNotLoaded { reason })
    }

    /// Reads the hit counters of `policy`, summed over the instance's interfaces.
    pub async fn hits(&self, policy: &Policy) -> Result<FirewallHits, NetworkError> {
        let mut tables = self.tables().clone();
        tables.retain(|_, loaded| loaded.instances.contains(&policy.instance));
        let mut counters: BTreeMap<String, u64> = BTreeMap::new();
        for family in tables.into_keys() {
            for (name, packets) in table::read_counters(family).await? {
                let sum = counters.entry(name).or_default();
                *sum = sum.saturating_add(packets);
            }
        }
        Ok(policy.hits(&counters))
    }
}
