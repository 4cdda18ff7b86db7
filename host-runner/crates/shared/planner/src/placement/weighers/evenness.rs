//! Scores how much the placement improves the pool's balance, per unit of load added.
//!
//! Adding load `a` to a host with load `x` changes the sum of squared deviations from the mean `m` by
//! `2a((x + a/2) - m)`. Balance therefore improves most on the host whose midpoint load is furthest below the
//! mean. CPU, memory and disk are weighted by how much of each the instance adds.

use super::{Slope, TermName, Weigher};
use crate::placement::score_inputs::{LoadBounds, LoadEstimate, ScoreInputs};
use crate::state::Imbalance;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Evenness,
    applies: |inputs| inputs.requested.iter().any(|need| *need > 0.0),
    value,
    upper_bound,
    slope,
};

fn value(inputs: &ScoreInputs<'_>, estimate: &LoadEstimate) -> f64 {
    bounded_value(
        inputs,
        estimate.before,
        estimate.after,
        estimate.added,
        estimate.added,
    )
}

fn upper_bound(inputs: &ScoreInputs<'_>, bounds: &LoadBounds) -> f64 {
    bounded_value(
        inputs,
        bounds.before_min,
        bounds.after_min,
        bounds.added_min,
        bounds.added_max,
    )
}

/// Returns half of each resource's minimum share of the added load.
///
/// This holds only if clamping has no effect. With loads of at most 1, no value is clamped to 0; if the
/// pool's mean is also at most 1, anything clamped to 1 lies above every host's value.
fn slope(inputs: &ScoreInputs<'_>, bounds: &LoadBounds) -> Slope {
    let mut loads = bounds.after_max.iter().chain(&inputs.mean_load);
    if loads.any(|load| *load > 1.0) {
        return Slope::None;
    }
    let (min, max) = (apply_weights(bounds.added_min), apply_weights(bounds.added_max));
    Slope::FromMin([0, 1, 2].map(|resource: usize| {
        let total = min[resource] + max[(resource + 1) % 3] + max[(resource + 2) % 3];
        if total > 0.0 {
            min[resource] / total * 0.5
        } else {
            0.0
        }
    }))
}

/// Returns the exact value if the added load is known exactly, otherwise an upper bound.
fn bounded_value(
    inputs: &ScoreInputs<'_>,
    before: [f64; 3],
    after: [f64; 3],
    added_min: [f64; 3],
    added_max: [f64; 3],
) -> f64 {
    let (min, max) = (apply_weights(added_min), apply_weights(added_max));
    let mut value = 0.5;
    for resource in 0..3 {
        let below_mean = inputs.mean_load[resource] - (before[resource] + after[resource]) * 0.5;
        // Use this resource's largest possible share if it raises the value, otherwise its smallest.
        let (own, others) = if below_mean > 0.0 { (max, min) } else { (min, max) };
        let total = own[resource] + others[(resource + 1) % 3] + others[(resource + 2) % 3];
        if total > 0.0 {
            value += below_mean * (own[resource] / total) * 0.5;
        }
    }
    if added_min.iter().zip(added_max).any(|(min, max)| *min < max) {
        // A quotient of rounded sums may be slightly too small.
        value += 1e-12;
    }
    value.clamp(0.0, 1.0)
}

fn apply_weights(added: [f64; 3]) -> [f64; 3] {
    let [cpu_weight, memory_weight, disk_weight] = Imbalance::WEIGHTS;
    [
        added[0] * cpu_weight,
        added[1] * memory_weight,
        added[2] * disk_weight,
    ]
}
