//! Prefers hosts with the most CPU, memory and disk space remaining after placement.

use super::{Slope, TermName, Weigher};
use crate::placement::score_inputs::ScoreInputs;

pub(super) const CPU: Weigher = Weigher {
    name: TermName::CpuLeft,
    applies: |inputs| inputs.request.is_running(),
    value: |_, estimate| free_fraction(estimate.after[0]),
    upper_bound: |_, bounds| free_fraction(bounds.after_min[0]),
    slope: |_, bounds| slope_unless_overloaded(bounds.after_max[0], [1.0, 0.0, 0.0]),
};

pub(super) const MEMORY: Weigher = Weigher {
    name: TermName::MemoryLeft,
    applies: |inputs| inputs.request.is_running(),
    value: |_, estimate| free_fraction(estimate.after[1]),
    upper_bound: |_, bounds| free_fraction(bounds.after_min[1]),
    slope: |_, bounds| slope_unless_overloaded(bounds.after_max[1], [0.0, 1.0, 0.0]),
};

pub(super) const DISK: Weigher = Weigher {
    name: TermName::DiskLeft,
    applies: requests_disk_space,
    value: |_, estimate| free_fraction(estimate.after[2]),
    upper_bound: |_, bounds| free_fraction(bounds.after_min[2]),
    slope: |_, bounds| slope_unless_overloaded(bounds.after_max[2], [0.0, 0.0, 1.0]),
};

fn requests_disk_space(inputs: &ScoreInputs<'_>) -> bool {
    inputs.requested[2] > 0.0
}

/// Returns `slope` unless the box may be overloaded, in which case the value is clamped at 0 and stops
/// falling.
fn slope_unless_overloaded(after_max: f64, slope: [f64; 3]) -> Slope {
    if after_max <= 1.0 {
        Slope::FromMin(slope)
    } else {
        Slope::None
    }
}

fn free_fraction(load: f64) -> f64 {
    (1.0 - load).clamp(0.0, 1.0)
}
