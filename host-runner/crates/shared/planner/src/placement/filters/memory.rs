//! Requires enough unallocated memory for the guest plus the hypervisor's overhead.

use super::HostCandidate;
use crate::Refusal;
use crate::placement::request::saturating_mib;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    if !candidate.is_running() {
        return Ok(());
    }
    let entry = candidate.entry;
    let own_mib = candidate
        .own_allocation()
        .map_or(0, |requested| requested.memory_mib + entry.overhead_mib);
    let allocated = entry.memory_promised_mib.saturating_sub(own_mib);
    let free = entry.memory_offered_mib.saturating_sub(allocated);
    let requested = candidate.request.spec.memory_mib;
    let needed = requested.saturating_add(entry.overhead_mib);
    if needed <= free {
        return Ok(());
    }
    // Users think in guest memory, so subtract the overhead from the free figure instead of adding it to the
    // request.
    let (needed, free) = match free.checked_sub(entry.overhead_mib) {
        Some(free) => (requested, free),
        None => (needed, free),
    };
    Err(Refusal::InsufficientMemory {
        needed_mib: saturating_mib(needed),
        free_mib: saturating_mib(free),
    })
}
