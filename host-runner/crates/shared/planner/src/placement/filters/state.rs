//! Requires a schedulable host.

use super::HostCandidate;
use crate::Refusal;
use crate::inventory::HostState;

/// Accepts a ready host, or a suspended one if the policy may wake it. A draining host passes only for
/// instances already on it.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    if let Some(cause) = &candidate.entry.network_blocker
        && !candidate.is_current_host
    {
        return Err(Refusal::NetworkBlocked { cause: cause.clone() });
    }

    match candidate.entry.state {
        HostState::Ready => Ok(()),
        HostState::Draining if candidate.is_current_host => Ok(()),
        HostState::Draining => Err(Refusal::Draining),
        HostState::Asleep if candidate.request.may_wake => Ok(()),
        HostState::Asleep => Err(Refusal::Asleep),
        HostState::Unreachable => Err(Refusal::Unreachable),
    }
}
