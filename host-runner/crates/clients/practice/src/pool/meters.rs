//! Accumulators over simulated time. Reading one does not change it, so a result does not depend on when the
//! pool was observed.

use crate::Seconds;

/// The total time for which a condition has held.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stopwatch {
    total_s: u32,
    running_since_s: Option<Seconds>,
}

impl Stopwatch {
    pub fn set_running(&mut self, is_running: bool, now_s: Seconds) {
        self.total_s = self.elapsed_s(now_s);
        self.running_since_s = is_running.then_some(now_s);
    }

    pub fn elapsed_s(self, now_s: Seconds) -> u32 {
        self.total_s + self.running_since_s.map_or(0, |since_s| now_s - since_s)
    }
}

/// A piecewise constant value and its integral over time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Gauge {
    value: f64,
    since_s: Seconds,
    earlier_integral: f64,
}

impl Gauge {
    pub fn set(&mut self, value: f64, now_s: Seconds) {
        *self = Self {
            value,
            since_s: now_s,
            earlier_integral: self.integral(now_s),
        };
    }

    pub fn value(self) -> f64 {
        self.value
    }

    /// Returns the integral in value-hours.
    pub fn hours(self, now_s: Seconds) -> f64 {
        self.integral(now_s) / 3_600.0
    }

    fn integral(self, now_s: Seconds) -> f64 {
        self.earlier_integral + self.value * f64::from(now_s - self.since_s)
    }
}

/// Returns `part` in percent of `whole`, or zero if there is no whole.
pub(super) fn percent(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { 100.0 * part / whole } else { 0.0 }
}
