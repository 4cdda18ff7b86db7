//! Model selection for one series: backtests an ensemble of simple forecasters (the blend), seasonal models
//! and a trend model on the series' own history, forecasts with the best one, and derives prediction
//! intervals from its errors.

use std::rc::Rc;

use super::blend::{FittedBlend, SpanErrors, fit_blend};
use super::history::History;
use super::season::{Season, SeasonPeriods};
use super::stats::{
    count_as_f64, deviation, mean, mean_absolute, median, quantile, root_mean_square, saturating_u32, sorted,
};
use super::trend;
use super::types::{Effort, Forecast, HORIZON_STEPS_MAX, LEVEL_DEFAULT, Method, Note};

/// Minimum history for fitting a model: two hours at 300 s per step.
const SAMPLES_MIN: usize = 24;
/// Supported confidence levels. Higher levels would need bounds beyond the observed errors.
const LEVEL_RANGE: (f64, f64) = (0.5, 0.99);
/// Number of past origins from which the blend's weights are learned.
const TRAINING_ORIGINS: usize = 288;
/// Number of training origins that precede the holdout period.
const WARM_UP_ORIGINS: usize = 144;
/// Minimum holdout length, in steps, for comparing models.
const HOLDOUT_STEPS_MIN: usize = 48;
/// Minimum relative error reduction for a seasonal model; a smaller gain is noise.
const SEASON_GAIN_MIN: f64 = 0.03;
/// Minimum relative error reduction for the trend model. It is high because the trend is tested at few
/// origins.
const TREND_GAIN_MIN: f64 = 0.15;
/// Minimum R² of a linear fit for the trend model to be tried, because its parameter search is slow.
const TREND_R_SQUARED_MIN: f64 = 0.3;
/// Number of past origins at which the trend model is tested.
const TREND_TRIALS: usize = 8;
/// Shrinkage factors tried on a seasonal profile. A profile estimated from a few days is partly noise.
const SEASON_STRENGTHS: [f64; 2] = [1.0, 0.5];
/// Number of recent values from which a quick forecast takes its median: two hours at 300 s per step.
const QUICK_MEDIAN_SAMPLES: usize = 24;
/// Number of recent values from which a quick forecast takes its spread: eight hours at 300 s per step.
const QUICK_SPREAD_SAMPLES: usize = 96;
/// A series oscillates too fast for the blend if the recent mean's error is below this fraction of the
/// blend's.
const OSCILLATION_ERROR_RATIO_MAX: f64 = 0.75;
/// Weight of the last value, as against the recent median, in a quick forecast.
const QUICK_LAST_VALUE_WEIGHT: f64 = 0.05;

/// Forecasts the next `horizon_steps` values (1..=[`HORIZON_STEPS_MAX`]) with a prediction interval at
/// confidence `level` (0.5..=0.99).
///
/// Arguments outside these ranges are clamped. All results lie between 0 and the history's capacity. Of the
/// methods that `effort` allows, the one with the lowest absolute error on the series' own history is used.
pub fn forecast(history: &History, horizon_steps: usize, level: f64, effort: Effort) -> Forecast {
    let horizon = horizon_steps.clamp(1, HORIZON_STEPS_MAX);
    let level = if level.is_finite() {
        level.clamp(LEVEL_RANGE.0, LEVEL_RANGE.1)
    } else {
        LEVEL_DEFAULT
    };
    let values = history.values();
    let (Some(&last), Some(newest_bin)) = (values.last(), history.newest_bin()) else {
        return uninformed_forecast(history.capacity(), horizon, level);
    };
    if values.len() < SAMPLES_MIN {
        return short_history_forecast(values, last, history.capacity(), horizon, level);
    }
    let values = match effort {
        Effort::Quick => last_n(values, QUICK_SPREAD_SAMPLES),
        Effort::Blended | Effort::Full => values,
    };
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let max = values.iter().copied().fold(0.0, f64::max);
    if max - min <= max * f64::EPSILON {
        return constant_forecast(last, horizon, level);
    }
    // Normalize to 0..=1, so that sums and squares cannot overflow at any capacity.
    let series: Vec<f64> = values.iter().map(|value| value / max).collect();
    let age = i64::try_from(series.len().saturating_sub(1)).unwrap_or(i64::MAX);
    let problem = ForecastProblem {
        first_bin: newest_bin.saturating_sub(age),
        periods: SeasonPeriods::from_sampling(history.sampling()),
        lead: horizon.min(series.len() / 2),
        series,
        horizon,
        level,
    };
    let result = match effort {
        Effort::Quick => problem.quick_forecast(last / max),
        Effort::Blended => problem.select_and_forecast(false),
        Effort::Full => problem.select_and_forecast(true),
    };
    let result =
        result.unwrap_or_else(|| short_history_forecast(&problem.series, last / max, 1.0, horizon, level));
    denormalize(result, max, history.capacity())
}

