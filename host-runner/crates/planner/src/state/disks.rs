//! Assigns disks to a host's storage pools and checks that they fit.

use std::cmp::Reverse;

use uuid::Uuid;

use super::symbols::{Storages, Symbol};
use super::{HostEntry, InstanceIndex, Pool, ResolvedDisk};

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

    /// Checks that each disk fits in its storage pool.
    ///
    /// # Errors
    /// Returns the first failure. Disks that name a storage pool are checked first.
    pub fn fit_disks(&self, disks: &[ResolvedDisk], released: ReleasedDisks<'_>) -> Result<(), DiskFitError> {
        if disks.is_empty() {
            return Ok(());
        }
        let mut allocator = DiskAllocator::new(self, released);
        let total: u64 = disks.iter().map(|disk| disk.size_mib).sum();
        for (_, disk) in allocation_order(disks) {
            allocator.try_allocate(self, disk, disks)?;
        }
        if total > allocator.total_free_mib {
            return Err(DiskFitError::Full {
                needed_mib: total,
                free_mib: allocator.total_free_mib,
            });
        }
        Ok(())
    }

    /// Returns a storage pool index for each disk, or `None` for a disk without a suitable storage pool.
    ///
    /// Disks that name a storage pool are allocated first. The others follow, largest first, each in the
    /// storage pool with the most remaining space (the first in case of a tie).
    pub fn select_storages(&self, disks: &[ResolvedDisk]) -> Box<[Option<u32>]> {
        if let [disk] = disks {
            return Box::new([self.storage_for(disk)]);
        }
        let mut storage_indices = vec![None; disks.len()];
        let mut allocator = DiskAllocator::new(self, &mut std::iter::empty());
        for (number, disk) in allocation_order(disks) {
            let storage_index = allocator.select_storage(self, disk);
            allocator.reserve(storage_index, disk.size_mib);
            if let Some(slot) = storage_indices.get_mut(number) {
                *slot = storage_index;
            }
        }
        storage_indices.into_boxed_slice()
    }
}

impl Pool {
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

/// Orders disks for allocation, independently of how the instance lists them: first those that name a storage
/// pool, then the rest by descending size, because larger disks have fewer options.
fn allocation_order(disks: &[ResolvedDisk]) -> impl Iterator<Item = (usize, &ResolvedDisk)> {
    let named = disks
        .iter()
        .enumerate()
        .filter(|(_, disk)| disk.storage.is_some());
    let mut unconstrained: Vec<(usize, &ResolvedDisk)> = disks
        .iter()
        .enumerate()
        .filter(|(_, disk)| disk.storage.is_none())
        .collect();
    unconstrained.sort_by_key(|(_, disk)| Reverse(disk.size_mib));
    named.chain(unconstrained)
}

/// Tracks each storage pool's free space while disks are allocated one by one.
struct DiskAllocator {
    free_mib: Vec<u64>,
    total_free_mib: u64,
}

impl DiskAllocator {
    fn new(entry: &HostEntry, released: ReleasedDisks<'_>) -> Self {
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
            free_mib,
            total_free_mib: total.saturating_sub(entry.disk_unaccounted_mib),
        }
    }

    fn select_storage(&self, entry: &HostEntry, disk: &ResolvedDisk) -> Option<u32> {
        let storages = (0..).zip(&self.free_mib).zip(&entry.storages);
        match entry.required_storage(disk) {
            Some(name) => (0..)
                .zip(&entry.storages)
                .find_map(|(storage_index, storage)| (storage.name == name).then_some(storage_index)),
            None => storages
                .filter(|(_, storage)| !storage.only_by_name)
                .min_by_key(|((_, free), _)| Reverse(**free))
                .map(|((storage_index, _), _)| storage_index),
        }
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
        match (entry.required_storage(disk), free_mib) {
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
