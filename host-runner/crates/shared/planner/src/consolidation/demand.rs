//! Estimates an instance's CPU demand from exponentially weighted moving averages of its past use.

use serde::{Deserialize, Serialize};

/// Smoothing parameters for [`estimate_demand`].
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DemandParameters {
    /// Half-life of the fast moving average, in samples.
    pub fast_half_life: f64,
    /// Half-life of the slow moving average and of the deviation, in samples.
    pub slow_half_life: f64,
    /// Weight of the fast average in the estimated mean, 0..=1.
    pub fast_share: f64,
    /// Standard deviation assumed before any sample, as a fraction of the instance's maximum demand.
    pub prior_deviation: f64,
    /// Weight of that prior, in samples.
    pub prior_samples: f64,
}

/// An instance's expected CPU demand.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Demand {
    /// Mean, in CPU units.
    pub mean: f64,
    /// Standard deviation, in CPU units.
    pub deviation: f64,
}

/// Estimates the demand of an instance from its `history` (oldest first, evenly spaced) and its maximum
/// demand `max_demand`.
///
/// Without history, the estimate is the maximum.
pub fn estimate_demand(history: &[f64], max_demand: f64, parameters: &DemandParameters) -> Demand {
    let fast_decay = decay_factor(parameters.fast_half_life);
    let slow_decay = decay_factor(parameters.slow_half_life);
    let mut fast_sums = DecayingSums::default();
    let mut slow_sums = DecayingSums::default();
    for &value in history {
        fast_sums.add(value, fast_decay);
        slow_sums.add(value, slow_decay);
    }
    let (Some(fast_mean), Some(slow_mean)) = (fast_sums.mean(), slow_sums.mean()) else {
        return Demand {
            mean: max_demand,
            deviation: 0.0,
        };
    };
    let prior = parameters.prior_deviation * max_demand;
    let squared_deviations = (slow_sums.squares - slow_sums.sum * slow_mean).max(0.0);
    let variance = (squared_deviations + parameters.prior_samples * prior * prior)
        / (slow_sums.weight + parameters.prior_samples);
    Demand {
        mean: slow_mean + parameters.fast_share * (fast_mean - slow_mean),
        deviation: variance.sqrt(),
    }
}

/// Exponentially weighted sums of samples.
#[derive(Default)]
struct DecayingSums {
    weight: f64,
    sum: f64,
    squares: f64,
}

impl DecayingSums {
    fn add(&mut self, value: f64, decay: f64) {
        self.weight = self.weight * decay + 1.0;
        self.sum = self.sum * decay + value;
        self.squares = self.squares * decay + value * value;
    }

    fn mean(&self) -> Option<f64> {
        (self.weight > 0.0).then(|| self.sum / self.weight)
    }
}

/// Returns the factor by which a sample's weight shrinks per step.
fn decay_factor(half_life: f64) -> f64 {
    libm::pow(0.5, 1.0 / half_life.max(f64::MIN_POSITIVE))
}
