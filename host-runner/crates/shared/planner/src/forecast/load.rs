//! Summarizes a forecast for planning: the mean, deviation and peak of the load over a time span.

use super::history::History;
use super::selection::{forecast, uninformed_forecast};
use super::stats::mean;
use super::types::{Effort, Forecast, HORIZON_STEPS_MAX, LEVEL_DEFAULT, Method, Note, PredictedLoad};

/// Age in seconds beyond which a history is stale: one hour.
pub const AGE_S_MAX: i64 = 3_600;
/// Largest number of series that get full effort. One takes 0.1 ms for a day of history and 13 ms for four
/// weeks, plus 50 ms if a trend is tried.
const FULL_SERIES_MAX: usize = 64;
/// Largest number of series that get a blend. One takes 0.08 ms for a day of history and 0.4 to 1.2 ms for
/// more; a quick forecast takes 1.2 µs.
const BLENDED_SERIES_MAX: usize = 1_000;

/// Returns the effort per forecast at which `series` forecasts take about one second on one core.
///
/// The worst case is a few seconds, if every series is weeks long and appears to have a trend.
pub fn effort_for(series: usize) -> Effort {
    if series <= FULL_SERIES_MAX {
        Effort::Full
    } else if series <= BLENDED_SERIES_MAX {
        Effort::Blended
    } else {
        Effort::Quick
    }
}

/// Predicts the load over the `horizon_s` seconds after `now_s` (seconds since the epoch), with full effort.
pub fn predict_load(history: &History, now_s: i64, horizon_s: u32) -> PredictedLoad {
    predict_load_with(history, now_s, horizon_s, Effort::Full)
}

/// Predicts the load of each history, in order, with the effort that [`effort_for`] assigns to that many
/// series.
pub fn predict_loads<'a>(
    histories: impl ExactSizeIterator<Item = &'a History>,
    now_s: i64,
    horizon_s: u32,
) -> Vec<PredictedLoad> {
    let effort = effort_for(histories.len());
    histories
        .map(|history| predict_load_with(history, now_s, horizon_s, effort))
        .collect()
}

/// Predicts the load over the `horizon_s` seconds after `now_s` (seconds since the epoch), with the given
/// effort.
///
/// If the newest sample is more than [`AGE_S_MAX`] in the past or the future, the mean is the last value and
/// the peak is the capacity. The horizon is capped at [`HORIZON_STEPS_MAX`] steps.
pub fn predict_load_with(history: &History, now_s: i64, horizon_s: u32, effort: Effort) -> PredictedLoad {
    let Some(age_s) = history.age_s(now_s) else {
        return summarize(
            &uninformed_forecast(history.capacity(), 1, LEVEL_DEFAULT),
            0,
            history.capacity(),
        );
    };
    if age_s > AGE_S_MAX {
        return stale_load(
            history,
            Note::Stale {
                age_s: saturating_seconds(age_s),
            },
        );
    }
    let ahead_s = age_s.saturating_neg();
    if ahead_s > AGE_S_MAX {
        return stale_load(
            history,
            Note::ClockBehind {
                ahead_s: saturating_seconds(ahead_s),
            },
        );
    }
    let step_s = history.sampling().step_s;
    let elapsed_steps = usize::try_from(age_s.max(0) / i64::from(step_s)).unwrap_or_default();
    let horizon_steps = usize::try_from(horizon_s.div_ceil(step_s))
        .unwrap_or(usize::MAX)
        .max(1);
    let steps = elapsed_steps.saturating_add(horizon_steps).min(HORIZON_STEPS_MAX);
    let prediction = forecast(history, steps, LEVEL_DEFAULT, effort);
    let mut load = summarize(&prediction, elapsed_steps.min(steps - 1), history.capacity());
    if ahead_s > i64::from(step_s) {
        load.note = Note::ClockBehind {
            ahead_s: saturating_seconds(ahead_s),
        };
    }
    load
}

/// Clamps a duration to a `u32` (136 years) for display.
fn saturating_seconds(time_s: i64) -> u32 {
    u32::try_from(time_s.max(0)).unwrap_or(u32::MAX)
}

fn summarize(prediction: &Forecast, elapsed_steps: usize, capacity: f64) -> PredictedLoad {
    let span = |series: &[f64]| series.get(elapsed_steps..).unwrap_or_default().to_vec();
    let point = span(&prediction.point);
    let typical = point.last().copied().unwrap_or_default();
    PredictedLoad {
        mean: (mean(&point).unwrap_or_default() + prediction.mean_above_point).clamp(0.0, capacity),
        typical,
        deviation: prediction.deviation,
        peak: span(&prediction.upper).into_iter().fold(typical, f64::max),
        method: prediction.method,
        note: prediction.note,
    }
}

fn stale_load(history: &History, note: Note) -> PredictedLoad {
    let capacity = history.capacity();
    let last = history.values().last().copied().unwrap_or(capacity / 2.0);
    PredictedLoad {
        mean: last,
        typical: last,
        deviation: capacity / 12.0_f64.sqrt(),
        peak: capacity,
        method: Method::LastValue,
        note,
    }
}
