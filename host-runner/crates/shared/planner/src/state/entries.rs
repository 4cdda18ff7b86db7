//! The scheduler's per-host and per-instance records: capacity, allocations and load.

use uuid::Uuid;

use super::demand::Demand;
use super::load::Load;
use super::rebuild::UntrackedUsage;
use super::symbols::{HardwareClasses, Images, Sites, Storages, Symbol, Tags};
use super::{HostIndex, InstanceIndex, RequestSpec, SharedName};
use crate::inventory::{Activity, Device, HostFeature, HostState, PowerCurve};
use crate::{HypervisorKind, ImageState};

/// Capacity and allocation of one storage pool on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageCapacity {
    /// Storage pool name.
    pub name: Symbol<Storages>,
    /// Allocatable space, in MiB.
    pub capacity_mib: u64,
    /// Allocated space, in MiB. Exceeds the capacity if the inventory is over-allocated.
    pub promised_mib: u64,
    /// Whether only disks that name this storage pool are placed in it.
    pub only_by_name: bool,
}

impl StorageCapacity {
    /// Returns the unallocated space, in MiB.
    pub fn free_mib(self) -> u64 {
        self.capacity_mib.saturating_sub(self.promised_mib)
    }
}

/// The scheduler's record of a host: its capacity and current allocations.
#[derive(Debug, Clone)]
pub struct HostEntry {
    /// Host ID.
    pub id: Uuid,
    /// Display name.
    pub name: Box<str>,
    /// Whether the host is schedulable.
    pub state: HostState,
    /// Hardware threads.
    pub threads: u32,
    /// Allocatable threads, after the host's reservation.
    pub offered_threads: f64,
    /// Allocatable vCPUs; `None` if unlimited.
    pub vcpus_max: Option<u64>,
    /// vCPUs allocated to running instances.
    pub vcpus_promised: u64,
    /// Allocatable memory after reservation and overcommit, in MiB.
    pub memory_offered_mib: u64,
    /// Allocated memory, in MiB: running instances, their hypervisor overhead, and untracked usage reported
    /// by the agent.
    pub memory_promised_mib: u64,
    /// Hypervisor memory overhead per instance, in MiB.
    pub overhead_mib: u64,
    /// Storage pools.
    pub storages: Box<[StorageCapacity]>,
    /// Whether the host has [`HostFeature::StorageChoice`].
    pub(super) chooses_storage: bool,
    /// The name of the local disk, if it is among the storage pools.
    pub(super) local_disk: Option<Symbol<Storages>>,
    /// Disk usage that the agent reports but the inventory does not explain, in MiB.
    pub disk_unaccounted_mib: u64,
    /// CPU demand of the running instances and the host itself.
    pub demand: Demand,
    /// Usage not attributable to any instance; included in the totals above.
    pub(super) untracked: UntrackedUsage,
    /// Hardware class.
    pub hardware: Option<Symbol<HardwareClasses>>,
    /// Whether the host is tagged as portable.
    pub is_portable: bool,
    /// Tags, sorted.
    pub tags: Box<[Symbol<Tags>]>,
    /// Site (physical location).
    pub site: Option<Symbol<Sites>>,
    /// Available images, sorted by symbol.
    pub images: Box<[(Symbol<Images>, ImageState)]>,
    /// Optional features.
    pub(crate) features: Box<[HostFeature]>,
    /// Devices that can be passed through, whether in use or not.
    pub(crate) devices: Box<[Device]>,
    /// Working hypervisors.
    pub engines: Box<[HypervisorKind]>,
    /// Power draw by CPU utilization.
    pub power: PowerCurve,
    /// Migration bandwidth to or from the host, in MiB/s.
    pub migration_mib_per_s: f64,
    /// Why the host cannot connect instances to their networks.
    pub network_blocker: Option<String>,
    /// Assigned instances, running or not, in order of assignment.
    pub instances: Vec<InstanceIndex>,
}

impl HostEntry {
    /// Returns the unallocated memory in MiB, before subtracting a new instance's overhead.
    pub fn memory_free_mib(&self) -> u64 {
        self.memory_offered_mib.saturating_sub(self.memory_promised_mib)
    }

    /// Returns the unallocated disk space across all storage pools, in MiB.
    pub fn disk_free_mib(&self) -> u64 {
        let free: u64 = self.storages.iter().map(|storage| storage.free_mib()).sum();
        free.saturating_sub(self.disk_unaccounted_mib)
    }

    /// Returns the state of an image, or `None` if the host lacks it.
    pub fn image(&self, name: Symbol<Images>) -> Option<ImageState> {
        let position = self.images.binary_search_by_key(&name, |(name, _)| *name).ok()?;
        self.images.get(position).map(|(_, state)| *state)
    }

    /// Returns whether the host has a tag.
    pub fn has_tag(&self, name: Symbol<Tags>) -> bool {
        self.tags.binary_search(&name).is_ok()
    }

