//! Requires instance names to be unique per host, running or not.

use super::HostCandidate;
use crate::Refusal;

/// Duplicates that are already on the host may stay.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let pool = candidate.request.pool;
    let Some(instance) = candidate.request.instance.filter(|_| !candidate.is_current_host) else {
        return Ok(());
    };
    let entry = pool.instance(instance);
    let Some(namesakes) = entry.shared_name.and_then(|name| pool.namesakes(name)) else {
        return Ok(());
    };
    // A migrating instance has a placeholder with the same ID on its destination; that is not a conflict.
    let is_other = |other| pool.instance(other).id != entry.id;
    if namesakes.on(candidate.host).any(is_other) {
        return Err(Refusal::NameTaken {
            name: candidate.detail(&entry.name),
        });
    }
    Ok(())
}
