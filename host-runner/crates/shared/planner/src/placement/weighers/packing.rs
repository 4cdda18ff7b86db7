//! Prefers the fullest hosts (bin packing).

use super::{Slope, TermName, Weigher};
use crate::state::Imbalance;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Packed,
    applies: |_| true,
    value: |_, estimate| fullness(estimate.after),
    upper_bound: |_, bounds| fullness(bounds.after_max),
    slope: |_, bounds| {
        // The value is clamped at full load, so the slope holds only up to that point.
        let is_unclamped = bounds.after_max.iter().all(|load| *load <= 1.0);
        if is_unclamped {
            Slope::FromMax(Imbalance::WEIGHTS)
        } else {
            Slope::None
        }
    },
};

fn fullness(load: [f64; 3]) -> f64 {
    let parts = load.iter().zip(Imbalance::WEIGHTS);
    parts.fold(0.0, |sum, (load, weight)| sum + load.clamp(0.0, 1.0) * weight)
}
