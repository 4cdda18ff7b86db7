//! Penalizes hosts whose CPU utilization would be high enough to cause contention.

use super::{Slope, TermName, Weigher};

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Headroom,
    applies: |inputs| inputs.request.is_running(),
    value: |_, estimate| value(estimate.after[0]),
    upper_bound: |_, bounds| value(bounds.after_min[0]),
    slope: |_, _| Slope::None,
};

/// CPU utilization up to which instances rarely wait for a thread, based on an M/M/c queue with a small
/// server's thread count.
const CONTENTION_THRESHOLD: f64 = 0.8;

fn value(cpu_load: f64) -> f64 {
    ((1.0 - cpu_load) / (1.0 - CONTENTION_THRESHOLD)).clamp(0.0, 1.0)
}
