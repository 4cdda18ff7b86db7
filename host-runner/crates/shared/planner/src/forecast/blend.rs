//! The blend: an ensemble of simple forecasters, weighted by their past accuracy on the series being
//! forecast.
//!
//! At every past origin each forecaster predicts a straight line, and is scored once the actual value is
//! known. The ensemble forecast is the weighted median of the lines: a median minimizes the *absolute* error
//! and is robust to one outlier, such as the drift forecaster after a burst. The weights at each origin use
//! only values observed by then, so the reported errors are out of sample.

use super::stats::{PrefixSums, count_as_f64, sorted};

/// Window widths of the moving medians, in steps: 1, 3, 8 and 24 hours at 300 s per step.
const WINDOW_WIDTHS: [usize; 4] = [12, 36, 96, 288];
/// The widest window, and so the amount of history needed to initialize the forecasters.
const WINDOW_WIDTH_MAX: usize = 288;
/// The narrowest window, which is also used to measure drift.
const WINDOW_WIDTH_MIN: usize = 12;
/// Smoothing factors of the exponential moving averages.
const SMOOTHING_FACTORS: [f64; 2] = [0.3, 0.1];
/// The last value, the exponential moving averages, the moving medians and the drift.
const FORECASTER_COUNT: usize = 1 + SMOOTHING_FACTORS.len() + WINDOW_WIDTHS.len() + 1;
/// Per-step decay of past errors; the half-life is about 70 steps.
const ERROR_DECAY: f64 = 0.99;
/// How strongly the weights favour accurate forecasters. On every fourth PlanetLab trace, values from 0.5 to
/// 4 give results within 1 % of each other.
const WEIGHT_SHARPNESS: f64 = 1.0;
/// Errors below this fraction of the largest value are negligible.
const ERROR_FLOOR: f64 = 1e-9;

/// One forecaster's prediction: `base` plus `slope` per step ahead.
#[derive(Debug, Clone, Copy, Default)]
struct LinearForecast {
    base: f64,
    slope: f64,
}

impl LinearForecast {
    fn flat(base: f64) -> Self {
        Self { base, slope: 0.0 }
    }

    fn at(self, steps: usize) -> f64 {
        self.base + self.slope * count_as_f64(steps)
    }
}

/// The ensemble's state at the end of a series, and its past errors.
#[derive(Debug, Clone)]
pub(super) struct FittedBlend {
    /// Actual value minus forecast, `lead` steps ahead, oldest first.
    pub(super) errors: Vec<f64>,
    /// Actual value minus forecast, one step ahead.
    pub(super) one_step_errors: Vec<f64>,
    /// Errors in the mean over the `lead` steps after each origin.
    pub(super) span_errors: Vec<SpanErrors>,
    /// Mean of the last `lead` values.
    pub(super) recent_mean: f64,
    /// Each forecaster's prediction at the end of the series.
    lines: [LinearForecast; FORECASTER_COUNT],
    weights: [f64; FORECASTER_COUNT],
    lead: usize,
}

/// Errors over the span of `lead` values that follows an origin.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpanErrors {
    /// Mean of the span minus the ensemble's predicted mean.
    pub(super) mean_vs_blend: f64,
    /// Mean of the span minus the mean of the preceding span.
    pub(super) mean_vs_recent: f64,
    /// Last value of the span minus the mean of the preceding span.
    pub(super) last_vs_recent: f64,
}

impl FittedBlend {
    /// Returns the forecast `steps` after the end of the series. Drift is extrapolated for at most `lead`
    /// steps.
    pub(super) fn predict(&self, steps: usize) -> f64 {
        weighted_median(&self.lines, &self.weights, steps.min(self.lead))
    }
}

