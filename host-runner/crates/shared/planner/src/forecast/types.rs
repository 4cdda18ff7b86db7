//! Public value types for requesting and presenting forecasts.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// Confidence level of a predicted load's interval.
pub const LEVEL_DEFAULT: f64 = 0.9;
/// Maximum forecast horizon, in steps: one week at 300 s per step.
pub const HORIZON_STEPS_MAX: usize = 2_016;

/// How much computation to spend on a forecast.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Effort {
    /// The recent median, adjusted towards the last value. Takes a microsecond; meant for tens of thousands
    /// of series.
    Quick,
    /// An ensemble of simple forecasters weighted by their past errors, on top of a daily profile if that
    /// helps. Takes up to a millisecond.
    Blended,
    /// Also tries daily and weekly seasons by MSTL and a trend by exponential smoothing, and uses them if
    /// they lower the past error. Takes tens of milliseconds for four weeks of history.
    Full,
}

/// The method that produced a forecast.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Method {
    /// No data: any value from zero to the capacity is possible.
    None,
    /// The last value, because the history does not support a model.
    LastValue,
    /// The recent median, adjusted towards the last value.
    RecentMiddle,
    /// An ensemble of simple forecasters, weighted by their past errors on this series.
    Blend,
    /// The ensemble, on top of a daily or weekly season.
    SeasonalBlend {
        /// Whether a daily season is included.
        daily: bool,
        /// Whether a weekly season is included.
        weekly: bool,
    },
    /// A trend fitted by exponential smoothing.
    Trend,
    /// A trend fitted by exponential smoothing, on top of a daily or weekly season.
    SeasonalTrend {
        /// Whether a daily season is included.
        daily: bool,
        /// Whether a weekly season is included.
        weekly: bool,
    },
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let season = |daily: bool, weekly: bool| match (daily, weekly) {
            (true, true) => "daily and weekly seasonality",
            (false, true) => "weekly seasonality",
            _ => "daily seasonality",
        };
        match *self {
            Self::None => f.write_str("no data"),
            Self::LastValue => f.write_str("last value"),
            Self::RecentMiddle => f.write_str("recent median"),
            Self::Blend => f.write_str("weighted ensemble"),
            Self::SeasonalBlend { daily, weekly } => {
                write!(f, "weighted ensemble with {}", season(daily, weekly))
            }
            Self::Trend => f.write_str("trend"),
            Self::SeasonalTrend { daily, weekly } => write!(f, "trend with {}", season(daily, weekly)),
        }
    }
}

/// Why a forecast's method was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "why", rename_all = "snake_case")]
pub enum Note {
    /// The history is empty.
    NoSamples,
    /// The newest sample is too old to forecast from.
    Stale {
        /// Age of the sample in seconds, saturating.
        age_s: u32,
    },
    /// The newest sample is in the future, so a clock is wrong.
    ClockBehind {
        /// Seconds by which the sample is in the future.
        ahead_s: u32,
    },
    /// The history is too short to fit a model.
    TooShort {
        /// Number of values available.
        samples: u32,
        /// Number of values required.
        needed: u32,
    },
    /// The series is constant.
    Constant,
    /// There are too many series to spend more than the minimum effort on each.
    QuickLook,
    /// The history is shorter than the two days needed to detect a daily season.
    NoSeasonYet {
        /// Number of values available.
        samples: u32,
        /// Number of values required.
        needed: u32,
    },
    /// The series oscillates too fast to follow, so the mean comes from the preceding span rather than from
    /// the point forecasts.
    Swings,
    /// Daily and weekly seasons were tried, but explain too little of the series.
    NoSeasonFound,
    /// A daily or weekly season improves the forecast.
    SeasonFound {
        /// Relative reduction of the past error, 0..=1.
        error_cut: f64,
    },
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NoSamples => f.write_str("no samples yet"),
            Self::Stale { age_s } => write!(f, "the newest sample is {age_s} s old"),
            Self::ClockBehind { ahead_s } => {
                write!(
                    f,
                    "the newest sample is {ahead_s} s in the future: a clock is wrong"
                )
            }
            Self::TooShort { samples, needed } => {
                write!(f, "only {samples} of the {needed} samples needed to fit a model")
            }
            Self::Constant => f.write_str("the series is constant"),
            Self::QuickLook => f.write_str("quick estimate, because the pool is large"),
            Self::NoSeasonYet { samples, needed } => {
                write!(
                    f,
                    "only {samples} of the {needed} samples needed to detect a daily pattern"
                )
            }
            Self::Swings => f.write_str("the series oscillates too fast to follow; using its recent mean"),
            Self::NoSeasonFound => f.write_str("no useful daily or weekly pattern"),
            Self::SeasonFound { error_cut } => {
                write!(f, "seasonality reduces the error by {:.0} %", error_cut * 100.0)
            }
        }
    }
}

/// Point forecasts and prediction intervals for the steps after a series' newest value.
#[derive(Debug, Clone, PartialEq)]
pub struct Forecast {
    /// Median forecast for each step, which minimizes the expected absolute error.
    pub point: Vec<f64>,
    /// Lower bound for each step. The actual value falls below it with probability (1 − `level`) / 2.
    pub lower: Vec<f64>,
    /// Upper bound for each step. The actual value exceeds it with probability (1 − `level`) / 2.
    pub upper: Vec<f64>,
    /// Offset from `point` to the mean. A bursty series has a mean above its median.
    pub mean_above_point: f64,
    /// Standard deviation of past errors around their mean, in the unit of the values.
    pub deviation: f64,
    /// Confidence level: the fraction of actual values expected between `lower` and `upper`.
    pub level: f64,
    /// The method used.
    pub method: Method,
    /// Why that method was chosen.
    pub note: Note,
}

/// Summary of a forecast over a time span, for use in planning.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct PredictedLoad {
    /// Expected value averaged over the span, 0..=capacity. The means of a host's instances add up to the
    /// host's mean.
    pub mean: f64,
    /// Median forecast at the end of the span, 0..=capacity. It minimizes the expected absolute error.
    pub typical: f64,
    /// Standard deviation of individual values around the mean. The variances of independent instances add
    /// up.
    pub deviation: f64,
    /// Highest upper bound in the span, 0..=capacity. At [`LEVEL_DEFAULT`], each step has a 5 % chance of
    /// exceeding its bound.
    pub peak: f64,
    /// The method used.
    pub method: Method,
    /// Why that method was chosen.
    pub note: Note,
}
