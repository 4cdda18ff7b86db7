//! Requires enough unallocated space for each disk in a suitable storage pool.

use super::HostCandidate;
use crate::Refusal;
use crate::placement::request::saturating_mib;
use crate::state::{DiskFitError, DiskOrigin};

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (entry, request) = (candidate.entry, candidate.request);
    let result = match (
        &*request.spec.disks,
        request.instance.filter(|_| candidate.is_current_host),
    ) {
        ([], _) => Ok(()),
        (disks, Some(own)) => {
            let released = &mut request.pool.instance(own).disk_allocations();
            entry.fit_disks_from(disks, DiskOrigin::ThisHost, released)
        }
        ([disk], None) if entry.has_room_for(disk) => Ok(()),
        (disks, None) => entry.fit_disks(disks, &mut std::iter::empty()),
    };
    let storages = &request.pool.symbols().storages;
    result.map_err(|err| match err {
        DiskFitError::Missing(storage) => Refusal::StorageMissing {
            storage: candidate.detail(storages.resolve(storage)),
        },
        DiskFitError::StorageFull {
            storage,
            needed_mib,
            free_mib,
        } => Refusal::StorageFull {
            storage: candidate.detail(storages.resolve(storage)),
            needed_mib: saturating_mib(needed_mib),
            free_mib: saturating_mib(free_mib),
        },
        DiskFitError::Full { needed_mib, free_mib } => Refusal::InsufficientDisk {
            needed_mib: saturating_mib(needed_mib),
            free_mib: saturating_mib(free_mib),
        },
    })
}
