//! Hosts in the inventory: capacity, reservations, overcommit ratios, storage pools and power curves.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Device, HostFeature, UsageSeries};
use crate::{HypervisorKind, ImageAvailability, Mib};

/// Tag for a host that may be physically taken away, such as a laptop.
pub const PORTABLE_TAG: &str = "portable";

/// Whether a host is schedulable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MachineState)]
pub enum HostState {
    /// Accepts new instances.
    #[default]
    Ready,
    /// Being drained: existing instances may stay, but new ones are rejected.
    Draining,
    /// There is no connection to the host, so the state of its instances is unknown.
    Unreachable,
    /// Suspended to save power; can be woken.
    Asleep,
}

/// A host's overcommit (allocation) ratios.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Overcommit {
    /// vCPUs per hardware thread, 0.1..=64. If absent, the only limit is that no instance may have more vCPUs
    /// than the host has threads.
    pub cpu: Option<f64>,
    /// Ratio of allocatable guest memory to unreserved host memory, 0.1..=4.
    pub memory: f64,
}

impl Default for Overcommit {
    fn default() -> Self {
        Self {
            cpu: None,
            memory: 1.0,
        }
    }
}

/// Resources reserved for the host's own use.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = Reserved)]
pub struct ReservedResources {
    /// Reserved CPU, in hardware threads (0..=threads).
    pub threads: f64,
    /// Reserved memory.
    pub memory_mib: Mib,
}

/// A storage pool on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// Storage pool name. Storage pools with the same name on different hosts are treated as equivalent.
    pub name: String,
    /// Allocatable disk space.
    pub capacity_mib: Mib,
    /// If true, only disks that name this storage pool are placed in it. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_by_name: bool,
}

impl Storage {
    /// Creates a storage pool that accepts any disk.
    pub fn new(name: impl Into<String>, capacity_mib: Mib) -> Self {
        Self {
            name: name.into(),
            capacity_mib,
            only_by_name: false,
        }
    }
}

/// Free capacity as reported by the host's agent.
///
/// The agent accounts for usage that the inventory omits (per-hypervisor overhead, instances created by other
/// clients), so the scheduler uses the reported figure if it is lower than its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Reported)]
pub struct ReportedCapacity {
    /// Memory available to one more instance.
    pub memory_free_mib: Mib,
    /// Free disk space across all storage pools.
    pub disk_free_mib: Mib,
}

/// Power draw as a function of CPU utilization, interpolated linearly between evenly spaced points.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PowerCurve {
    /// Watts from 0 % to 100 % CPU utilization: 2..=101 non-negative points.
    pub watts: Vec<f64>,
}

impl Default for PowerCurve {
    /// Assumes a small server: 60 W idle, 120 W at full load.
    fn default() -> Self {
        Self {
            watts: vec![60.0, 120.0],
        }
    }
}

/// A host in the pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Machine)]
pub struct Host {
    /// Host ID.
    pub id: Uuid,
    /// Display name.
    pub name: String,
    /// Whether the host is schedulable.
    #[serde(default)]
    pub state: HostState,
    /// Why the host cannot connect instances to their networks. Such a host takes no further ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_blocker: Option<String>,
    /// Hardware threads, 1..=65,536.
    pub threads: u32,
    /// Total memory.
    pub memory_mib: Mib,
    /// Resources reserved for the host's own use.
    #[serde(default)]
    pub reserved: ReservedResources,
    /// Overcommit ratios.
    #[serde(default)]
    pub overcommit: Overcommit,
    /// Hypervisor memory overhead per instance.
    #[serde(default)]
    pub instance_overhead_mib: Mib,
    /// Storage pools; empty if the host cannot store disks.
    #[serde(default)]
    pub storages: Vec<Storage>,
    /// Free capacity last reported by the host's agent.
    #[serde(default)]
    pub reported: Option<ReportedCapacity>,
    /// Hardware class, such as `zen3`. Live migration is only possible within a class.
    #[serde(default)]
    pub hardware: Option<String>,
    /// Free-form tags, such as `ssd`. Hosts tagged `portable` rank below the others.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Site (physical location).
    #[serde(default)]
    pub site: Option<String>,
    /// Rack within the site.
    #[serde(default)]
    pub rack: Option<String>,
    /// Images stored on the host.
    #[serde(default)]
    pub images: Vec<ImageAvailability>,
    /// Names of the images that the host can fetch on demand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fetches: Vec<String>,
    /// Optional features that the host provides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<HostFeature>,
    /// Devices that can be passed through, whether in use or not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// Working hypervisors.
    pub engines: Vec<HypervisorKind>,
    /// CPU usage history of the entire host, in threads (0..=threads).
    #[serde(default)]
    pub usage: Option<UsageSeries>,
    /// Power draw by CPU utilization.
    #[serde(default)]
    pub power: PowerCurve,
    /// Migration bandwidth to or from the host, in MiB/s.
    #[serde(default = "Host::default_migration_mib_per_s")]
    pub migration_mib_per_s: f64,
}

impl Host {
    /// Returns the throughput of a gigabit link after protocol overhead.
    fn default_migration_mib_per_s() -> f64 {
        110.0
    }

    /// Creates a ready host with no images or storage pools.
    pub fn new(id: Uuid, name: impl Into<String>, threads: u32, memory_mib: Mib) -> Self {
        Self {
            id,
            name: name.into(),
            state: HostState::Ready,
            network_blocker: None,
            threads,
            memory_mib,
            reserved: ReservedResources::default(),
            overcommit: Overcommit::default(),
            instance_overhead_mib: Mib::ZERO,
            storages: Vec::new(),
            reported: None,
            hardware: None,
            tags: Vec::new(),
            site: None,
            rack: None,
            images: Vec::new(),
            fetches: Vec::new(),
            features: Vec::new(),
            devices: Vec::new(),
            engines: vec![HypervisorKind::Qemu],
            usage: None,
            power: PowerCurve::default(),
            migration_mib_per_s: Self::default_migration_mib_per_s(),
        }
    }
}
