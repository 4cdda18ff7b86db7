//! Time series of measured resource usage.

use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// A time series sampled at a fixed interval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UsageSeries {
    /// Time of the newest sample, in seconds since the Unix epoch.
    pub last_at_s: i64,
    /// Seconds between samples, 1..=86,400.
    pub step_s: u32,
    /// Samples, oldest first, at most [`UsageSeries::SAMPLES_MAX`]. A `null`, NaN or negative value marks a
    /// missing sample and is ignored.
    #[serde(deserialize_with = "deserialize_samples")]
    pub values: Vec<f64>,
}

/// Deserializes samples, accepting the `null` that some programs write for a missing one.
fn deserialize_samples<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<f64>, D::Error> {
    const MISSING_SAMPLE: f64 = -1.0;
    let samples = Vec::<Option<f64>>::deserialize(deserializer)?;
    let samples = samples.into_iter();
    Ok(samples.map(|sample| sample.unwrap_or(MISSING_SAMPLE)).collect())
}

impl UsageSeries {
    /// Maximum number of samples: five weeks at five-minute intervals.
    pub const SAMPLES_MAX: usize = 10_080;

    /// Age beyond which a series is ignored: one hour.
    pub const STALE_AFTER_S: i64 = 3_600;

    /// Returns the age of the newest sample at `now_s`; negative if the sampling clock is ahead.
    pub fn age_s(&self, now_s: i64) -> i64 {
        now_s.saturating_sub(self.last_at_s)
    }

    /// Returns whether the series is too old to use. A timestamp in the future counts as fresh: it comes from
    /// a clock that is ahead.
    pub fn is_stale(&self, now_s: i64) -> bool {
        self.age_s(now_s) > Self::STALE_AFTER_S
    }

    /// Returns the samples, skipping missing ones.
    pub fn measured(&self) -> impl DoubleEndedIterator<Item = f64> {
        self.values
            .iter()
            .copied()
            .filter(|value| value.is_finite() && *value >= 0.0)
    }
}
