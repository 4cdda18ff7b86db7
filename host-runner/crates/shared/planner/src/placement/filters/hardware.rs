//! Requires the hardware class that the instance specifies.

use super::HostCandidate;
use crate::Refusal;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let Some(required) = candidate.request.spec.hardware else {
        return Ok(());
    };
    if candidate.entry.hardware == Some(required) {
        return Ok(());
    }
    let classes = &candidate.request.pool.symbols().hardware;
    Err(Refusal::WrongHardware {
        wanted: candidate.detail(classes.resolve(required)),
        has: candidate
            .entry
            .hardware
            .map(|actual| candidate.detail(classes.resolve(actual))),
    })
}