/// Returns the forecast for an empty history, which spans the entire range.
pub(super) fn uninformed_forecast(capacity: f64, horizon: usize, level: f64) -> Forecast {
    Forecast {
        point: vec![capacity / 2.0; horizon],
        lower: vec![0.0; horizon],
        upper: vec![capacity; horizon],
        mean_above_point: 0.0,
        // Standard deviation of a uniform distribution over the range.
        deviation: capacity / 12.0_f64.sqrt(),
        level,
        method: Method::None,
        note: Note::NoSamples,
    }
}

/// Forecasts the last value. The interval narrows from the entire range to the observed range as samples
/// accumulate.
fn short_history_forecast(values: &[f64], last: f64, capacity: f64, horizon: usize, level: f64) -> Forecast {
    let confidence = (count_as_f64(values.len()) / count_as_f64(SAMPLES_MIN)).min(1.0);
    let min = values.iter().copied().fold(last, f64::min);
    let max = values.iter().copied().fold(last, f64::max);
    let lower = min * confidence;
    let upper = max + (capacity - max) * (1.0 - confidence);
    Forecast {
        point: vec![last; horizon],
        lower: vec![lower; horizon],
        upper: vec![upper; horizon],
        mean_above_point: values
            .iter()
            .map(|value| (value - last) / count_as_f64(values.len()))
            .sum(),
        deviation: upper / 4.0 - lower / 4.0,
        level,
        method: Method::LastValue,
        note: Note::TooShort {
            samples: saturating_u32(values.len()),
            needed: saturating_u32(SAMPLES_MIN),
        },
    }
}

fn constant_forecast(value: f64, horizon: usize, level: f64) -> Forecast {
    Forecast {
        point: vec![value; horizon],
        lower: vec![value; horizon],
        upper: vec![value; horizon],
        mean_above_point: 0.0,
        deviation: 0.0,
        level,
        method: Method::LastValue,
        note: Note::Constant,
    }
}

/// Scales a normalized forecast back to the original unit and clamps it to 0..=`capacity`.
fn denormalize(mut result: Forecast, scale: f64, capacity: f64) -> Forecast {
    for series in [&mut result.point, &mut result.lower, &mut result.upper] {
        for value in series.iter_mut() {
            *value = if value.is_finite() {
                (*value * scale).clamp(0.0, capacity)
            } else {
                capacity
            };
        }
    }
    for ((lower, upper), point) in result.lower.iter_mut().zip(&mut result.upper).zip(&result.point) {
        *lower = lower.min(*point);
        *upper = upper.max(*point);
    }
    result.mean_above_point = (result.mean_above_point * scale).clamp(-capacity, capacity);
    result.deviation = (result.deviation * scale).clamp(0.0, capacity);
    result
}

/// A series normalized to 0..=1, with the requested horizon and confidence level.
struct ForecastProblem {
    series: Vec<f64>,
    first_bin: i64,
    periods: Option<SeasonPeriods>,
    /// Lead time for backtests: the horizon, capped at half the length of the series.
    lead: usize,
    horizon: usize,
    level: f64,
}

/// A method of estimating seasonality.
#[derive(Debug, Clone, Copy)]
enum SeasonEstimator {
    DailyProfile,
    WeeklyProfile,
    DailyDecomposed,
    WeeklyDecomposed,
}

/// A seasonal model fitted only to the values before the holdout period.
struct SeasonTrial {
    estimator: SeasonEstimator,
    fitted: Rc<Season>,
    strength: f64,
}

impl SeasonTrial {
    fn deseasonalize(&self, problem: &ForecastProblem) -> Vec<f64> {
        self.fitted
            .deseasonalize(&problem.series, problem.first_bin, self.strength)
    }
}

/// A candidate model and its holdout error.
struct CandidateModel {
    season: Option<SeasonTrial>,
    blend: FittedBlend,
    error: f64,
}

