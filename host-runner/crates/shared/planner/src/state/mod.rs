//! The scheduler's in-memory model of the pool: an inventory with interned names and incrementally maintained
//! allocation totals.

mod affinity_index;
mod demand;
mod devices;
mod disks;
mod entries;
mod index;
mod instance_names;
mod load;
mod rebuild;
mod request_spec;
mod symbols;

use std::collections::HashMap;

use uuid::Uuid;

use affinity_index::AffinityIndex;
use instance_names::InstanceNames;
use rebuild::UntrackedUsage;

use crate::ImageState;
use crate::forecast::Effort;
use crate::inventory::{
    Activity, Host, HostFeature, HostState, Instance, Inventory, InventoryError, PORTABLE_TAG,
};
use crate::storage_choice::LOCAL_DISK;

pub use affinity_index::{AffinityDependents, PlacementSet};
pub use demand::Demand;
pub(crate) use disks::DiskOrigin;
pub use disks::{DiskFitError, ReleasedDisks};
pub use entries::{HostEntry, InstanceEntry, StorageCapacity};
pub use index::{BoundingBox, HostFlags, HostPoint, HostTree, HostTreeNode, PROJECTION_AXES, project_load};
pub use instance_names::SharedName;
pub use load::{Imbalance, Load};
pub use request_spec::{Pin, RequestSpec, ResolvedAffinity, ResolvedDisk, ResolvedTarget};
pub use symbols::{
    Groups, HardwareClasses, Images, Sites, Storages, Symbol, SymbolTable, SymbolTables, Tags,
};

/// Index of a host in a [`Pool`], equal to its position in the inventory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostIndex(pub u32);

/// Index of an instance in a [`Pool`], equal to its position in the inventory. Instances added later are
/// appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceIndex(pub u32);

/// An instance's host and the storage pool of each disk, saved for rollback.
#[derive(Debug, Clone)]
pub(crate) struct SavedPlacement {
    host: HostIndex,
    disk_storages: Box<[Option<u32>]>,
}

/// Total allocatable resources of all hosts in a pool.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct AllocatableResources {
    /// CPU, in threads.
    pub threads: f64,
    /// Memory, in MiB.
    pub memory_mib: u64,
    /// Disk space, in MiB.
    pub disk_mib: u64,
}

/// The scheduler's working state for a pool (cluster).
///
/// Invariants:
/// - A placed instance is listed by exactly its own host, and an unplaced instance by none.
/// - A host's allocations are the sums over its instances, plus any untracked usage that its agent reports.
/// - The imbalance covers exactly the ready hosts.
#[derive(Debug, Clone)]
pub struct Pool {
    version: u32,
    now_s: i64,
    symbols: SymbolTables,
    hosts: Vec<HostEntry>,
    instances: Vec<InstanceEntry>,
    // Never iterated, so hash order cannot affect decisions.
    host_indices: HashMap<Uuid, HostIndex>,
    instance_indices: HashMap<Uuid, InstanceIndex>,
    instance_names: InstanceNames,
    affinity_index: AffinityIndex,
    imbalance: Imbalance,
    /// Effort spent on each demand forecast.
    effort: Effort,
    allocatable: AllocatableResources,
    /// Number of placed instances.
    placed: u32,
    /// Whether any host is portable.
    has_portable: bool,
    /// Built on first use.
    index: Option<HostTree>,
    /// Hosts modified since the last index refresh; may contain duplicates.
    dirty_hosts: Vec<HostIndex>,
}

impl Pool {
    /// Builds a pool from an inventory as of `now_s` (seconds since the Unix epoch).
    ///
    /// # Errors
    /// Fails if [`Inventory::check`] rejects the inventory.
    pub fn new(inventory: &Inventory, now_s: i64) -> Result<Self, InventoryError> {
        inventory.check()?;
        let mut pool = Self {
            version: inventory.version,
            now_s,
            symbols: SymbolTables::default(),
            hosts: Vec::with_capacity(inventory.machines.len()),
            instances: Vec::with_capacity(inventory.instances.len()),
            host_indices: HashMap::with_capacity(inventory.machines.len()),
            instance_indices: HashMap::with_capacity(inventory.instances.len()),
            instance_names: InstanceNames::with_capacity(inventory.instances.len()),
            affinity_index: AffinityIndex::default(),
            imbalance: Imbalance::default(),
            effort: Demand::effort_for(count_usage_series(inventory)),
            allocatable: AllocatableResources::default(),
            placed: 0,
            has_portable: false,
            index: None,
            dirty_hosts: Vec::new(),
        };
        for host in &inventory.machines {
            pool.load_host(host);
        }
        for instance in &inventory.instances {
            pool.load_instance(instance);
        }
        pool.reallocate_disks();
        for host in &inventory.machines {
            pool.account_untracked_usage(host);
        }
        Ok(pool)
    }

