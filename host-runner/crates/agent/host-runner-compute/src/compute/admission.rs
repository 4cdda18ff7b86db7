//! Admission control: computes the host's allocated and free capacity. All functions are pure.
//!
//! [`api::admission`] checks whether an instance fits into that capacity. Its checks are the planner's, so a
//! placement preview in the desktop app matches the host's decision.

use api::admission::FreeCapacity;
use api::{ApiError, HostInfo, HypervisorRequest, Mib, Storage, StorageState, ThinProvisioning};
use planner::Refusal;

use crate::hypervisor::MemoryOverheads;
use crate::hypervisor::instance_dir::DiskSpace;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::storage::pools::{StorageBackend, StorageStatus};

/// Limits on the host memory that instances can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    /// Upper bound on the total guest memory.
    pub allocatable: Mib,
    /// Upper bound on the total guest memory plus hypervisor overhead.
    pub usable: Mib,
    /// Memory that each hypervisor needs per instance, in addition to guest memory.
    pub overhead: MemoryOverheads,
}

impl MemoryLimits {
    /// Derives the limits from the host's facts.
    pub fn from_facts(facts: &HostInfo) -> Self {
        Self {
            allocatable: facts.memory_offered_mib,
            usable: crate::host::usable_memory(facts.memory_total_mib),
            overhead: MemoryOverheads::new(&facts.engines, facts.hardware_virtualization.available),
        }
    }

    /// Leaves out what other programs use beyond the reserve of a host with `total` memory. A quarter of the reserve
    /// stays free for their peaks.
    #[must_use]
    pub fn beside_neighbours(self, total: Mib, neighbours: Mib) -> Self {
        let margin = Mib(total.saturating_sub(self.usable).0 / 4);
        let left = total.saturating_sub(neighbours).saturating_sub(margin);
        Self {
            usable: self.usable.min(left),
            ..self
        }
    }

    /// Returns the guest memory available to one more instance on `hypervisor`, given the memory allocated to
    /// the existing instances and their total hypervisor overhead.
    fn free(self, allocated: Mib, total_overhead: Mib, hypervisor: HypervisorRequest) -> Mib {
        let total_overhead = total_overhead.saturating_add(self.overhead.for_request(hypervisor));
        let free_usable = self
            .usable
            .saturating_sub(allocated)
            .saturating_sub(total_overhead);
        free_usable.min(self.allocatable.saturating_sub(allocated))
    }
}

/// Returns the total size of the disks that thin provisioning allows, or 0 if it is off or has reached its reserve.
pub fn thin_capacity(thin: Option<ThinProvisioning>, available: Mib, occupied: Mib) -> Mib {
    thin.filter(|thin| available > thin.reserve_mib)
        .map_or(Mib::ZERO, |thin| {
            let space = available
                .saturating_sub(thin.reserve_mib)
                .saturating_add(occupied);
            Mib(u32::try_from(u64::from(space.0) * u64::from(thin.ratio_percent) / 100).unwrap_or(u32::MAX))
        })
}

/// Returns the additional storage pools with their allocated and free space.
pub fn storage_usage(records: &InstanceRecords, status: &[StorageStatus], facts: &HostInfo) -> Vec<Storage> {
    let usage_of = |status: &StorageStatus| {
        let allocated: Mib = (records.values())
            .map(|record| record.disk_allocated_on(Some(&status.name)))
            .sum();
        let unwritten = allocated.saturating_sub(status.space.occupied);
        let free = if status.problem.is_none() && !status.is_evacuated {
            let thin = thin_capacity(
                facts.thin_provisioning(&status.name),
                status.space.available,
                status.space.occupied,
            );
            status
                .space
                .available
                .saturating_sub(unwritten)
                .max(thin.saturating_sub(allocated))
        } else {
            Mib::ZERO
        };
        Storage {
            id: status.id,
            name: status.name.clone(),
            path: status.path.display().to_string(),
            kind: status.backend.kind(),
            source: status.backend.source(),
            ceph: status.backend.ceph_to_api(),
            is_default: status.is_default,
            is_local: status.is_local,
            is_evacuated: status.is_evacuated,
            state: if status.problem.is_none() {
                StorageState::Ready
            } else {
                StorageState::Lost
            },
            problem: status.problem.clone(),
            total_mib: status.space.total,
            promised_mib: allocated,
            free_mib: free,
            available_mib: status.space.available,
        }
    };
    status.iter().map(usage_of).collect()
}

