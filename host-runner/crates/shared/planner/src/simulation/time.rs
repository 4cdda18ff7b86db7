//! Simulated time.

use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

/// A duration, or a time since the start of the run, in milliseconds.
///
/// An integer keeps events totally ordered and sums free of rounding drift.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// The start of the run, or a zero duration.
    pub const ZERO: Self = Self(0);

    /// Converts from seconds, saturating.
    pub const fn from_seconds(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1000))
    }

    /// Returns the value in seconds.
    pub fn seconds(self) -> f64 {
        // Exact up to 2^53 ms, or 285,000 years.
        #[expect(clippy::cast_precision_loss, reason = "no run is 285,000 years long")]
        let milliseconds = self.0 as f64;
        milliseconds / 1000.0
    }

    /// Rounds `seconds` to the nearest millisecond, saturating. Negative values and NaN become zero.
    pub fn rounded_from_seconds(seconds: f64) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "float casts saturate and map NaN to zero, as documented above"
        )]
        Self((seconds * 1000.0).round() as u64)
    }
}

/// Saturates at the maximum.
impl Add for Millis {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

/// Saturates at zero.
impl Sub for Millis {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}
