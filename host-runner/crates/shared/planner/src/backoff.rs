//! Exponential backoff with jitter for retries.

use std::time::Duration;

/// Computes the delay between retries. The upper bound doubles after each failure, up to a cap, and each
/// delay is drawn uniformly from zero to that bound ("full jitter"), so that many clients do not reconnect to
/// a host simultaneously.
///
/// Deterministic: the caller supplies the random number. Source: M. Brooker, "Exponential Backoff and
/// Jitter", AWS Architecture Blog, 2015.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    base: Duration,
    cap: Duration,
    failures: u32,
}

impl Backoff {
    /// The `jitter` that makes each delay exactly its bound.
    pub const NO_JITTER: f64 = 1.0;

    /// Creates a backoff whose bound starts at `base` and never exceeds `cap`, even if `base` is larger.
    pub fn new(base: Duration, cap: Duration) -> Self {
        Self {
            base: base.min(cap),
            cap,
            failures: 0,
        }
    }

    /// Returns the number of failed attempts since the last success.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the maximum delay after the next failure.
    pub fn bound(&self) -> Duration {
        let factor = 1_u32.checked_shl(self.failures).unwrap_or(u32::MAX);
        self.base.saturating_mul(factor).min(self.cap)
    }

    /// Records a failure and returns the delay before the next attempt: [`bound`](Self::bound) multiplied by
    /// `jitter`.
    ///
    /// `jitter` should be uniformly random in 0..1. Other values are clamped to that range, and NaN counts as
    /// 1.
    pub fn after_failure(&mut self, jitter: f64) -> Duration {
        let jitter = if jitter.is_nan() {
            1.0
        } else {
            jitter.clamp(0.0, 1.0)
        };
        let wait = self.bound().mul_f64(jitter);
        self.failures = self.failures.saturating_add(1);
        wait
    }

    /// Resets the failure count.
    pub fn after_success(&mut self) {
        self.failures = 0;
    }
}

impl Default for Backoff {
    /// Starts at 1 s and is capped at 30 s.
    fn default() -> Self {
        Self::new(Duration::from_secs(1), Duration::from_secs(30))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bounds_double_up_to_the_cap() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        let waits: Vec<u64> = (0..6).map(|_| backoff.after_failure(1.0).as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 10, 10]);
        backoff.after_success();
        assert_eq!(backoff.bound(), Duration::from_secs(1));
    }

    #[test]
    fn jitter_scales_delay_down_to_zero() {
        let mut backoff = Backoff::default();
        assert_eq!(backoff.after_failure(0.0), Duration::ZERO);
        assert_eq!(backoff.after_failure(0.5), Duration::from_secs(1));
    }

    proptest! {
        #[test]
        fn delay_never_exceeds_bound_or_cap(
            base_ms in 0_u64..100_000, cap_ms in 0_u64..1_000_000, failures in 0_u32..100, unit in prop::num::f64::ANY,
        ) {
            let mut backoff = Backoff::new(Duration::from_millis(base_ms), Duration::from_millis(cap_ms));
            for _ in 0..failures {
                backoff.after_failure(unit);
            }
            let bound = backoff.bound();
            prop_assert!(bound <= Duration::from_millis(cap_ms));
            let wait = backoff.after_failure(unit);
            prop_assert!(wait <= bound);
            prop_assert!(backoff.bound() >= bound, "bounds never shrink while attempts fail");
        }
    }
}
