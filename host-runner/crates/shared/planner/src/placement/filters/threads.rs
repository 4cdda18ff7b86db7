//! Limits an instance's vCPUs to the host's hardware threads.

use super::HostCandidate;
use crate::Refusal;

/// With more vCPUs than threads, a vCPU can be preempted while holding a lock that the others wait for.
/// Stopped instances are checked too, because they are expected to start.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let needed = candidate.request.spec.vcpus;
    let threads = candidate.entry.threads;
    if needed <= threads {
        return Ok(());
    }
    Err(Refusal::TooManyVcpus { needed, threads })
}
