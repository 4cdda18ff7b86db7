//! Restricts a pinned instance to its host.

use super::HostCandidate;
use crate::Refusal;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    match candidate.request.spec.pin {
        Some(pin) if pin.machine != Some(candidate.host) => Err(Refusal::PinnedElsewhere {
            machine: match pin.machine {
                Some(host) => candidate.detail(&candidate.request.pool.host(host).name),
                None => candidate.detail(&pin.id.to_string()),
            },
        }),
        Some(_) | None => Ok(()),
    }
}
