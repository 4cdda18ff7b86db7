//! Accounts for host usage that the inventory's instances do not explain, and rebuilds a pool's derived state
//! from scratch.

use super::affinity_index::AffinityIndex;
use super::{Demand, HostEntry, HostIndex, Imbalance, InstanceIndex, Pool, to_u32};
use crate::inventory::Host;

/// A host's resource usage beyond that of the instances in the inventory.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct UntrackedUsage {
    pub(super) demand: Demand,
    memory_mib: u64,
    disk_mib: u64,
}

impl HostEntry {
    fn add_untracked_usage(&mut self, untracked: UntrackedUsage) {
        self.demand.add(untracked.demand);
        self.memory_promised_mib = self.memory_promised_mib.saturating_add(untracked.memory_mib);
        self.disk_unaccounted_mib = self.disk_unaccounted_mib.saturating_add(untracked.disk_mib);
        self.untracked = untracked;
    }
}

impl Pool {
    /// Returns the pool as it would be if loaded from a fresh inventory with the current placements.
    ///
    /// After migrations, a pool retains each disk's storage pool and has accumulated rounding errors; a fresh
    /// inventory has neither. Use this to predict what the next planning run will see.
    #[must_use]
    pub(crate) fn rebuilt(&self) -> Self {
        let mut pool = self.clone();
        pool.index = None;
        pool.dirty_hosts.clear();
        pool.affinity_index = AffinityIndex::default();
        pool.imbalance = Imbalance::default();
        pool.placed = 0;
        let mut saved_untracked = Vec::with_capacity(pool.hosts.len());
        for entry in &mut pool.hosts {
            saved_untracked.push(std::mem::take(&mut entry.untracked));
            entry.instances.clear();
            entry.vcpus_promised = 0;
            entry.memory_promised_mib = 0;
            entry.disk_unaccounted_mib = 0;
            entry.demand = Demand::default();
            for storage in &mut entry.storages {
                storage.promised_mib = 0;
            }
            if entry.counts_for_balance() {
                pool.imbalance.add(entry.load());
            }
        }
        // Assign in inventory order, because floating-point sums depend on the order.
        for number in 0..pool.instances.len() {
            if let Some(host) = pool
                .instances
                .get_mut(number)
                .and_then(|entry| entry.machine.take())
            {
                let index = InstanceIndex(to_u32(number));
                if pool.host(host).chooses_storage {
                    // A fresh inventory would name the storage pools that the host has chosen.
                    let disk_storages = pool.instance(index).disk_storages.clone();
                    pool.assign_with_storages(index, host, disk_storages);
                } else {
                    pool.assign(index, host);
                }
            }
        }
        pool.reallocate_disks();
        for (number, untracked) in saved_untracked.into_iter().enumerate() {
            pool.update_host(HostIndex(to_u32(number)), |entry| {
                entry.add_untracked_usage(untracked);
            });
        }
        pool
    }

    /// Derives a host's untracked usage from its measured CPU usage and its reported free capacity.
    pub(super) fn account_untracked_usage(&mut self, host: &Host) {
        let Some(index) = self.host_by_id(host.id) else {
            return;
        };
        let measured = host
            .usage
            .as_ref()
            .and_then(|usage| Demand::of_usage(usage, self.now_s, f64::from(host.threads), self.effort));
        self.update_host(index, |entry| {
            let mut untracked = UntrackedUsage::default();
            if let Some(measured) = measured {
                untracked.demand.mean = (measured.mean - entry.demand.mean).max(0.0);
                untracked.demand.variance = (measured.variance - entry.demand.variance).max(0.0);
            }
            if let Some(reported) = host.reported {
                // The agent's figure already excludes the overhead of one more instance.
                let free = entry.memory_free_mib().saturating_sub(entry.overhead_mib);
                untracked.memory_mib = free.saturating_sub(u64::from(reported.memory_free_mib.0));
                let free = entry.disk_free_mib();
                untracked.disk_mib = free.saturating_sub(u64::from(reported.disk_free_mib.0));
            }
            entry.add_untracked_usage(untracked);
        });
    }
}
