//! Assigns disks to a host's storage pools and checks that they fit.

use std::cmp::Reverse;

use uuid::Uuid;

use super::symbols::{Storages, Symbol};
use super::{HostEntry, HostIndex, InstanceIndex, Pool, ResolvedDisk, StorageCapacity};
use crate::storage_choice::{StorageOption, choose};

/// Where the disks in question are now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskOrigin {
    /// They are on the host, in the storage pools that they name.
    ThisHost,
    /// They are new or on another host.
    Elsewhere,
}

/// Why an instance's disks do not fit on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFitError {
    /// A required storage pool does not exist.
    Missing(Symbol<Storages>),
    /// A required storage pool has too little unallocated space.
    StorageFull {
        /// The storage pool.
        storage: Symbol<Storages>,
        /// Total size of the disks that require it, in MiB.
        needed_mib: u64,
        /// Its unallocated space, in MiB.
        free_mib: u64,
    },
    /// An unconstrained disk fits in no storage pool, or the host has too little space in total.
    Full {
        /// Required space, in MiB.
        needed_mib: u64,
        /// Most space available, in MiB.
        free_mib: u64,
    },
}

/// Disks to treat as freed, as pairs of storage pool index and size in MiB. Used to check an instance against
/// its current host.
pub type ReleasedDisks<'a> = &'a mut dyn Iterator<Item = (u32, u64)>;

impl HostEntry {
    fn update_disk_allocation(&mut self, storage_index: Option<u32>, change: impl FnOnce(u64) -> u64) {
        if let Some(storage) =
            storage_index.and_then(|storage_index| self.storages.get_mut(storage_index as usize))
        {
            storage.promised_mib = change(storage.promised_mib);
        }
    }

    /// Returns the storage pool that an arriving disk must use on this host, or `None` if it is unconstrained.
    pub fn required_storage(&self, disk: &ResolvedDisk) -> Option<Symbol<Storages>> {
        self.binding_storage(disk, DiskOrigin::Elsewhere)
    }

    fn binding_storage(&self, disk: &ResolvedDisk, origin: DiskOrigin) -> Option<Symbol<Storages>> {
        let name = disk.storage?;
        if !disk.may_leave {
            return Some(name);
        }

        let storage = self.storages.iter().find(|storage| storage.name == name)?;
        // A file server of the same name is most likely the same one, and a disk stays on that.
        let is_shared = storage.only_by_name && Some(name) != self.local_disk;
        let is_only_preferred = self.chooses_storage && origin == DiskOrigin::Elsewhere && !is_shared;
        (!is_only_preferred).then_some(name)
    }

    /// Returns the storage pool that a disk asks for, or would rather keep.
    fn preferred_storage(&self, disk: &ResolvedDisk) -> Option<Symbol<Storages>> {
        let leaves_local_disk = self.chooses_storage && disk.may_leave && disk.storage == self.local_disk;
        disk.storage.filter(|_| !leaves_local_disk)
    }

    /// Selects an arriving disk's index in [`storages`](Self::storages). Returns `None` if none is suitable.
    pub fn storage_for(&self, disk: &ResolvedDisk) -> Option<u32> {
        let free_mib = self.storages.iter().map(|storage| storage.free_mib());
        self.select_storage(disk, DiskOrigin::Elsewhere, free_mib)
    }

    /// Selects the required storage pool, or else the host's choice. A host without a choice has no default, and so
    /// uses the one with the most free space.
    fn select_storage(
        &self,
        disk: &ResolvedDisk,
        origin: DiskOrigin,
        free_mib: impl Iterator<Item = u64>,
    ) -> Option<u32> {
        let position = if let Some(name) = self.binding_storage(disk, origin) {
            self.storages.iter().position(|storage| storage.name == name)
        } else {
            let preferred = self.preferred_storage(disk);
            let option = |(position, (storage, free_mib)): (usize, (&StorageCapacity, u64))| StorageOption {
                free_mib,
                has_same_name: preferred == Some(storage.name),
                is_default: self.chooses_storage && position == 0,
                is_local: !storage.only_by_name,
            };
            choose(
                disk.size_mib,
                self.storages.iter().zip(free_mib).enumerate().map(option),
            )
        };
        u32::try_from(position?).ok()
    }

