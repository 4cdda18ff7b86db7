//! Backtests forecasts on load traces against the naive and seasonal naive baselines.
//!
//! Uses rolling-origin evaluation: at each origin the forecaster sees only the samples up to that point, and
//! its error is measured `lead` steps ahead. Nothing is fitted to the traces in advance.

use std::collections::BTreeMap;

use super::history::{History, HistoryError, Sampling};
use super::selection::forecast;
use super::stats::{count_as_f64, mean};
use super::types::{Effort, LEVEL_DEFAULT};

/// Configuration of a backtest.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Evaluation {
    /// Sampling of the traces. Values beyond the history's length are dropped, as they are in production.
    pub sampling: Sampling,
    /// Maximum value of a trace.
    pub capacity: f64,
    /// Lead time at which the error is measured, in steps.
    pub lead: usize,
    /// Period of the seasonal naive baseline, in steps. That baseline predicts the value from one period
    /// earlier.
    pub season: usize,
    /// Number of values observed before the first forecast.
    pub warm_up: usize,
    /// Steps between consecutive forecasts.
    pub stride: usize,
    /// Effort spent on each forecast.
    pub effort: Effort,
}

impl Evaluation {
    /// Returns a backtest of one-hour-ahead forecasts on percentages sampled every 300 s, with a daily season
    /// and a two-hour warm-up.
    pub fn hour_ahead_of_percent(effort: Effort) -> Self {
        Self {
            sampling: Sampling::default(),
            capacity: 100.0,
            lead: 12,
            season: 288,
            warm_up: 24,
            stride: 1,
            effort,
        }
    }
}

/// Result of a backtest.
///
/// Each trace's absolute error is scaled by the baseline's on the same points before averaging, so that busy
/// traces do not dominate. Traces on which a baseline has zero error cannot be scaled and are excluded from
/// its average.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Accuracy {
    /// Number of traces with at least one forecast.
    pub traces: usize,
    /// Number of forecasts compared with an actual value.
    pub forecasts: usize,
    /// Mean absolute error of all forecasts, in the unit of the traces.
    pub error: f64,
    /// Mean absolute scaled error (MASE) against the last value; below 1 beats the baseline. `None` if no
    /// trace could be scaled.
    pub error_vs_last: Option<f64>,
    /// MASE against the value one season earlier, over the points that have one.
    pub error_vs_seasonal: Option<f64>,
    /// Total error divided by the last-value baseline's total error. Busy traces weigh more.
    pub total_error_vs_last: Option<f64>,
    /// Total error divided by the seasonal baseline's total error.
    pub total_error_vs_seasonal: Option<f64>,
    /// Coverage: the fraction of actual values within the prediction interval. The target is
    /// [`LEVEL_DEFAULT`].
    pub within_bounds: f64,
}

/// Concatenates the traces that share a name, in input order, and drops names that occur only once.
///
/// This turns an archive of single days into multi-day series for the seasonal baseline. Days missing from
/// the archive are skipped, so the previous day is the previous one in the archive.
pub fn concatenate_days<'a>(days: impl IntoIterator<Item = (&'a str, &'a [f64])>) -> Vec<Vec<f64>> {
    let mut by_name: BTreeMap<&str, Vec<&[f64]>> = BTreeMap::new();
    for (name, day) in days {
        by_name.entry(name).or_default().push(day);
    }
    by_name
        .into_values()
        .filter(|days| days.len() > 1)
        .map(|days| days.concat())
        .collect()
}

/// Backtests forecasts on `traces`, each with one value per sampling step, oldest first.
///
/// Negative and non-finite values are treated as missing, both in the history and as actual values.
pub fn evaluate_traces<T: AsRef<[f64]>>(
    traces: &[T],
    evaluation: &Evaluation,
) -> Result<Accuracy, HistoryError> {
    let mut totals = BacktestTotals::default();
    for trace in traces {
        totals.add(&evaluate_trace(trace.as_ref(), evaluation)?);
    }
    Ok(totals.accuracy())
}

