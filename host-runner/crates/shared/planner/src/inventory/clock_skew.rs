//! Detects host clock skew from the timestamps of usage samples.

use super::{Inventory, UsageSeries};

/// A host whose clock differs from the clock that timestamped the inventory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockSkew {
    /// Name of the host.
    pub name: String,
    /// Seconds by which the host's clock is ahead; negative if it appears to be behind.
    pub ahead_s: i64,
}

/// A clock is reported as ahead only if its newest sample postdates the inventory by more than this.
const SKEW_TOLERANCE_S: i64 = 60;

/// Returns the hosts with skewed clocks.
///
/// A sample newer than the inventory means the clock is ahead. A stale sample means either that the clock is
/// behind or that the host was unreachable, so it counts only for ready hosts.
pub(super) fn detect(inventory: &Inventory) -> Vec<ClockSkew> {
    let now_s = inventory.taken_at_s;
    let skews = inventory.machines.iter().filter_map(|host| {
        let usage = host.usage.as_ref()?;
        let ahead_s = usage.age_s(now_s).saturating_neg();
        let is_behind = usage.is_stale(now_s) && ahead_s < 0 && host.state == super::HostState::Ready;
        let has_samples = UsageSeries::measured(usage).next().is_some();
        (has_samples && (ahead_s > SKEW_TOLERANCE_S || is_behind)).then(|| ClockSkew {
            name: host.name.clone(),
            ahead_s,
        })
    });
    skews.collect()
}