impl ForecastProblem {
    fn quick_forecast(&self, last: f64) -> Option<Forecast> {
        let recent_median = median(last_n(&self.series, QUICK_MEDIAN_SAMPLES))?;
        let point = recent_median + QUICK_LAST_VALUE_WEIGHT * (last - recent_median);
        let mean = mean(&self.series)?;
        let ascending = sorted(&self.series);
        let tail = (1.0 - self.level) / 2.0;
        Some(Forecast {
            point: vec![point; self.horizon],
            lower: vec![quantile(&ascending, tail)?; self.horizon],
            upper: vec![quantile(&ascending, 1.0 - tail)?; self.horizon],
            mean_above_point: mean - point,
            deviation: deviation(&self.series, mean),
            level: self.level,
            method: Method::RecentMiddle,
            note: Note::QuickLook,
        })
    }

    fn select_and_forecast(&self, full_effort: bool) -> Option<Forecast> {
        let (holdout, note) = self.plan_holdout(full_effort);
        let non_seasonal = self.evaluate_candidate(None, holdout)?;
        let non_seasonal_error = non_seasonal.error;
        let mut best = non_seasonal;
        for estimator in self.applicable_estimators(full_effort, note) {
            let training_len = self.series.len().saturating_sub(holdout + self.lead);
            let fitted = self
                .series
                .get(..training_len)
                .and_then(|values| self.fit_season(estimator, values));
            let Some(fitted) = fitted.map(Rc::new) else {
                continue;
            };
            for strength in SEASON_STRENGTHS {
                let season = SeasonTrial {
                    estimator,
                    fitted: Rc::clone(&fitted),
                    strength,
                };
                let Some(candidate) = self.evaluate_candidate(Some(season), holdout) else {
                    continue;
                };
                let gain_min = if best.season.is_some() {
                    0.0
                } else {
                    SEASON_GAIN_MIN
                };
                if candidate.error < best.error * (1.0 - gain_min) {
                    best = candidate;
                }
            }
        }
        let note = if best.season.is_some() {
            Note::SeasonFound {
                error_cut: (1.0 - best.error / non_seasonal_error).clamp(0.0, 1.0),
            }
        } else {
            note
        };
        if full_effort && let Some(result) = self.trend_forecast(&best, holdout, note) {
            return Some(result);
        }
        self.blend_forecast(&best, holdout, note)
    }

    /// Returns the length of the holdout period, and the note to report if no season is found.
    ///
    /// An entire period is held out if as much remains for training, because five working days would say
    /// nothing about the weekend.
    fn plan_holdout(&self, full_effort: bool) -> (usize, Note) {
        let samples = self.series.len();
        let Some(periods) = self.periods else {
            return (TRAINING_ORIGINS, Note::NoSeasonFound);
        };
        let needed = (periods.day * 2).max(periods.day + self.lead + HOLDOUT_STEPS_MIN);
        if samples < needed {
            return (
                TRAINING_ORIGINS,
                Note::NoSeasonYet {
                    samples: saturating_u32(samples),
                    needed: saturating_u32(needed),
                },
            );
        }
        let longest = if full_effort && self.covers_two_weeks(periods) {
            periods.week
        } else {
            periods.day
        };
        (
            longest.min(samples.saturating_sub(longest + self.lead)),
            Note::NoSeasonFound,
        )
    }

    fn covers_two_weeks(&self, periods: SeasonPeriods) -> bool {
        self.series.len() >= (periods.week * 2).max(periods.week + self.lead + HOLDOUT_STEPS_MIN)
    }

    /// Returns the estimators for which the series is long enough, which takes two full periods.
    fn applicable_estimators(&self, full_effort: bool, note: Note) -> Vec<SeasonEstimator> {
        let (Some(periods), Note::NoSeasonFound) = (self.periods, note) else {
            return Vec::new();
        };
        let mut estimators = vec![SeasonEstimator::DailyProfile];
        if full_effort {
            estimators.push(SeasonEstimator::DailyDecomposed);
            if self.covers_two_weeks(periods) {
                estimators.extend([SeasonEstimator::WeeklyProfile, SeasonEstimator::WeeklyDecomposed]);
            }
        }
        estimators
    }

    fn fit_season(&self, estimator: SeasonEstimator, values: &[f64]) -> Option<Season> {
        let periods = self.periods?;
        match estimator {
            SeasonEstimator::DailyProfile => Season::daily_profile(values, self.first_bin, periods),
            SeasonEstimator::WeeklyProfile => Season::weekly_profile(values, self.first_bin, periods),
            SeasonEstimator::DailyDecomposed => Season::from_mstl(values, self.first_bin, periods, false),
            SeasonEstimator::WeeklyDecomposed => Season::from_mstl(values, self.first_bin, periods, true),
        }
    }