    /// Returns whether a disk fits in the storage pool selected for it.
    pub fn has_room_for(&self, disk: &ResolvedDisk) -> bool {
        let index = self.storage_for(disk).map(|index| index as usize);
        let storage = index.and_then(|index| self.storages.get(index));
        storage.is_some_and(|storage| disk.size_mib <= storage.free_mib())
            && disk.size_mib <= self.disk_free_mib()
    }

    /// Checks that each arriving disk fits in its storage pool.
    ///
    /// # Errors
    /// Returns the first failure. Disks that name a storage pool are checked first.
    pub fn fit_disks(&self, disks: &[ResolvedDisk], released: ReleasedDisks<'_>) -> Result<(), DiskFitError> {
        self.fit_disks_from(disks, DiskOrigin::Elsewhere, released)
    }

    pub(crate) fn fit_disks_from(
        &self,
        disks: &[ResolvedDisk],
        origin: DiskOrigin,
        released: ReleasedDisks<'_>,
    ) -> Result<(), DiskFitError> {
        if disks.is_empty() {
            return Ok(());
        }

        let mut allocator = DiskAllocator::new(self, origin, released);
        for (_, disk) in self.allocation_order(disks, origin) {
            allocator.try_allocate(self, disk, disks)?;
        }

        let total: u64 = disks.iter().map(|disk| disk.size_mib).sum();
        if total > allocator.total_free_mib {
            return Err(DiskFitError::Full {
                needed_mib: total,
                free_mib: allocator.total_free_mib,
            });
        }
        Ok(())
    }

    /// Returns a storage pool index for each arriving disk, or `None` for a disk without a suitable storage pool.
    ///
    /// Disks that name a storage pool are allocated first. The others follow, largest first.
    pub fn select_storages(&self, disks: &[ResolvedDisk]) -> Box<[Option<u32>]> {
        self.locate_disks(disks, DiskOrigin::Elsewhere)
    }

    pub(super) fn locate_disks(&self, disks: &[ResolvedDisk], origin: DiskOrigin) -> Box<[Option<u32>]> {
        if let [disk] = disks {
            let free_mib = self.storages.iter().map(|storage| storage.free_mib());
            return Box::new([self.select_storage(disk, origin, free_mib)]);
        }

        let mut storage_indices = vec![None; disks.len()];
        let mut allocator = DiskAllocator::new(self, origin, &mut std::iter::empty());
        for (number, disk) in self.allocation_order(disks, origin) {
            let storage_index = allocator.select_storage(self, disk);
            allocator.reserve(storage_index, disk.size_mib);
            if let Some(slot) = storage_indices.get_mut(number) {
                *slot = storage_index;
            }
        }
        storage_indices.into_boxed_slice()
    }

    /// Orders disks for allocation: first those that name a storage pool, then the rest by descending size, because
    /// larger disks have fewer options.
    fn allocation_order<'a>(
        &self,
        disks: &'a [ResolvedDisk],
        origin: DiskOrigin,
    ) -> Vec<(usize, &'a ResolvedDisk)> {
        let mut ordered: Vec<_> = disks.iter().enumerate().collect();
        ordered.sort_by_key(|(_, disk)| {
            let named = self
                .binding_storage(disk, origin)
                .or(self.preferred_storage(disk));
            named.is_none().then_some(Reverse(disk.size_mib))
        });
        ordered
    }
}

impl Pool {
    /// Names the storage pool that a host would give each of these disks. Empty if it has only one.
    pub(crate) fn storage_names(&self, host: HostIndex, disks: &[ResolvedDisk]) -> Vec<String> {
        let entry = self.host(host);
        if entry.storages.len() < 2 {
            return Vec::new();
        }

        let name = |storage_index: Option<u32>| {
            let storage = entry.storages.get(storage_index? as usize)?;
            Some(self.symbols().storages.resolve(storage.name).to_owned())
        };
        let names: Option<Vec<String>> = entry.select_storages(disks).into_iter().map(name).collect();
        names.unwrap_or_default()
    }