/// Allocated and free resources of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// Memory allocated to instances that are starting, running or stopping.
    pub memory_allocated: Mib,
    /// Memory that can still be allocated.
    pub memory_free: Mib,
    /// Disk space allocated to all instances, running or not.
    pub disk_allocated: Mib,
    /// Disk space that can still be allocated.
    pub disk_free: Mib,
}

impl Capacity {
    /// Returns the part that can still be allocated.
    pub fn free(self) -> FreeCapacity {
        FreeCapacity {
            memory: self.memory_free,
            disk: self.disk_free,
        }
    }
}

/// Sums the allocations of `records` and returns the capacity left for one more instance on `hypervisor`.
pub fn compute_capacity<'a>(
    records: impl Iterator<Item = &'a InstanceRecord>,
    memory: MemoryLimits,
    disk: DiskSpace,
    hypervisor: HypervisorRequest,
) -> Capacity {
    let (mut memory_allocated, mut disk_allocated, mut total_overhead) = (Mib::ZERO, Mib::ZERO, Mib::ZERO);
    for record in records {
        let memory_allocation = record.memory_allocated();
        memory_allocated = memory_allocated.saturating_add(memory_allocation);
        if memory_allocation > Mib::ZERO {
            total_overhead = total_overhead.saturating_add(hypervisor_overhead(memory.overhead, record));
        }
        disk_allocated = disk_allocated.saturating_add(record.disk_allocated_on(None));
    }
    Capacity {
        memory_allocated,
        memory_free: memory.free(memory_allocated, total_overhead, hypervisor),
        disk_allocated,
        disk_free: free_disk(disk_allocated, disk, None),
    }
}

/// Returns the space in the state directory that can be allocated beside `allocated`. It never falls as
/// [`DiskSpace::occupied`] rises.
pub fn free_disk(allocated: Mib, disk: DiskSpace, thin: Option<ThinProvisioning>) -> Mib {
    let available = disk.available.saturating_add(disk.reclaimable);

    // Disks are sparse, so space that is allocated but not yet written still shows as free on the file
    // system.
    let unwritten = allocated.saturating_sub(disk.occupied);
    let within_limit = disk.allocatable.unwrap_or(disk.total).saturating_sub(allocated);
    let thick_free = available.saturating_sub(unwritten).min(within_limit);

    let thin_total = thin_capacity(thin, available, disk.occupied);
    let thin_total = disk.allocatable.map_or(thin_total, |limit| limit.min(thin_total));
    thick_free.max(thin_total.saturating_sub(allocated))
}

/// Returns the memory overhead of the hypervisor that runs the instance, or that will run it.
pub(super) fn hypervisor_overhead(overheads: MemoryOverheads, record: &InstanceRecord) -> Mib {
    match &record.launch {
        Some(launch) if !launch.ended => overheads.for_kind(launch.hypervisor.kind),
        Some(_) | None => overheads.for_request(record.spec.hypervisor_needed()),
    }
}

/// Converts refusals to an API error. The first one determines the code and the details; the message lists
/// them all.
///
/// Returns `None` if `refusals` is empty.
pub fn refusal_error(name: &str, refusals: &[Refusal]) -> Option<ApiError> {
    let first = refusals.first()?;
    let reasons: Vec<String> = refusals.iter().map(ToString::to_string).collect();
    let message = format!("cannot run {name} on this host: {}", reasons.join("; "));
    let error = ApiError::of_refusal(first, message);
    let Some(storage) = full_storage(first) else {
        return Some(error);
    };
    let remedy = format!(
        "free some space (deleted instances keep theirs: `millpondctl recycle-bin list`), move a disk to another storage, or use thin provisioning: `millpondctl capacity thin {storage}`"
    );
    Some(error.with("remedy", remedy))
}

