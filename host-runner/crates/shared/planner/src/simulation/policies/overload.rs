//! Host overload detection for the CloudSim reference policies: static threshold, interquartile range and
//! local regression.

use serde::{Deserialize, Serialize};

/// Number of utilization samples available to the adaptive detectors.
pub(super) const HISTORY_WINDOW: usize = 30;
/// Minimum number of samples for the interquartile range.
const IQR_SAMPLES_MIN: usize = 12;
/// Number of samples in the regression.
const LR_SAMPLES: usize = 10;
/// Static threshold used while there are too few samples.
const FALLBACK_THRESHOLD: f64 = 0.7;

/// Overload detection rule of a reference policy.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Overload {
    /// THR: utilization exceeds this threshold.
    Threshold(f64),
    /// IQR: utilization exceeds 1 − this safety factor × the interquartile range of past utilization.
    Iqr(f64),
    /// LR: utilization, extrapolated linearly over one migration time and multiplied by this safety factor,
    /// reaches 1.
    Regression(f64),
}

/// Input to overload detection for one host.
pub(super) struct HostUtilization<'a> {
    /// Current CPU demand ÷ capacity.
    pub(super) current: f64,
    /// Utilization at the last [`HISTORY_WINDOW`] decisions, newest first, padded with zeros.
    pub(super) history: &'a [f64; HISTORY_WINDOW],
    /// Duration of the longest migration off the host, in decision intervals, rounded up.
    pub(super) migration_intervals: f64,
}

impl Overload {
    pub(super) fn is_overloaded(self, host: &HostUtilization<'_>) -> bool {
        match self {
            Self::Threshold(threshold) => host.current > threshold,
            Self::Iqr(safety) => match trim_padding(host.history) {
                samples if samples.len() >= IQR_SAMPLES_MIN => {
                    host.current > 1.0 - safety * interquartile_range(samples)
                }
                _ => host.current > FALLBACK_THRESHOLD,
            },
            Self::Regression(safety) => match trim_padding(host.history).get(..LR_SAMPLES) {
                Some(recent) => safety * extrapolate(recent, host.migration_intervals) >= 1.0,
                None => host.current > FALLBACK_THRESHOLD,
            },
        }
    }
}

/// Returns the history without its zero padding.
fn trim_padding(history: &[f64; HISTORY_WINDOW]) -> &[f64] {
    let count = history
        .iter()
        .rposition(|value| *value != 0.0)
        .map_or(0, |last| last + 1);
    history.get(..count).unwrap_or_default()
}

/// Returns Q3 − Q1, taking the samples at ranks ¼ and ¾ of n + 1, rounded half up.
fn interquartile_range(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let quartile = |quarters: usize| {
        let rank = (quarters * (sorted.len() + 1) + 2) / 4;
        sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    };
    quartile(3) - quartile(1)
}

/// Fits a least-squares line to `newest_first` and evaluates it `steps_ahead` steps after the newest sample.
fn extrapolate(newest_first: &[f64], steps_ahead: f64) -> f64 {
    let mut count = 0.0;
    let (mut sum_x, mut sum_y, mut sum_xx, mut sum_xy) = (0.0, 0.0, 0.0, 0.0);
    for &y in newest_first {
        // The newest sample is at x = 0, and earlier ones at −1, −2 and so on.
        let x = -count;
        count += 1.0;
        sum_x += x;
        sum_y += y;
        sum_xx += x * x;
        sum_xy += x * y;
    }
    let denominator = count * sum_xx - sum_x * sum_x;
    let slope = if denominator > 0.0 {
        (count * sum_xy - sum_x * sum_y) / denominator
    } else {
        0.0
    };
    let intercept = if count > 0.0 {
        (sum_y - slope * sum_x) / count
    } else {
        0.0
    };
    intercept + slope * steps_ahead
}
