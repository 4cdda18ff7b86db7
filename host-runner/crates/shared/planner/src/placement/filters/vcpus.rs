//! Enforces the host's vCPU allocation limit (CPU overcommit ratio).

use super::HostCandidate;
use crate::Refusal;
use crate::placement::request::saturating_u32;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (Some(limit), true) = (candidate.entry.vcpus_max, candidate.is_running()) else {
        return Ok(());
    };
    let own_vcpus = candidate.own_allocation().map_or(0, |spec| u64::from(spec.vcpus));
    let allocated = candidate.entry.vcpus_promised.saturating_sub(own_vcpus);
    let free = limit.saturating_sub(allocated);
    let needed = candidate.request.spec.vcpus;
    if u64::from(needed) <= free {
        return Ok(());
    }
    Err(Refusal::TooManyVcpusPromised {
        needed,
        left: saturating_u32(free),
        limit: saturating_u32(limit),
    })
}