/// Like [`refusal_error`], if the first refusal is about a storage that is thin-provisioned with these limits.
pub(crate) fn thin_refusal_error(
    name: &str,
    refusals: &[Refusal],
    thin: ThinProvisioning,
) -> Option<ApiError> {
    let storage = full_storage(refusals.first()?)?;
    let error = refusal_error(name, refusals)?;

    let message = format!(
        "{}; thin provisioning keeps a reserve of {} and allows disks of {}% of the rest",
        error.message, thin.reserve_mib, thin.ratio_percent
    );
    let remedy = format!(
        "free some space (deleted instances keep theirs: `millpondctl recycle-bin list`), or change the reserve or the ratio: `millpondctl capacity thin {storage}`"
    );
    let error = ApiError { message, ..error }
        .with("why", "thin")
        .with("reserve_mib", thin.reserve_mib.0)
        .with("remedy", remedy);
    Some(error)
}

/// What keeps a storage's space from a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageObstacle {
    Evacuated(String),
    Unavailable(String),
}

impl StorageObstacle {
    /// Returns what stands behind a refusal for lack of space on the storage `full`.
    pub(crate) fn find(full: &str, storages: &[StorageStatus]) -> Option<Self> {
        if storages
            .iter()
            .any(|storage| storage.name == full && storage.is_evacuated)
        {
            return Some(Self::Evacuated(full.to_owned()));
        }

        // The host would have chosen such a storage, if it had room.
        let mut eligible = storages
            .iter()
            .filter(|storage| storage.is_default || matches!(storage.backend, StorageBackend::Directory));
        let missing = eligible.find(|storage| storage.problem.is_some())?;
        Some(Self::Unavailable(missing.name.clone()))
    }

    pub(crate) fn explain(&self, error: ApiError) -> ApiError {
        let (cause, remedy) = match self {
            Self::Evacuated(name) => (
                format!("{name} is closed to new data for its evacuation"),
                format!("choose another storage, or open it: `millpondctl storage reopen {name}`"),
            ),
            Self::Unavailable(name) => (
                format!("its storage {name} is unavailable"),
                "`millpondctl storage list` shows the cause".to_owned(),
            ),
        };

        let message = format!("{}; {cause}", error.message);
        ApiError { message, ..error }.with("remedy", remedy)
    }
}

/// What keeps a host's memory from its instances, apart from its reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryShortfall {
    /// Other programs use this much.
    Neighbours(Mib),
    /// The host's memory limit.
    Limit(Mib),
}

/// Like [`refusal_error`], if the host has more memory than it offers.
pub(crate) fn memory_refusal_error(
    name: &str,
    refusals: &[Refusal],
    shortfall: MemoryShortfall,
) -> Option<ApiError> {
    let error = refusal_error(name, refusals)?;

    let (why, amount, cause, remedy) = match shortfall {
        MemoryShortfall::Neighbours(used) => (
            "neighbours",
            used,
            format!("other programs on the host use {used}"),
            "stop some of them, or choose another host",
        ),
        MemoryShortfall::Limit(limit) => (
            "memory_limit",
            limit,
            format!("the host is limited to {limit} for instances"),
            "raise the limit with `millpondctl capacity memory-limit SIZE`, or remove it with `--off`",
        ),
    };
    let message = format!("{}; {cause}", error.message);
    let error = ApiError { message, ..error };
    Some(
        error
            .with("why", why)
            .with("amount_mib", amount)
            .with("remedy", remedy),
    )
}

