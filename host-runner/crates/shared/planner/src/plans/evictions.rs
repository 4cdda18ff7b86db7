//! Finds instances to evict from a host so that another instance fits there.

use super::masks::in_mask;
use super::migration_time;
use super::options::MoveCost;
use super::rules::{MigrationRules, mobility};
use crate::Pool;
use crate::inventory::{Activity, HostState};
use crate::state::{HostIndex, InstanceIndex};

/// Maximum number of eviction options returned, cheapest first.
const EVICTION_OPTIONS_MAX: usize = 24;

/// Maximum number of hosts examined per instance; those with the smallest memory shortfall are chosen.
const CANDIDATE_HOSTS_MAX: usize = 96;

/// A host that could take an instance after some of its own instances are evicted.
#[derive(Debug, Clone)]
pub(super) struct EvictionOption {
    pub(super) host: HostIndex,
    pub(super) evicted: Vec<InstanceIndex>,
    cost: f64,
}

/// Rules and costs for choosing evictions.
#[derive(Debug, Clone, Copy)]
pub(super) struct EvictionSearch<'a> {
    pub(super) rules: &'a MigrationRules,
    pub(super) cost: &'a MoveCost,
    /// Mask of the instances that are being migrated anyway, and so cost nothing to evict.
    pub(super) cost_exempt: &'a [bool],
    /// Instances that must not be evicted.
    pub(super) protected: &'a [InstanceIndex],
}

impl EvictionSearch<'_> {
    /// Returns the eviction options for an instance, cheapest first, and the number of hosts examined. Leaves
    /// the pool unchanged.
    pub(super) fn find_options(
        &self,
        pool: &mut Pool,
        instance: InstanceIndex,
    ) -> (Vec<EvictionOption>, usize) {
        let mut options = Vec::new();
        let hosts = candidate_hosts(pool, instance);
        let hosts_examined = hosts.len();
        for (shortfall_mib, host) in hosts {
            let instances = self.evictable_instances(pool, host);
            let single = self.evict_single(pool, instance, host, &instances, shortfall_mib);
            let several = self.evict_several(pool, instance, host, &instances, shortfall_mib);
            for instances in [single, several] {
                if !instances.is_empty() {
                    let cost = self.eviction_cost(pool, &instances);
                    options.push(EvictionOption {
                        host,
                        evicted: instances,
                        cost,
                    });
                }
            }
        }
        options.sort_by(|a, b| {
            a.cost
                .total_cmp(&b.cost)
                .then(a.evicted.len().cmp(&b.evicted.len()))
                .then(a.host.cmp(&b.host))
        });
        options.truncate(EVICTION_OPTIONS_MAX);
        (options, hosts_examined)
    }

    fn eviction_cost(&self, pool: &Pool, evicted: &[InstanceIndex]) -> f64 {
        evicted
            .iter()
            .filter(|other| !in_mask(self.cost_exempt, **other))
            .map(|other| {
                self.cost
                    .of_duration(migration_time::seconds_from_source(pool, *other))
            })
            .sum()
    }

    fn is_evictable(&self, pool: &Pool, other: InstanceIndex) -> bool {
        mobility(pool.instance(other)).is_ok() && !self.protected.contains(&other)
    }

    /// Returns the host's evictable instances, smallest first.
    fn evictable_instances(&self, pool: &Pool, host: HostIndex) -> Vec<InstanceIndex> {
        let entry = pool.host(host);
        let mut evictable: Vec<InstanceIndex> = entry
            .instances
            .iter()
            .copied()
            .filter(|other| self.is_evictable(pool, *other))
            .collect();
        evictable.sort_unstable_by_key(|other| (pool.instance(*other).asked.memory_mib, *other));
        evictable
    }

    /// Returns the smallest instance whose eviction alone is sufficient, if any.
    fn evict_single(
        &self,
        pool: &mut Pool,
        instance: InstanceIndex,
        host: HostIndex,
        evictable: &[InstanceIndex],
        shortfall_mib: u64,
    ) -> Vec<InstanceIndex> {
        let found = evictable.iter().copied().find(|other| {
            if freed_memory_mib(pool, *other, host) < shortfall_mib {
                return false;
            }
            let placement = pool.save_placement(*other);
            pool.unassign(*other);
            let fits = self.rules.fits(pool, instance, host);
            pool.restore_placement(*other, placement);
            fits
        });
        found.into_iter().collect()
    }

    /// Evicts small instances until the instance fits, then drops the evictions that prove unnecessary.
    /// Returns an empty list if evicting all of them is insufficient or a single eviction suffices.
    fn evict_several(
        &self,
        pool: &mut Pool,
        instance: InstanceIndex,
        host: HostIndex,
        instances: &[InstanceIndex],
        shortfall_mib: u64,
    ) -> Vec<InstanceIndex> {
        let total_mib: u64 = instances
            .iter()
            .map(|other| freed_memory_mib(pool, *other, host))
            .sum();
        if total_mib < shortfall_mib {
            return Vec::new();
        }
        let mut removed = Vec::new();
        let mut freed_mib = 0;
        let mut fits = false;
        for other in instances {
            freed_mib += freed_memory_mib(pool, *other, host);
            removed.push((*other, pool.save_placement(*other)));
            pool.unassign(*other);
            fits = freed_mib >= shortfall_mib && self.rules.fits(pool, instance, host);
            if fits {
                break;
            }
        }
        let mut needed = Vec::new();
        for (other, placement) in removed.into_iter().rev() {
            pool.restore_placement(other, placement.clone());
            if fits && !self.rules.fits(pool, instance, host) {
                pool.unassign(other);
                needed.push((other, placement));
            }
        }
        let instances: Vec<InstanceIndex> = needed.iter().map(|(other, _)| *other).collect();
        for (other, placement) in needed {
            pool.restore_placement(other, placement);
        }
        if instances.len() > 1 {
            instances
        } else {
            Vec::new()
        }
    }
}

/// Returns the hosts with the smallest memory shortfall for the instance, and each shortfall in MiB. Excludes
/// hosts that would be too small even when empty.
fn candidate_hosts(pool: &Pool, instance: InstanceIndex) -> Vec<(u64, HostIndex)> {
    let instance_entry = pool.instance(instance);
    let mut candidates: Vec<(u64, HostIndex)> = pool
        .hosts()
        .filter(|(host, host_entry)| {
            host_entry.state == HostState::Ready && instance_entry.machine != Some(*host)
        })
        .filter_map(|(host, host_entry)| {
            let needed_mib = match instance_entry.activity {
                Activity::Running => instance_entry
                    .asked
                    .memory_mib
                    .saturating_add(host_entry.overhead_mib),
                Activity::Stopped => 0,
            };
            let shortfall_mib = needed_mib.saturating_sub(host_entry.memory_free_mib());
            (needed_mib <= host_entry.memory_offered_mib).then_some((shortfall_mib, host))
        })
        .collect();
    if candidates.len() > CANDIDATE_HOSTS_MAX {
        candidates.select_nth_unstable(CANDIDATE_HOSTS_MAX);
        candidates.truncate(CANDIDATE_HOSTS_MAX);
    }
    candidates.sort_unstable_by_key(|(_, host)| *host);
    candidates
}

/// Returns the memory that evicting an instance frees, in MiB.
fn freed_memory_mib(pool: &Pool, other: InstanceIndex, host: HostIndex) -> u64 {
    let entry = pool.instance(other);
    match entry.activity {
        Activity::Running => entry
            .asked
            .memory_mib
            .saturating_add(pool.host(host).overhead_mib),
        Activity::Stopped => 0,
    }
}
