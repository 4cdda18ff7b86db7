//! Trend forecasting by exponential smoothing, using `AutoETS` from the `augurs` crate.

use augurs::ets::AutoETS;
use augurs::{Fit, Predict};

use super::stats::{count_as_f64, mean};

/// Minimum number of values to fit. With fewer values than parameters, a subtraction in the fit would
/// underflow.
const SAMPLES_MIN: usize = 48;
/// Only the most recent values are fitted: older ones say little about the current trend and cost time.
const SAMPLES_MAX: usize = 288;

/// A trend forecast and its prediction interval, one value per step.
#[derive(Debug, Clone)]
pub(super) struct TrendForecast {
    pub(super) point: Vec<f64>,
    pub(super) lower: Vec<f64>,
    pub(super) upper: Vec<f64>,
}

/// Extrapolates `values` (roughly 0..=1) by `horizon` steps, with a prediction interval at confidence
/// `level`.
///
/// Only additive errors are modelled: multiplicative ones need positive values, and `augurs` computes the
/// intervals of some such models with unseeded randomness. Returns `None` if the values are too few or
/// constant, or if the fit fails or yields non-finite values.
pub(super) fn extrapolate(values: &[f64], horizon: usize, level: f64) -> Option<TrendForecast> {
    let recent = values.get(values.len().saturating_sub(SAMPLES_MAX)..)?;
    if recent.len() < SAMPLES_MIN || horizon == 0 || !recent.iter().all(|value| value.is_finite()) {
        return None;
    }
    let min = recent.iter().copied().fold(f64::INFINITY, f64::min);
    let max = recent.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    if max - min <= f64::EPSILON {
        return None;
    }
    let model = AutoETS::new(1, "AZN").ok()?;
    let forecast = model.fit(recent).ok()?.predict(horizon, level).ok()?;
    let intervals = forecast.intervals?;
    let trend = TrendForecast {
        point: forecast.point,
        lower: intervals.lower,
        upper: intervals.upper,
    };
    let is_valid = [&trend.point, &trend.lower, &trend.upper]
        .iter()
        .all(|series| series.len() == horizon && series.iter().all(|value| value.is_finite()));
    is_valid.then_some(trend)
}

/// Returns the R² (0..=1) of a linear fit to the most recent values, or `None` if they are constant.
pub(super) fn linear_r_squared(values: &[f64]) -> Option<f64> {
    let recent = values.get(values.len().saturating_sub(SAMPLES_MAX)..)?;
    let (mean_time, mean_value) = (count_as_f64(recent.len().checked_sub(1)?) / 2.0, mean(recent)?);
    let (mut sum_xy, mut sum_xx, mut sum_yy) = (0.0, 0.0, 0.0);
    for (step, value) in recent.iter().enumerate() {
        let (x, y) = (count_as_f64(step) - mean_time, value - mean_value);
        sum_xy += x * y;
        sum_xx += x * x;
        sum_yy += y * y;
    }
    let r_squared = sum_xy * sum_xy / (sum_xx * sum_yy);
    r_squared.is_finite().then_some(r_squared)
}