/// Returns the name of the storage, if the refusal is for lack of disk space.
pub(crate) fn full_storage(refusal: &Refusal) -> Option<&str> {
    match refusal {
        Refusal::InsufficientDisk { .. } => Some(api::planner_input::DEFAULT_STORAGE),
        Refusal::StorageFull { storage, .. } => Some(storage),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{facts, launch, record, tiny_linux};
    use api::admission::{refusals, resource_needs};
    use api::{HypervisorKind, InstanceSpec};
    use uuid::Uuid;

    const MEMORY: MemoryLimits = MemoryLimits {
        allocatable: Mib(4_100),
        usable: Mib(4_100),
        overhead: MemoryOverheads {
            accelerated: true,
            default_kind: HypervisorKind::Microvm,
        },
    };

    fn overhead(hypervisor: HypervisorKind) -> u32 {
        MEMORY.overhead.for_kind(hypervisor).0
    }

    const AUTO: HypervisorRequest = HypervisorRequest::Auto;

    const SPACE: DiskSpace = DiskSpace {
        total: Mib(10_000),
        available: Mib(6_000),
        reclaimable: Mib::ZERO,
        occupied: Mib::ZERO,
        allocatable: None,
    };

    #[test]
    fn stopped_instance_is_allocated_disk_but_no_memory() {
        let stopped = record(512, 1_000);
        let capacity = compute_capacity([&stopped].into_iter(), MEMORY, SPACE, HypervisorRequest::Qemu);
        let free = Mib(4_100 - overhead(HypervisorKind::Qemu));
        assert_eq!(
            (capacity.memory_allocated, capacity.memory_free),
            (Mib::ZERO, free)
        );
        assert_eq!(
            (capacity.disk_allocated, capacity.disk_free),
            (Mib(1_000), Mib(5_000))
        );
    }

    #[test]
    fn hypervisor_overhead_reduces_free_memory() {
        let (mut first, mut second) = (record(1_000, 0), record(1_000, 0));
        first.launch = Some(launch(1, false));
        second.launch = Some(launch(1, false));
        let capacity = compute_capacity(
            [&first, &second].into_iter(),
            MEMORY,
            SPACE,
            HypervisorRequest::Qemu,
        );
        assert_eq!(capacity.memory_allocated, Mib(2_000));
        // Three hypervisors, including the one for the new instance.
        assert_eq!(
            capacity.memory_free,
            Mib(4_100 - 2_000 - 3 * overhead(HypervisorKind::Qemu))
        );
    }

    #[test]
    fn overhead_depends_on_hypervisor_kind() {
        let (mut on_qemu, mut pending) = (record(1_000, 0), record(1_000, 0));
        on_qemu.launch = Some(launch(1, false));
        pending.intent.power_on();
        let free = |hypervisor| {
            let records = [&on_qemu, &pending].into_iter();
            compute_capacity(records, MEMORY, SPACE, hypervisor).memory_free
        };
        // The pending instance will get the host's default hypervisor.
        let (qemu, microvm) = (overhead(HypervisorKind::Qemu), overhead(HypervisorKind::Microvm));
        assert_ne!(qemu, microvm);
        assert_eq!(free(AUTO), Mib(4_100 - 2_000 - qemu - 2 * microvm));
        assert_eq!(free(HypervisorRequest::Microvm), free(AUTO));
        assert_eq!(
            free(HypervisorRequest::Qemu),
            Mib(4_100 - 2_000 - 2 * qemu - microvm)
        );
    }

    #[test]
    fn allocatable_limit_caps_free_memory() {
        let memory = MemoryLimits {
            allocatable: Mib(64),
            ..MEMORY
        };
        assert_eq!(
            compute_capacity([].into_iter(), memory, SPACE, AUTO).memory_free,
            Mib(64)
        );
    }

    #[test]
    fn stopping_guest_keeps_memory_until_it_exits() {
        let mut stopping = record(512, 0);
        stopping.launch = Some(launch(1, false));
        assert_eq!(stopping.memory_allocated(), Mib(512));
        stopping.launch = Some(launch(1, true));
        assert_eq!(stopping.memory_allocated(), Mib::ZERO);
    }

    #[test]
    fn written_disk_space_is_not_counted_twice() {
        let space = DiskSpace {
            available: Mib(5_200),
            occupied: Mib(800),
            ..SPACE
        };
        let instance = record(16, 1_000);
        assert_eq!(
            compute_capacity([&instance].into_iter(), MEMORY, space, AUTO).disk_free,
            Mib(5_000)
        );
    }

    #[test]
    fn space_of_the_own_replica_counts_as_free() {
        let space = DiskSpace {
            available: Mib(5_200),
            reclaimable: Mib(800),
            ..SPACE
        };
        let instance = record(16, 1_000);
        assert_eq!(
            compute_capacity([&instance].into_iter(), MEMORY, space, AUTO).disk_free,
            Mib(5_000)
        );
    }

    #[test]
    fn allocatable_limit_caps_free_disk() {
        let space = DiskSpace {
            allocatable: Some(Mib(1_500)),
            ..SPACE
        };
        let instance = record(16, 1_000);
        assert_eq!(
            compute_capacity([&instance].into_iter(), MEMORY, space, AUTO).disk_free,
            Mib(500)
        );
    }

    #[test]
    fn unmeasured_disk_never_adds_free_space() {
        let thin = ThinProvisioning {
            ratio_percent: 300,
            reserve_mib: Mib(500),
        };
        for thin in [None, Some(thin)] {
            for allocated in [0, 5_000, 7_000, 20_000].map(Mib) {
                let free = |occupied| {
                    free_disk(
                        allocated,
                        DiskSpace {
                            occupied: Mib(occupied),
                            ..SPACE
                        },
                        thin,
                    )
                };
                assert!(
                    (0..=4_000).step_by(250).map(free).is_sorted(),
                    "{allocated} {thin:?}"
                );
            }
        }
    }

    fn refusals_for(spec: &InstanceSpec, memory_free: u32, disk_free: u32) -> Vec<Refusal> {
        let capacity = Capacity {
            memory_allocated: Mib::ZERO,
            memory_free: Mib(memory_free),
            disk_allocated: Mib::ZERO,
            disk_free: Mib(disk_free),
        };
        let needs = resource_needs(spec, Mib::ZERO, &[]);
        refusals(&needs, &facts(), &[tiny_linux()], &[], capacity.free(), &[]).unwrap()
    }

    #[test]
    fn request_may_use_exactly_the_free_capacity() {
        let spec = record(512, 1_000).spec;
        assert_eq!(refusals_for(&spec, 512, 1_000), []);
        assert_eq!(
            refusals_for(&spec, 511, 999),
            [
                Refusal::InsufficientMemory {
                    needed_mib: Mib(512),
                    free_mib: Mib(511),
                },
                Refusal::InsufficientDisk {
                    needed_mib: Mib(1_000),
                    free_mib: Mib(999),
                },
            ]
        );
        let additional = resource_needs(&spec, Mib(512), &spec.disks);
        assert_eq!(
            (additional.memory_mib, additional.disks.len()),
            (Mib::ZERO, 0),
            "resources that are already allocated are not requested again"
        );
    }

    #[test]
    fn placement_preferences_are_ignored() {
        let mut spec = record(16, 0).spec;
        spec.placement.pin = Some(Uuid::now_v7());
        spec.placement.group = Some("web".into());
        assert_eq!(refusals_for(&spec, 16, 0), []);
    }

    #[test]
    fn refusal_message_states_needed_and_free_amounts() {
        let refusal = Refusal::InsufficientMemory {
            needed_mib: Mib(4096),
            free_mib: Mib(2560),
        };
        assert_eq!(
            refusal_error("web", &[refusal]).unwrap().message,
            "cannot run web on this host: needs 4 GiB of memory, 2.5 GiB free"
        );
        assert_eq!(refusal_error("web", &[]), None);
    }
}