    /// Returns whether the host is included in the pool's imbalance. Only ready hosts can be balanced.
    pub fn counts_for_balance(&self) -> bool {
        self.state == HostState::Ready
    }

    /// Returns the current load.
    pub fn load(&self) -> Load {
        let capacity: u64 = self.storages.iter().map(|storage| storage.capacity_mib).sum();
        let allocated: u64 = self.storages.iter().map(|storage| storage.promised_mib).sum();
        Load {
            cpu: fraction(self.demand.mean, self.offered_threads),
            memory: fraction_mib(self.memory_promised_mib, self.memory_offered_mib),
            disk: fraction_mib(allocated + self.disk_unaccounted_mib, capacity),
        }
    }

    /// Returns the load after adding an instance.
    pub fn load_with(&self, spec: &RequestSpec, activity: Activity, demand: Demand) -> Load {
        let current = self.load();
        let capacity: u64 = self.storages.iter().map(|storage| storage.capacity_mib).sum();
        let disk: u64 = spec.disks.iter().map(|disk| disk.size_mib).sum();
        let with_disk = Load {
            disk: current.disk + fraction_mib(disk, capacity),
            ..current
        };
        match activity {
            Activity::Stopped => with_disk,
            Activity::Running => Load {
                cpu: fraction(self.demand.mean + demand.mean, self.offered_threads),
                memory: fraction_mib(
                    self.memory_promised_mib + spec.memory_mib + self.overhead_mib,
                    self.memory_offered_mib,
                ),
                ..with_disk
            },
        }
    }

    /// Returns the load after removing an instance, which must be on this host.
    pub fn load_without(&self, spec: &RequestSpec, activity: Activity, demand: Demand) -> Load {
        let current = self.load();
        let capacity: u64 = self.storages.iter().map(|storage| storage.capacity_mib).sum();
        let disk: u64 = spec.disks.iter().map(|disk| disk.size_mib).sum();
        let without_disk = Load {
            disk: (current.disk - fraction_mib(disk, capacity)).max(0.0),
            ..current
        };
        match activity {
            Activity::Stopped => without_disk,
            Activity::Running => Load {
                cpu: fraction((self.demand.mean - demand.mean).max(0.0), self.offered_threads),
                memory: fraction_mib(
                    self.memory_promised_mib
                        .saturating_sub(spec.memory_mib + self.overhead_mib),
                    self.memory_offered_mib,
                ),
                ..without_disk
            },
        }
    }

    /// Returns the power draw at a CPU load, in watts; 0 while suspended.
    pub fn watts(&self, cpu_load: f64) -> f64 {
        if self.state == HostState::Asleep {
            0.0
        } else {
            self.power.at(cpu_load)
        }
    }
}

impl PowerCurve {
    /// Returns the power draw in watts by linear interpolation. `utilization` is clamped to 0..=1.
    pub fn at(&self, utilization: f64) -> f64 {
        let (Some(last), true) = (self.watts.len().checked_sub(1), utilization.is_finite()) else {
            return 0.0;
        };
        #[expect(clippy::cast_precision_loss, reason = "at most 101 points")]
        let position = utilization.clamp(0.0, 1.0) * last as f64;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "clamped to 0..=100"
        )]
        let below = position.floor() as usize;
        let watts_at = |index: usize| self.watts.get(index.min(last)).copied().unwrap_or(0.0);
        watts_at(below) + (watts_at(below + 1) - watts_at(below)) * (position - position.floor())
    }
}

fn fraction(part: f64, total: f64) -> f64 {
    if total > 0.0 {
        part / total
    } else if part > 0.0 {
        1.0
    } else {
        0.0
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a host's sizes in MiB are far below 2^52"
)]
fn fraction_mib(part: u64, total: u64) -> f64 {
    fraction(part as f64, total as f64)
}

/// The scheduler's record of an instance.
#[derive(Debug, Clone)]
pub struct InstanceEntry {
    /// Instance ID.
    pub id: Uuid,
    /// Display name.
    pub name: Box<str>,
    /// Resource requirements and placement constraints.
    pub asked: RequestSpec,
    /// Whether the instance is running.
    pub activity: Activity,
    /// Current host; `None` if unplaced.
    pub machine: Option<HostIndex>,
    /// Predicted CPU demand while running.
    pub demand: Demand,
    /// Time of the last migration, in seconds since the Unix epoch.
    pub moved_at_s: Option<i64>,
    /// Set if other instances have the same name.
    pub shared_name: Option<SharedName>,
    /// For each disk, the index of its storage pool on the host.
    pub(super) disk_storages: Box<[Option<u32>]>,
}

impl InstanceEntry {
    /// Returns each disk's storage pool index on the current host, and its size in MiB.
    pub fn disk_allocations(&self) -> impl Iterator<Item = (u32, u64)> {
        let disks = self.asked.disks.iter().zip(&self.disk_storages);
        disks.filter_map(|(disk, storage_index)| {
            storage_index.map(|storage_index| (storage_index, disk.size_mib))
        })
    }
}
