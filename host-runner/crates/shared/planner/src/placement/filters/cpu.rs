//! Requires enough idle CPU for the instance's predicted demand.

use super::HostCandidate;
use crate::Refusal;

/// Tolerance for floating-point sums, whose last digits depend on the order of addition.
const TOLERANCE_THREADS: f64 = 1e-9;

/// Applies only if the request enables it (see
/// [`with_cpu_check`](crate::placement::PlacementRequest::with_cpu_check)). An instance without usage history
/// is never rejected on an assumed demand.
pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let (entry, request) = (candidate.entry, candidate.request);
    if !request.needs_idle_cpu() {
        return Ok(());
    }
    let own_demand = match (candidate.own_allocation(), request.instance) {
        (Some(_), Some(instance)) => request.pool.instance(instance).demand.mean,
        _ => 0.0,
    };
    let expected = (entry.demand.mean - own_demand).max(0.0) + request.demand.mean;
    if expected <= entry.offered_threads + TOLERANCE_THREADS {
        return Ok(());
    }
    Err(Refusal::too_busy(
        expected,
        entry.offered_threads,
        entry.offered_threads,
    ))
}
