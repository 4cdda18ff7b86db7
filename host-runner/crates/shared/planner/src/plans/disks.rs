//! Disks at risk from a host failure. Each disk exists on a single host, so its data is gone if that host
//! never returns: an instance restarted on another host gets a new disk.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::state::{HostIndex, InstanceIndex};
use crate::{Mib, Pool};

/// Maximum number of hosts whose disks are listed individually.
const LISTED_HOSTS_MAX: usize = 20;

/// Total disk size of one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstanceDisks {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// Combined size of the instance's disks.
    pub size_mib: Mib,
}

/// The disks stored on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostDisks {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// Instances with disks on the host, running or not, largest first.
    pub instances: Vec<InstanceDisks>,
}

/// The disks that a permanent host failure would destroy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, TS)]
pub struct DisksAtStake {
    /// Number of instances with disks, across all hosts.
    pub instances: u32,
    /// Up to 20 hosts with the largest total disk size, largest first.
    pub machines: Vec<HostDisks>,
}

/// Returns the disks stored on a host, or `None` if it has none.
///
/// # Panics
/// Panics if the index belongs to another pool.
pub fn disks_of(pool: &Pool, host: HostIndex) -> Option<HostDisks> {
    let host_entry = pool.host(host);
    let mut sized: Vec<(Reverse<u64>, InstanceIndex)> = (host_entry.instances.iter())
        .map(|instance| (Reverse(pool.instance(*instance).asked.disk_mib()), *instance))
        .filter(|(Reverse(size_mib), _)| *size_mib > 0)
        .collect();
    sized.sort_unstable();
    let instances = sized.into_iter().map(|(Reverse(size_mib), instance)| {
        let sized = pool.instance(instance);
        InstanceDisks {
            instance: sized.id,
            name: sized.name.to_string(),
            size_mib: Mib(u32::try_from(size_mib).unwrap_or(u32::MAX)),
        }
    });
    let instances: Vec<InstanceDisks> = instances.collect();
    (!instances.is_empty()).then(|| HostDisks {
        machine: host_entry.id,
        name: host_entry.name.to_string(),
        instances,
    })
}

/// Returns the disks that each single host failure would destroy.
pub fn disks_at_stake(pool: &Pool) -> DisksAtStake {
    let mut instances = 0_u32;
    let mut hosts: Vec<(Reverse<u64>, HostIndex)> = Vec::new();
    for (host, entry) in pool.hosts() {
        let mut total_mib = 0_u64;
        for instance in &entry.instances {
            let size_mib = pool.instance(*instance).asked.disk_mib();
            instances = instances.saturating_add(u32::from(size_mib > 0));
            total_mib = total_mib.saturating_add(size_mib);
        }
        if total_mib > 0 {
            hosts.push((Reverse(total_mib), host));
        }
    }
    hosts.sort_unstable();
    let largest = hosts.into_iter().take(LISTED_HOSTS_MAX);
    DisksAtStake {
        instances,
        machines: largest.filter_map(|(_, host)| disks_of(pool, host)).collect(),
    }
}