    /// Reallocates all unconstrained disks, largest first, around those that name a storage pool. The
    /// inventory does not record their location, and the order of its instances must not determine it.
    pub(super) fn reallocate_disks(&mut self) {
        for entry in self.hosts.iter_mut().filter(|entry| entry.storages.len() > 1) {
            let mut unconstrained: Vec<(Reverse<u64>, Uuid, usize, InstanceIndex)> = Vec::new();
            let mut released: Vec<(Option<u32>, u64)> = Vec::new();
            for index in &entry.instances {
                let Some(instance) = self.instances.get(index.0 as usize) else {
                    continue;
                };
                for (number, (disk, storage_index)) in instance
                    .asked
                    .disks
                    .iter()
                    .zip(&instance.disk_storages)
                    .enumerate()
                {
                    if disk.storage.is_none() {
                        unconstrained.push((Reverse(disk.size_mib), instance.id, number, *index));
                        released.push((*storage_index, disk.size_mib));
                    }
                }
            }
            for (storage_index, size_mib) in released {
                entry.update_disk_allocation(storage_index, |allocated| allocated.saturating_sub(size_mib));
            }
            unconstrained.sort_unstable();
            for (Reverse(size_mib), _, number, index) in unconstrained {
                let storage_index = entry.storage_for(&ResolvedDisk {
                    size_mib,
                    storage: None,
                    may_leave: false,
                });
                entry.update_disk_allocation(storage_index, |allocated| allocated.saturating_add(size_mib));
                let instance = self.instances.get_mut(index.0 as usize);
                if let Some(slot) = instance.and_then(|instance| instance.disk_storages.get_mut(number)) {
                    *slot = storage_index;
                }
            }
        }
    }
}

/// Tracks each storage pool's free space while disks are allocated one by one.
struct DiskAllocator {
    origin: DiskOrigin,
    free_mib: Vec<u64>,
    total_free_mib: u64,
}

impl DiskAllocator {
    fn new(entry: &HostEntry, origin: DiskOrigin, released: ReleasedDisks<'_>) -> Self {
        let mut allocated: Vec<u64> = entry
            .storages
            .iter()
            .map(|storage| storage.promised_mib)
            .collect();
        for (storage_index, size_mib) in released {
            if let Some(allocated) = allocated.get_mut(storage_index as usize) {
                *allocated = allocated.saturating_sub(size_mib);
            }
        }
        let free_mib: Vec<u64> = entry
            .storages
            .iter()
            .zip(allocated)
            .map(|(storage, allocated)| storage.capacity_mib.saturating_sub(allocated))
            .collect();
        let total: u64 = free_mib.iter().sum();
        Self {
            origin,
            free_mib,
            total_free_mib: total.saturating_sub(entry.disk_unaccounted_mib),
        }
    }

    fn select_storage(&self, entry: &HostEntry, disk: &ResolvedDisk) -> Option<u32> {
        entry.select_storage(disk, self.origin, self.free_mib.iter().copied())
    }

    fn reserve(&mut self, storage_index: Option<u32>, size_mib: u64) {
        if let Some(free) =
            storage_index.and_then(|storage_index| self.free_mib.get_mut(storage_index as usize))
        {
            *free = free.saturating_sub(size_mib);
        }
    }

    fn try_allocate(
        &mut self,
        entry: &HostEntry,
        disk: &ResolvedDisk,
        all_disks: &[ResolvedDisk],
    ) -> Result<(), DiskFitError> {
        let storage_index = self.select_storage(entry, disk);
        let free_mib = storage_index
            .and_then(|storage_index| self.free_mib.get(storage_index as usize))
            .copied();
        match (entry.binding_storage(disk, self.origin), free_mib) {
            (Some(storage), None) => Err(DiskFitError::Missing(storage)),
            (Some(storage), Some(free_mib)) if disk.size_mib > free_mib => {
                let same_storage = all_disks.iter().filter(|disk| disk.storage == Some(storage));
                let needed_mib: u64 = same_storage.clone().map(|disk| disk.size_mib).sum();
                let reserved_mib: u64 = same_storage
                    .take_while(|earlier| !std::ptr::eq(*earlier, disk))
                    .map(|earlier| earlier.size_mib)
                    .sum();
                Err(DiskFitError::StorageFull {
                    storage,
                    needed_mib,
                    free_mib: free_mib + reserved_mib,
                })
            }
            (None, free_mib) if disk.size_mib > free_mib.unwrap_or(0) => Err(DiskFitError::Full {
                needed_mib: disk.size_mib,
                free_mib: free_mib.unwrap_or(0),
            }),
            (None | Some(_), _) => {
                self.reserve(storage_index, disk.size_mib);
                Ok(())
            }
        }
    }
}