/// Absolute errors of the forecast and of a baseline, summed over the points at which the baseline is
/// defined.
#[derive(Debug, Clone, Copy, Default)]
struct ErrorSums {
    points: usize,
    model: f64,
    baseline: f64,
}

impl ErrorSums {
    fn record(&mut self, model: f64, baseline: f64) {
        self.points += 1;
        self.model += model;
        self.baseline += baseline;
    }

    fn ratio(&self) -> Option<f64> {
        (self.points > 0 && self.baseline > 0.0).then(|| self.model / self.baseline)
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct TraceErrors {
    last: ErrorSums,
    seasonal: ErrorSums,
    within_bounds: usize,
}

fn evaluate_trace(trace: &[f64], evaluation: &Evaluation) -> Result<TraceErrors, HistoryError> {
    let mut history = History::new(evaluation.sampling, evaluation.capacity)?;
    let mut errors = TraceErrors::default();
    let step_s = i64::from(evaluation.sampling.step_s);
    let valid_value = |index: usize| {
        trace
            .get(index)
            .copied()
            .filter(|value| value.is_finite() && *value >= 0.0)
    };
    let warm_up = evaluation.warm_up.max(1);
    for (index, (time_s, value)) in (0..)
        .map(|step: i64| step.saturating_mul(step_s))
        .zip(trace)
        .enumerate()
    {
        // An invalid sample leaves a gap in the history, as it does in production.
        let _rejected = history.push(time_s, *value);
        let observed = index + 1;
        if observed < warm_up || !(observed - warm_up).is_multiple_of(evaluation.stride.max(1)) {
            continue;
        }
        let (Some(last), Some(actual)) = (valid_value(index), valid_value(index + evaluation.lead)) else {
            continue;
        };
        let prediction = forecast(&history, evaluation.lead, LEVEL_DEFAULT, evaluation.effort);
        let (Some(point), Some(lower), Some(upper)) = (
            prediction.point.last(),
            prediction.lower.last(),
            prediction.upper.last(),
        ) else {
            continue;
        };
        let error = (actual - point).abs();
        errors.last.record(error, (actual - last).abs());
        errors.within_bounds += usize::from((*lower..=*upper).contains(&actual));
        let season_before = (index + evaluation.lead)
            .checked_sub(evaluation.season)
            .filter(|before| *before <= index);
        if let Some(before) = season_before.and_then(valid_value) {
            errors.seasonal.record(error, (actual - before).abs());
        }
    }
    Ok(errors)
}

#[derive(Debug, Default)]
struct BacktestTotals {
    traces: usize,
    last: ErrorSums,
    seasonal: ErrorSums,
    within_bounds: usize,
    ratios_last: Vec<f64>,
    ratios_seasonal: Vec<f64>,
}

impl BacktestTotals {
    fn add(&mut self, trace: &TraceErrors) {
        self.traces += usize::from(trace.last.points > 0);
        self.within_bounds += trace.within_bounds;
        for (sum, ratios, errors) in [
            (&mut self.last, &mut self.ratios_last, trace.last),
            (&mut self.seasonal, &mut self.ratios_seasonal, trace.seasonal),
        ] {
            sum.points += errors.points;
            sum.model += errors.model;
            sum.baseline += errors.baseline;
            ratios.extend(errors.ratio());
        }
    }

    fn accuracy(&self) -> Accuracy {
        let points = count_as_f64(self.last.points.max(1));
        Accuracy {
            traces: self.traces,
            forecasts: self.last.points,
            error: self.last.model / points,
            error_vs_last: mean(&self.ratios_last),
            error_vs_seasonal: mean(&self.ratios_seasonal),
            total_error_vs_last: self.last.ratio(),
            total_error_vs_seasonal: self.seasonal.ratio(),
            within_bounds: count_as_f64(self.within_bounds) / points,
        }
    }
}