    /// Backtests the blend over the last `holdout` points, optionally on top of a season fitted to earlier
    /// values only.
    fn evaluate_candidate(&self, season: Option<SeasonTrial>, holdout: usize) -> Option<CandidateModel> {
        let blend = match &season {
            None => fit_blend(&self.series, self.lead, holdout + WARM_UP_ORIGINS)?,
            Some(trial) => fit_blend(&trial.deseasonalize(self), self.lead, holdout + WARM_UP_ORIGINS)?,
        };
        let error = mean_absolute(last_n(&blend.errors, holdout))?;
        Some(CandidateModel { season, blend, error })
    }

    /// Refits the chosen season to the entire series and splits it off.
    fn decompose(&self, best: &CandidateModel) -> Option<Decomposition> {
        let Some(trial) = &best.season else {
            return Some(Decomposition {
                remainder: self.series.clone(),
                future_season: vec![0.0; self.horizon],
                seasons: None,
            });
        };
        let season = self.fit_season(trial.estimator, &self.series)?;
        let next_bin = self
            .first_bin
            .saturating_add(i64::try_from(self.series.len()).ok()?);
        Some(Decomposition {
            remainder: season.deseasonalize(&self.series, self.first_bin, trial.strength),
            future_season: (next_bin..)
                .take(self.horizon)
                .map(|bin| trial.strength * season.offset_at(bin))
                .collect(),
            seasons: Some((season.daily, season.weekly)),
        })
    }

    fn blend_forecast(&self, best: &CandidateModel, holdout: usize, note: Note) -> Option<Forecast> {
        // The interval comes from holdout errors, which the season was not fitted to.
        let errors = last_n(&best.blend.errors, holdout);
        let distribution =
            ErrorDistribution::from_errors(errors, last_n(&best.blend.one_step_errors, holdout), self.level)?;
        let decomposition = self.decompose(best)?;
        // Without a season nothing was refitted, so the backtest's blend is still current.
        let blend = if best.season.is_some() {
            fit_blend(&decomposition.remainder, self.lead, TRAINING_ORIGINS)?
        } else {
            best.blend.clone()
        };
        let mut result = Forecast {
            point: Vec::with_capacity(self.horizon),
            lower: Vec::with_capacity(self.horizon),
            upper: Vec::with_capacity(self.horizon),
            mean_above_point: distribution.mean,
            deviation: distribution.deviation,
            level: self.level,
            method: match decomposition.seasons {
                Some((daily, weekly)) => Method::SeasonalBlend { daily, weekly },
                None => Method::Blend,
            },
            note,
        };
        for (steps, seasonal) in (1..).zip(&decomposition.future_season) {
            let point = blend.predict(steps) + seasonal;
            let (below, above) = distribution.bounds_at(steps, self.lead);
            result.point.push(point);
            result.lower.push(point + below);
            result.upper.push(point + above);
        }
        if let Some(oscillation) =
            self.detect_oscillation(last_n(&best.blend.span_errors, holdout), distribution.mean)
        {
            let blend_sum: f64 = (1..=self.horizon).map(|steps| blend.predict(steps)).sum();
            result.mean_above_point = blend.recent_mean - blend_sum / count_as_f64(self.horizon);
            result.deviation = oscillation.deviation;
            result.note = Note::Swings;
            for ((lower, upper), seasonal) in result
                .lower
                .iter_mut()
                .zip(&mut result.upper)
                .zip(&decomposition.future_season)
            {
                *lower = lower.min(blend.recent_mean + oscillation.lowest + seasonal);
                *upper = upper.max(blend.recent_mean + oscillation.highest + seasonal);
            }
        }
        Some(result)
    }

    /// Detects a series that oscillates faster than a point forecast can follow. The value at the lead time
    /// may then be accurate while the mean over the span is not, so the recent mean is used instead.
    ///
    /// `correction` is the bias added to the blend.
    fn detect_oscillation(&self, spans: &[SpanErrors], correction: f64) -> Option<Oscillation> {
        let blend_error = root_mean_square(spans.iter().map(|span| span.mean_vs_blend - correction));
        let recent_error = root_mean_square(spans.iter().map(|span| span.mean_vs_recent));
        if recent_error >= blend_error * OSCILLATION_ERROR_RATIO_MAX {
            return None;
        }
        let values: Vec<f64> = spans.iter().map(|span| span.last_vs_recent).collect();
        let ascending = sorted(&values);
        let tail = (1.0 - self.level) / 2.0;
        Some(Oscillation {
            deviation: deviation(&values, 0.0),
            lowest: quantile(&ascending, tail)?,
            highest: quantile(&ascending, 1.0 - tail)?,
        })
    }

