//! Host power model: power draw as a function of CPU utilization.

use serde::{Deserialize, Serialize};

/// Maximum number of points in a power curve. A measured curve has 11.
pub const POINTS_MAX: usize = 101;

/// Why a list of points is not a valid power curve.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum PowerCurveError {
    /// There are too few or too many points.
    #[error("a power curve needs 2 to {POINTS_MAX} points, found {count}")]
    Count {
        /// The number of points given.
        count: usize,
    },
    /// A point is negative or not finite.
    #[error("point {index} of the power curve must be at least 0 W, found {watts} W")]
    Watts {
        /// Zero-based index of the point.
        index: usize,
        /// The invalid value.
        watts: f64,
    },
}

/// Piecewise-linear power curve with evenly spaced points from 0 to 100 % utilization.
///
/// The curve does not apply to a suspended host, which draws 0 W.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<f64>", into = "Vec<f64>")]
pub struct PowerCurve {
    watts: Vec<f64>,
}

impl PowerCurve {
    /// Creates a curve from evenly spaced points in watts, the first at 0 % and the last at 100 %.
    pub fn new(watts: Vec<f64>) -> Result<Self, PowerCurveError> {
        if watts.len() < 2 || watts.len() > POINTS_MAX {
            return Err(PowerCurveError::Count { count: watts.len() });
        }
        if let Some((index, &invalid)) = watts
            .iter()
            .enumerate()
            .find(|(_, watts)| !watts.is_finite() || **watts < 0.0)
        {
            return Err(PowerCurveError::Watts {
                index,
                watts: invalid,
            });
        }
        Ok(Self { watts })
    }

    /// Returns the power draw at `utilization`, in watts. The utilization is clamped to 0..=1, and NaN counts
    /// as 0.
    pub fn watts(&self, utilization: f64) -> f64 {
        let last = self.watts.len().saturating_sub(1);
        #[expect(clippy::cast_precision_loss, reason = "at most 101 points")]
        let position = if utilization.is_nan() {
            0.0
        } else {
            utilization.clamp(0.0, 1.0) * last as f64
        };
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the position is within 0..=100"
        )]
        let index = position as usize;
        let from = self.watts.get(index).copied().unwrap_or_default();
        let Some(to) = self.watts.get(index + 1) else {
            return from;
        };
        from + (to - from) * position.fract()
    }

    /// Returns the power draw at 100 % utilization, in watts.
    pub fn full_watts(&self) -> f64 {
        self.watts(1.0)
    }
}

impl TryFrom<Vec<f64>> for PowerCurve {
    type Error = PowerCurveError;
    fn try_from(watts: Vec<f64>) -> Result<Self, PowerCurveError> {
        Self::new(watts)
    }
}

impl From<PowerCurve> for Vec<f64> {
    fn from(curve: PowerCurve) -> Self {
        curve.watts
    }
}
