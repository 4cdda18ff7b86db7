//! Requires a working hypervisor that can run the instance.

use super::HostCandidate;
use crate::Refusal;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let hypervisors = &candidate.entry.engines;
    let needed = candidate.request.spec.engine;
    let is_available = match needed {
        Some(hypervisor) => hypervisors.contains(&hypervisor),
        None => !hypervisors.is_empty(),
    };
    if is_available {
        Ok(())
    } else {
        Err(Refusal::NoEngine { needed })
    }
}
