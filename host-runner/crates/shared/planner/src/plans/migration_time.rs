//! Estimates of migration duration.

use crate::Pool;
use crate::inventory::Activity;
use crate::state::{HostIndex, InstanceIndex};

/// Returns the estimated duration of a migration in seconds: the memory to copy, at the slower host's
/// bandwidth. Returns zero for an instance that is stopped or has no host.
pub(super) fn seconds(pool: &Pool, instance: InstanceIndex, to: HostIndex) -> f64 {
    let Some(from) = pool.instance(instance).machine else {
        return 0.0;
    };
    let rate = pool
        .host(from)
        .migration_mib_per_s
        .min(pool.host(to).migration_mib_per_s);
    copied_mib(pool, instance) / rate.max(BANDWIDTH_MIN_MIB_PER_S)
}

/// Returns the estimated duration of a migration to any destination, using only the source's bandwidth.
pub(super) fn seconds_from_source(pool: &Pool, instance: InstanceIndex) -> f64 {
    pool.instance(instance)
        .machine
        .map_or(0.0, |from| seconds(pool, instance, from))
}

/// Lower bound on bandwidth. No valid inventory is slower; it prevents a division by zero from corrupting a
/// plan's metrics.
const BANDWIDTH_MIN_MIB_PER_S: f64 = 0.001;

#[expect(
    clippy::cast_precision_loss,
    reason = "an instance's memory in MiB is far below 2^52"
)]
fn copied_mib(pool: &Pool, instance: InstanceIndex) -> f64 {
    let entry = pool.instance(instance);
    match entry.activity {
        Activity::Running => entry.asked.memory_mib as f64,
        Activity::Stopped => 0.0,
    }
}
