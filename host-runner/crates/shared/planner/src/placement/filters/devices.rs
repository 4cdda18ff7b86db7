//! Requires a free device for each one that the instance passes through.

use super::HostCandidate;
use crate::Refusal;
use crate::placement::request::saturating_u32;

/// A stopped instance holds no devices, but is expected to start, so the host must have them.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (entry, request) = (candidate.entry, candidate.request);
    if request.spec.devices.is_empty() {
        return Ok(());
    }
    for selection in entry.device_selections(request.spec) {
        let total = entry.device_count(&selection);
        let allocated = if candidate.is_running() {
            (request.pool).devices_allocated(candidate.host, &selection, request.instance)
        } else {
            0
        };
        let free = total.saturating_sub(allocated);
        let needed = entry.device_claims(request.spec, &selection);
        if needed > free {
            return Err(Refusal::InsufficientDevices {
                device: selection.to_string(),
                needed: saturating_u32(needed as u64),
                free: saturating_u32(free as u64),
                total: saturating_u32(total as u64),
            });
        }
    }
    Ok(())
}