    /// Returns the version of the source inventory.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the time at which decisions are evaluated, in seconds since the Unix epoch.
    pub fn now_s(&self) -> i64 {
        self.now_s
    }

    /// Returns the tables of interned names.
    pub fn symbols(&self) -> &SymbolTables {
        &self.symbols
    }

    /// Iterates over all hosts with their indices.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = (HostIndex, &HostEntry)> {
        self.hosts
            .iter()
            .enumerate()
            .map(|(number, entry)| (HostIndex(to_u32(number)), entry))
    }

    /// Iterates over all instances with their indices.
    pub fn instances(&self) -> impl ExactSizeIterator<Item = (InstanceIndex, &InstanceEntry)> {
        self.instances
            .iter()
            .enumerate()
            .map(|(number, entry)| (InstanceIndex(to_u32(number)), entry))
    }

    /// Returns a host by index.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn host(&self, host: HostIndex) -> &HostEntry {
        &self.hosts[host.0 as usize]
    }

    /// Returns an instance by index.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn instance(&self, instance: InstanceIndex) -> &InstanceEntry {
        &self.instances[instance.0 as usize]
    }

    /// Looks up a host by ID.
    pub fn host_by_id(&self, id: Uuid) -> Option<HostIndex> {
        self.host_indices.get(&id).copied()
    }

    /// Looks up an instance by ID.
    pub fn instance_by_id(&self, id: Uuid) -> Option<InstanceIndex> {
        self.instance_indices.get(&id).copied()
    }

    /// Returns the total allocatable resources of all hosts, regardless of their state.
    pub fn allocatable(&self) -> AllocatableResources {
        self.allocatable
    }

    /// Returns the number of placed instances.
    pub fn placed(&self) -> u32 {
        self.placed
    }

    /// Returns whether any host is tagged as portable.
    pub fn has_portable(&self) -> bool {
        self.has_portable
    }

    /// Returns the placements of a group's members, or `None` if no member was ever placed.
    pub fn group(&self, group: Symbol<Groups>) -> Option<&PlacementSet> {
        self.affinity_index.group(group)
    }

    /// Returns the placements of the instances that share a name.
    pub fn namesakes(&self, name: SharedName) -> Option<&PlacementSet> {
        self.affinity_index.namesakes(name)
    }

    /// Returns the placed instances with a hard rule that targets an instance or group, or `None` if there
    /// never were any.
    pub fn affinity_dependents(&self, target: ResolvedTarget) -> Option<&AffinityDependents> {
        self.affinity_index.dependents(target)
    }

    /// Returns the load imbalance across the ready hosts.
    pub fn imbalance(&self) -> &Imbalance {
        &self.imbalance
    }

    /// Assigns an instance to a host without any checks. The caller must run the filters first.
    pub fn assign(&mut self, instance: InstanceIndex, host: HostIndex) {
        self.unassign(instance);
        let spec = &self.instances[instance.0 as usize].asked;
        let disk_storages = self.hosts[host.0 as usize].select_storages(&spec.disks);
        self.assign_with_storages(instance, host, disk_storages);
    }

    fn assign_with_storages(
        &mut self,
        instance: InstanceIndex,
        host: HostIndex,
        disk_storages: Box<[Option<u32>]>,
    ) {
        let instance_entry = &mut self.instances[instance.0 as usize];
        instance_entry.machine = Some(host);
        instance_entry.disk_storages = disk_storages;
        self.hosts[host.0 as usize].instances.push(instance);
        self.update_allocations(instance, host, AllocationChange::Allocate);
    }

    /// Saves an instance's placement so that a trial change can be rolled back.
    pub(crate) fn save_placement(&self, instance: InstanceIndex) -> Option<SavedPlacement> {
        let instance_entry = self.instance(instance);
        instance_entry.machine.map(|host| SavedPlacement {
            host,
            disk_storages: instance_entry.disk_storages.clone(),
        })
    }

    /// Restores a saved placement, including its disk layout. A plain assignment would put unconstrained
    /// disks in whichever storage pool is now emptiest.
    pub(crate) fn restore_placement(&mut self, instance: InstanceIndex, saved: Option<SavedPlacement>) {
        self.unassign(instance);
        if let Some(SavedPlacement { host, disk_storages }) = saved {
            self.assign_with_storages(instance, host, disk_storages);
        }
    }

    /// Removes an instance from its host. Does nothing if it is unplaced.
    pub fn unassign(&mut self, instance: InstanceIndex) {
        let Some(host) = self.instances[instance.0 as usize].machine.take() else {
            return;
        };
        self.hosts[host.0 as usize]
            .instances
            .retain(|assigned| *assigned != instance);
        self.update_allocations(instance, host, AllocationChange::Release);
    }

    /// Adds an unplaced instance that is to run.
    pub fn add_instance(&mut self, id: Uuid, name: &str, spec: RequestSpec) -> InstanceIndex {
        self.add_instance_as(Activity::Running, id, name, spec)
    }

    /// Adds an unplaced instance that needs CPU and memory, or only disk space.
    pub fn add_instance_as(
        &mut self,
        activity: Activity,
        id: Uuid,
        name: &str,
        spec: RequestSpec,
    ) -> InstanceIndex {
        let demand = Demand::assumed(spec.vcpus);
        self.push_instance(InstanceEntry {
            id,
            name: name.into(),
            asked: spec,
            activity,
            machine: None,
            demand,
            moved_at_s: None,
            shared_name: None,
            disk_storages: Box::default(),
        })
    }

    /// Adds an empty host.
    ///
    /// The host is not validated; run [`Inventory::check`] on external input first.
    pub fn add_host(&mut self, host: &Host) -> HostIndex {
        let index = HostIndex(to_u32(self.hosts.len()));
        self.load_host(host);
        self.account_untracked_usage(host);
        index
    }

    /// Adds an instance from an inventory, assigning it to its host if that host is in this pool.
    pub fn add_known_instance(&mut self, instance: &Instance) -> InstanceIndex {
        let index = InstanceIndex(to_u32(self.instances.len()));
        self.load_instance(instance);
        index
    }

    /// Adds an unplaced copy of an instance, with the same requirements and demand, that lookups by ID do not
    /// return. It reserves capacity on a migration's destination while the source still has the instance.
    pub fn add_placeholder(&mut self, original: InstanceIndex) -> InstanceIndex {
        let placeholder = InstanceEntry {
            machine: None,
            disk_storages: Box::default(),
            ..self.instance(original).clone()
        };
        let index = InstanceIndex(to_u32(self.instances.len()));
        self.instances.push(placeholder);
        index
    }

    /// Copies the instances and interned names that a later state of the same pool has added. The instances
    /// are added unplaced.
    pub fn sync_instances_from(&mut self, later: &Self) {
        if later.instances.len() <= self.instances.len() {
            return;
        }
        self.symbols.clone_from(&later.symbols);
        for entry in later.instances.iter().skip(self.instances.len()) {
            self.push_instance(InstanceEntry {
                machine: None,
                disk_storages: Box::default(),
                ..entry.clone()
            });
        }
    }

    /// Sets a host's scheduling state.
    pub fn set_host_state(&mut self, host: HostIndex, state: HostState) {
        self.mark_dirty(host);
        let entry = &mut self.hosts[host.0 as usize];
        let before = entry.counts_for_balance();
        entry.state = state;
        match (before, entry.counts_for_balance()) {
            (true, false) => self.imbalance.remove(entry.load()),
            (false, true) => self.imbalance.add(entry.load()),
            (true, true) | (false, false) => {}
        }
    }

    /// Sets an instance's predicted CPU demand.
    pub fn set_demand(&mut self, instance: InstanceIndex, demand: Demand) {
        let demand = demand.sanitized();
        let entry = &mut self.instances[instance.0 as usize];
        let before = std::mem::replace(&mut entry.demand, demand);
        let (Some(host), Activity::Running) = (entry.machine, entry.activity) else {
            return;
        };
        self.update_host(host, |entry| {
            entry.demand.remove(before);
            entry.demand.add(demand);
        });
    }

    /// Updates the host search index. While the index is stale, searches scan every host.
    pub fn refresh_index(&mut self) {
        let index = match &mut self.index {
            Some(index)
                if self.dirty_hosts.len() <= index.hosts_count()
                    && index.hosts_count() == self.hosts.len() =>
            {
                index
            }
            // Rebuild if the index is missing, mostly stale, or lacks a newly added host.
            index => index.insert(HostTree::new(self.hosts.iter().map(HostPoint::of))),
        };
        // Trial placements modify the same few hosts repeatedly.
        self.dirty_hosts.sort_unstable();
        self.dirty_hosts.dedup();
        for host in self.dirty_hosts.drain(..) {
            if let Some(entry) = self.hosts.get(host.0 as usize) {
                index.change(host, HostPoint::of(entry));
            }
        }
        index.rebuild_if_degraded();
    }

    /// Returns the host search index, if it is up to date.
    pub fn index(&self) -> Option<&HostTree> {
        self.index.as_ref().filter(|_| self.dirty_hosts.is_empty())
    }

    fn mark_dirty(&mut self, host: HostIndex) {
        // With more changes than hosts the index is rebuilt anyway, so stop recording them.
        if self
            .index
            .as_ref()
            .is_some_and(|index| self.dirty_hosts.len() <= index.hosts_count())
        {
            self.dirty_hosts.push(host);
        }
    }

    fn push_instance(&mut self, entry: InstanceEntry) -> InstanceIndex {
        let index = InstanceIndex(to_u32(self.instances.len()));
        let registration = self.instance_names.register(&entry.name, index);
        if let Some(first) = registration
            .first_owner
            .and_then(|first| self.instances.get_mut(first.0 as usize))
        {
            first.shared_name = registration.shared;
        }
        if let (Some(first), Some(name)) = (registration.first_owner, registration.shared)
            && let Some(host) = self.instance(first).machine
        {
            self.affinity_index.add_namesake(name, host, first);
        }
        self.instance_indices.insert(entry.id, index);
        self.instances.push(InstanceEntry {
            shared_name: registration.shared,
            ..entry
        });
        index
    }

    /// Modifies a host's totals and updates the imbalance to match.
    fn update_host(&mut self, host: HostIndex, change: impl FnOnce(&mut HostEntry)) {
        self.mark_dirty(host);
        let entry = &mut self.hosts[host.0 as usize];
        let before = entry.load();
        change(entry);
        if entry.counts_for_balance() {
            self.imbalance.change(before, entry.load());
        }
    }

    fn update_allocations(&mut self, instance: InstanceIndex, host: HostIndex, change: AllocationChange) {
        self.mark_dirty(host);
        let instance_entry = &mut self.instances[instance.0 as usize];
        let host_entry = &mut self.hosts[host.0 as usize];
        let before = host_entry.load();
        let is_present = matches!(change, AllocationChange::Allocate);
        self.placed = if is_present {
            self.placed + 1
        } else {
            self.placed.saturating_sub(1)
        };
        self.affinity_index
            .update(instance_entry, host, instance, is_present);
        for (disk, storage_index) in instance_entry
            .asked
            .disks
            .iter()
            .zip(&instance_entry.disk_storages)
        {
            if let Some(storage) =
                storage_index.and_then(|storage_index| host_entry.storages.get_mut(storage_index as usize))
            {
                change.apply(&mut storage.promised_mib, disk.size_mib);
            }
        }
        if instance_entry.activity == Activity::Running {
            change.apply(
                &mut host_entry.vcpus_promised,
                u64::from(instance_entry.asked.vcpus),
            );
            change.apply(
                &mut host_entry.memory_promised_mib,
                instance_entry.asked.memory_mib + host_entry.overhead_mib,
            );
            match change {
                AllocationChange::Allocate => host_entry.demand.add(instance_entry.demand),
                AllocationChange::Release => host_entry.demand.remove(instance_entry.demand),
            }
        }
        if host_entry.counts_for_balance() {
            self.imbalance.change(before, host_entry.load());
        }
    }

    fn load_host(&mut self, host: &Host) {
        let index = HostIndex(to_u32(self.hosts.len()));
        self.host_indices.insert(host.id, index);
        let entry = build_host_entry(&mut self.symbols, host);
        if entry.counts_for_balance() {
            self.imbalance.add(entry.load());
        }
        self.has_portable |= entry.is_portable;
        self.allocatable.threads += entry.offered_threads;
        self.allocatable.memory_mib += entry.memory_offered_mib;
        self.allocatable.disk_mib += entry
            .storages
            .iter()
            .map(|storage| storage.capacity_mib)
            .sum::<u64>();
        self.hosts.push(entry);
    }

    fn load_instance(&mut self, instance: &Instance) {
        let spec = self.resolve(&instance.needs);
        let demand = instance
            .usage
            .as_ref()
            .and_then(|usage| Demand::of_usage(usage, self.now_s, f64::from(spec.vcpus), self.effort))
            .unwrap_or_else(|| Demand::assumed(spec.vcpus));
        let index = self.push_instance(InstanceEntry {
            id: instance.id,
            name: instance.name.as_str().into(),
            asked: spec,
            activity: instance.activity,
            machine: None,
            demand,
            moved_at_s: instance.moved_at_s,
            shared_name: None,
            disk_storages: Box::default(),
        });
        if let Some(host) = instance.machine.and_then(|id| self.host_by_id(id)) {
            let disks = &self.instance(index).asked.disks;
            let disk_storages = self.host(host).locate_disks(disks, DiskOrigin::ThisHost);
            self.assign_with_storages(index, host, disk_storages);
        }
    }
}