    /// Forecasts with the trend model, or returns `None` unless it clearly beats the blend in a backtest.
    fn trend_forecast(&self, best: &CandidateModel, holdout: usize, note: Note) -> Option<Forecast> {
        let adjusted = best
            .season
            .as_ref()
            .map_or_else(|| self.series.clone(), |trial| trial.deseasonalize(self));
        let errors = last_n(&best.blend.errors, holdout);
        if trend::linear_r_squared(&adjusted)? < TREND_R_SQUARED_MIN {
            return None;
        }
        let stride = (errors.len() / TREND_TRIALS).max(1);
        let (mut trend_errors, mut blend_errors) = (Vec::new(), Vec::new());
        for (steps_back, error) in errors.iter().rev().enumerate().step_by(stride).take(TREND_TRIALS) {
            let actual_index = adjusted.len().checked_sub(steps_back + 1)?;
            let training = adjusted.get(..=actual_index.checked_sub(self.lead)?)?;
            // Earlier origins have even fewer values to fit.
            let Some(trial) = trend::extrapolate(training, self.lead, self.level) else {
                break;
            };
            trend_errors.push(adjusted.get(actual_index)? - trial.point.last()?);
            blend_errors.push(*error);
        }
        if trend_errors.len() < TREND_TRIALS / 2 {
            return None;
        }
        if mean_absolute(&trend_errors)? >= mean_absolute(&blend_errors)? * (1.0 - TREND_GAIN_MIN) {
            return None;
        }
        let decomposition = self.decompose(best)?;
        let trend = trend::extrapolate(&decomposition.remainder, self.horizon, self.level)?;
        let with_season = |series: &[f64]| {
            series
                .iter()
                .zip(&decomposition.future_season)
                .map(|(value, seasonal)| value + seasonal)
                .collect()
        };
        let mean = mean(&trend_errors)?;
        Some(Forecast {
            point: with_season(&trend.point),
            lower: with_season(&trend.lower),
            upper: with_season(&trend.upper),
            mean_above_point: mean,
            deviation: deviation(&trend_errors, mean),
            level: self.level,
            method: match decomposition.seasons {
                Some((daily, weekly)) => Method::SeasonalTrend { daily, weekly },
                None => Method::Trend,
            },
            note,
        })
    }
}

/// A series split into its seasonal component and the remainder.
struct Decomposition {
    remainder: Vec<f64>,
    /// Seasonal component of each forecast step.
    future_season: Vec<f64>,
    /// Whether the season has a daily and a weekly component.
    seasons: Option<(bool, bool)>,
}

/// Distribution of an oscillating series' values around their recent mean.
struct Oscillation {
    deviation: f64,
    lowest: f64,
    highest: f64,
}

fn last_n<T>(values: &[T], count: usize) -> &[T] {
    values
        .get(values.len().saturating_sub(count)..)
        .unwrap_or_default()
}

/// Distribution of past forecast errors.
struct ErrorDistribution {
    one_step_bounds: (f64, f64),
    lead_bounds: (f64, f64),
    mean: f64,
    deviation: f64,
}

impl ErrorDistribution {
    fn from_errors(errors: &[f64], one_step_errors: &[f64], level: f64) -> Option<Self> {
        let tail = (1.0 - level) / 2.0;
        let bounds = |errors: &[f64]| {
            let ascending = sorted(errors);
            Some((quantile(&ascending, tail)?, quantile(&ascending, 1.0 - tail)?))
        };
        let mean = mean(errors)?;
        Some(Self {
            one_step_bounds: bounds(one_step_errors)?,
            lead_bounds: bounds(errors)?,
            mean,
            deviation: deviation(errors, mean),
        })
    }

    /// Returns the lower and upper error bounds `steps` ahead.
    ///
    /// Errors grow with the square root of time, as in a random walk. Up to `lead`, the bounds are
    /// interpolated between those observed at one step and at `lead`; beyond it they are extrapolated.
    fn bounds_at(&self, steps: usize, lead: usize) -> (f64, f64) {
        let (root, end) = (count_as_f64(steps).sqrt(), count_as_f64(lead).sqrt());
        if steps >= lead {
            let growth = root / end.max(1.0);
            return (self.lead_bounds.0 * growth, self.lead_bounds.1 * growth);
        }
        let fraction = ((root - 1.0) / (end - 1.0)).clamp(0.0, 1.0);
        let interpolate = |from: f64, to: f64| from + (to - from) * fraction;
        (
            interpolate(self.one_step_bounds.0, self.lead_bounds.0),
            interpolate(self.one_step_bounds.1, self.lead_bounds.1),
        )
    }
}