/// Runs the ensemble over the last `origins` points of `values` whose actual value `lead` steps later is
/// known.
///
/// Returns `None` if the series has no more than `lead` values.
pub(super) fn fit_blend(values: &[f64], lead: usize, origins: usize) -> Option<FittedBlend> {
    let scorable = values.len().checked_sub(lead).filter(|scorable| *scorable > 0)?;
    let first_origin = scorable.saturating_sub(origins);
    let mut forecasters = Forecasters::default();
    let mut past_lines: Vec<[LinearForecast; FORECASTER_COUNT]> = Vec::with_capacity(origins + lead);
    let mut scores = ForecasterScores::default();
    let mut blend = FittedBlend {
        errors: Vec::with_capacity(origins),
        one_step_errors: Vec::with_capacity(origins),
        span_errors: Vec::with_capacity(origins),
        recent_mean: 0.0,
        lines: [LinearForecast::default(); FORECASTER_COUNT],
        weights: [1.0; FORECASTER_COUNT],
        lead,
    };
    let sums = PrefixSums::new(values);
    blend.recent_mean = sums.mean(values.len().saturating_sub(lead), values.len());
    let start = first_origin.saturating_sub(WINDOW_WIDTH_MIN);
    forecasters.warm_up(
        values
            .get(start.saturating_sub(WINDOW_WIDTH_MAX)..start)
            .unwrap_or_default(),
    );
    for (index, &value) in values.iter().enumerate().skip(start) {
        forecasters.observe(values, index, value);
        if index < first_origin {
            continue;
        }
        if let Some(lines) = (index - first_origin)
            .checked_sub(lead)
            .and_then(|due| past_lines.get(due))
        {
            scores.record(lines, lead, value);
        }
        blend.lines = forecasters.lines(value);
        blend.weights = scores.weights();
        past_lines.push(blend.lines);
        if let Some(&actual) = values.get(index + lead) {
            let predicted = weighted_median(&blend.lines, &blend.weights, lead);
            blend.errors.push(actual - predicted);
            let predicted_next = weighted_median(&blend.lines, &blend.weights, 1);
            if let Some(&next) = values.get(index + 1) {
                blend.one_step_errors.push(next - predicted_next);
            }
            let recent_mean = sums.mean((index + 1).saturating_sub(lead), index + 1);
            let mean = sums.mean(index + 1, index + 1 + lead);
            blend.span_errors.push(SpanErrors {
                // The forecasts are linear, so their mean is the midpoint of the two ends.
                mean_vs_blend: mean - f64::midpoint(predicted, predicted_next),
                mean_vs_recent: mean - recent_mean,
                last_vs_recent: actual - recent_mean,
            });
        }
    }
    Some(blend)
}

/// State of all forecasters after a prefix of the series.
#[derive(Debug, Default)]
struct Forecasters {
    smoothed: Option<[f64; SMOOTHING_FACTORS.len()]>,
    windows: [SortedWindow; WINDOW_WIDTHS.len()],
    /// Past medians of the narrowest window, used to measure drift.
    medians: Vec<f64>,
}

impl Forecasters {
    /// Initializes the windows and averages from the values that precede the evaluated range.
    fn warm_up(&mut self, preceding: &[f64]) {
        for (window, width) in self.windows.iter_mut().zip(WINDOW_WIDTHS) {
            window.ascending = sorted(
                preceding
                    .get(preceding.len().saturating_sub(width)..)
                    .unwrap_or_default(),
            );
        }
        for &value in preceding {
            self.smooth(value);
        }
    }

    fn smooth(&mut self, value: f64) {
        let mut smoothed = self.smoothed.unwrap_or([value; SMOOTHING_FACTORS.len()]);
        for (level, factor) in smoothed.iter_mut().zip(SMOOTHING_FACTORS) {
            *level += factor * (value - *level);
        }
        self.smoothed = Some(smoothed);
    }

    fn observe(&mut self, values: &[f64], index: usize, value: f64) {
        self.smooth(value);
        for (window, width) in self.windows.iter_mut().zip(WINDOW_WIDTHS) {
            let is_full = window.ascending.len() >= width;
            let expired = index
                .checked_sub(width)
                .filter(|_| is_full)
                .and_then(|expired| values.get(expired));
            window.replace(expired.copied(), value);
        }
        let [narrowest, ..] = &self.windows;
        self.medians.push(narrowest.median());
    }