/// Counts the usage series in an inventory.
fn count_usage_series(inventory: &Inventory) -> usize {
    let hosts = inventory.machines.iter().filter(|host| host.usage.is_some());
    let instances = inventory
        .instances
        .iter()
        .filter(|instance| instance.usage.is_some());
    hosts.count() + instances.count()
}

#[derive(Clone, Copy)]
enum AllocationChange {
    Allocate,
    Release,
}

impl AllocationChange {
    fn apply(self, sum: &mut u64, amount: u64) {
        *sum = match self {
            Self::Allocate => sum.saturating_add(amount),
            Self::Release => sum.saturating_sub(amount),
        };
    }
}

fn build_host_entry(symbols: &mut SymbolTables, host: &Host) -> HostEntry {
    let mut tags: Box<[_]> = host.tags.iter().map(|label| symbols.tags.intern(label)).collect();
    tags.sort_unstable();
    // An image that the host can fetch counts as ready, even if the stored copy is corrupt.
    let is_fetchable = |name: &String| host.fetches.contains(name);
    let stored = host.images.iter().filter(|image| !is_fetchable(&image.name));
    let stored = stored.map(|image| (&image.name, image.state));
    let fetchable = host.fetches.iter().map(|name| (name, ImageState::Ready));
    let mut images: Vec<_> = stored
        .chain(fetchable)
        .map(|(name, state)| (symbols.images.intern(name), state))
        .collect();
    images.sort_unstable_by_key(|(name, _)| *name);
    images.dedup_by_key(|(name, _)| *name);
    let unreserved_mib = host.memory_mib.saturating_sub(host.reserved.memory_mib);
    HostEntry {
        id: host.id,
        name: host.name.as_str().into(),
        state: host.state,
        threads: host.threads,
        offered_threads: (f64::from(host.threads) - host.reserved.threads).max(0.0),
        vcpus_max: host
            .overcommit
            .cpu
            .map(|ratio| floor((f64::from(host.threads) - host.reserved.threads) * ratio)),
        vcpus_promised: 0,
        memory_offered_mib: floor(f64::from(unreserved_mib.0) * host.overcommit.memory),
        memory_promised_mib: 0,
        overhead_mib: u64::from(host.instance_overhead_mib.0),
        storages: host
            .storages
            .iter()
            .map(|storage| StorageCapacity {
                name: symbols.storages.intern(&storage.name),
                capacity_mib: u64::from(storage.capacity_mib.0),
                promised_mib: 0,
                only_by_name: storage.only_by_name,
            })
            .collect(),
        chooses_storage: host.features.contains(&HostFeature::StorageChoice),
        local_disk: (host.storages.iter())
            .find(|storage| storage.name == LOCAL_DISK)
            .map(|storage| symbols.storages.intern(&storage.name)),
        disk_unaccounted_mib: 0,
        demand: Demand::default(),
        untracked: UntrackedUsage::default(),
        hardware: host
            .hardware
            .as_deref()
            .map(|label| symbols.hardware.intern(label)),
        is_portable: host.tags.iter().any(|tag| tag == PORTABLE_TAG),
        tags,
        site: host.site.as_deref().map(|label| symbols.sites.intern(label)),
        images: images.into(),
        features: host.features.as_slice().into(),
        devices: host.devices.as_slice().into(),
        engines: host.engines.as_slice().into(),
        power: host.power.clone(),
        migration_mib_per_s: host.migration_mib_per_s,
        network_blocker: host.network_blocker.clone(),
        instances: Vec::new(),
    }
}

fn to_u32(number: usize) -> u32 {
    // `INSTANCES_MAX` and `HOSTS_MAX` are far below `u32::MAX`.
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float casts saturate, and capacities are never negative"
)]
fn floor(value: f64) -> u64 {
    value.max(0.0).floor() as u64
}