    fn lines(&self, value: f64) -> [LinearForecast; FORECASTER_COUNT] {
        let [fast, slow] = self.smoothed.unwrap_or([value; SMOOTHING_FACTORS.len()]);
        let [hour, three_hours, eight_hours, day] = &self.windows;
        [
            LinearForecast::flat(value),
            LinearForecast::flat(fast),
            LinearForecast::flat(slow),
            LinearForecast::flat(hour.median()),
            LinearForecast::flat(three_hours.median()),
            LinearForecast::flat(eight_hours.median()),
            LinearForecast::flat(day.median()),
            self.drift(value),
        ]
    }

    /// Extrapolates from the medians of the last two hours. Exact for a linear series.
    fn drift(&self, value: f64) -> LinearForecast {
        let latest = self.medians.last().copied().unwrap_or(value);
        let Some(&previous) = self
            .medians
            .len()
            .checked_sub(1 + WINDOW_WIDTH_MIN)
            .and_then(|index| self.medians.get(index))
        else {
            return LinearForecast::flat(latest);
        };
        let slope = (latest - previous) / count_as_f64(WINDOW_WIDTH_MIN);
        // A window's median estimates the level at its centre, half a window ago.
        LinearForecast {
            base: latest + slope * (count_as_f64(WINDOW_WIDTH_MIN) - 1.0) / 2.0,
            slope,
        }
    }
}

/// A sliding window whose values are stored in sorted order.
#[derive(Debug, Default)]
struct SortedWindow {
    ascending: Vec<f64>,
}

impl SortedWindow {
    fn replace(&mut self, expired: Option<f64>, value: f64) {
        if let Some(expired) = expired {
            let index = self
                .ascending
                .partition_point(|entry| entry.total_cmp(&expired).is_lt());
            if index < self.ascending.len() {
                self.ascending.remove(index);
            }
        }
        let index = self
            .ascending
            .partition_point(|entry| entry.total_cmp(&value).is_lt());
        self.ascending.insert(index, value);
    }

    fn median(&self) -> f64 {
        let length = self.ascending.len();
        let high = self.ascending.get(length / 2).copied().unwrap_or(0.0);
        let low = self
            .ascending
            .get(length.saturating_sub(1) / 2)
            .copied()
            .unwrap_or(high);
        low + (high - low) / 2.0
    }
}

/// Each forecaster's exponentially decayed sum of absolute errors.
#[derive(Debug, Default)]
struct ForecasterScores {
    errors: [f64; FORECASTER_COUNT],
    sample_weight: f64,
}

impl ForecasterScores {
    fn record(&mut self, lines: &[LinearForecast; FORECASTER_COUNT], lead: usize, actual: f64) {
        self.sample_weight = self.sample_weight * ERROR_DECAY + 1.0;
        for (error, line) in self.errors.iter_mut().zip(lines) {
            *error = *error * ERROR_DECAY + (actual - line.at(lead)).abs();
        }
    }

    /// Returns each forecaster's weight. The weights sharpen with the square root of the number of samples,
    /// as the noise in the error differences shrinks.
    fn weights(&self) -> [f64; FORECASTER_COUNT] {
        let best = self.errors.iter().copied().fold(f64::INFINITY, f64::min);
        let scale = best + ERROR_FLOOR * (1.0 + self.sample_weight);
        self.errors
            .map(|error| libm::exp(-WEIGHT_SHARPNESS * self.sample_weight.sqrt() * (error - best) / scale))
    }
}

fn weighted_median(
    lines: &[LinearForecast; FORECASTER_COUNT],
    weights: &[f64; FORECASTER_COUNT],
    steps: usize,
) -> f64 {
    let mut predictions = [(0.0, 0.0); FORECASTER_COUNT];
    for ((prediction, line), weight) in predictions.iter_mut().zip(lines).zip(weights) {
        *prediction = (line.at(steps), *weight);
    }
    predictions.sort_by(|a, b| a.0.total_cmp(&b.0));
    let half = weights.iter().sum::<f64>() / 2.0;
    let mut cumulative = 0.0;
    for (value, weight) in predictions {
        cumulative += weight;
        if cumulative >= half {
            return value;
        }
    }
    // Unreachable, because the cumulative weight reaches the total. Fall back to the last value.
    lines.first().map_or(0.0, |line| line.base)
}
