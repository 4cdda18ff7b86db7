//! Synthetic load generators for teaching, tests and what-if analysis.

use std::f64::consts::TAU;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::{SAMPLES_MAX, Trace};
use crate::simulation::time::Millis;

const DAY_S: f64 = 86_400.0;

/// A synthetic load pattern. Percentages refer to the instance's own CPU, and results are clamped to 0..=100.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Generator {
    /// A constant load.
    Constant {
        /// The load, in percent.
        percent: f64,
    },
    /// A diurnal load: a sine wave with a period of 24 hours, plus noise.
    Day {
        /// Mean of the sine wave.
        mean_percent: f64,
        /// Amplitude of the sine wave.
        swing_percent: f64,
        /// Time of the peak, in hours from the start of the run.
        peak_hour: f64,
        /// Maximum uniform noise, in either direction.
        noise_percent: f64,
    },
    /// A low base load with random bursts.
    Bursts {
        /// Load between bursts.
        quiet_percent: f64,
        /// Load during a burst.
        burst_percent: f64,
        /// Probability that a sample outside a burst starts one, 0..=1.
        chance: f64,
        /// Length of a burst, in samples.
        samples: u32,
    },
}

impl Generator {
    /// Generates a trace of length `duration` with one sample every `step`.
    ///
    /// The result is determined by `seed` and `stream`; each instance uses its own stream. After
    /// [`SAMPLES_MAX`] samples, the last value is held.
    pub fn trace(&self, duration: Millis, step: Millis, seed: u64, stream: u64) -> Trace {
        let steps = duration.0.checked_div(step.0).unwrap_or(0).saturating_add(1);
        let count = usize::try_from(steps).unwrap_or(SAMPLES_MAX).min(SAMPLES_MAX);
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream);
        let mut burst_remaining = 0;
        let mut values = Vec::with_capacity(count);
        let mut at = Millis::ZERO;
        for _ in 0..count {
            values.push(self.sample(at, &mut rng, &mut burst_remaining) / 100.0);
            at = at + step;
        }
        Trace::uniform(step, values)
    }

    fn sample(&self, at: Millis, rng: &mut ChaCha8Rng, burst_remaining: &mut u32) -> f64 {
        match *self {
            Self::Constant { percent } => percent,
            Self::Day {
                mean_percent,
                swing_percent,
                peak_hour,
                noise_percent,
            } => {
                let phase = (at.seconds() - peak_hour * 3600.0) / DAY_S;
                let noise = rng.random_range(-1.0..=1.0) * noise_percent;
                mean_percent + swing_percent * libm::cos(TAU * phase) + noise
            }
            Self::Bursts {
                quiet_percent,
                burst_percent,
                chance,
                samples,
            } => {
                if *burst_remaining == 0 && rng.random::<f64>() < chance {
                    *burst_remaining = samples;
                }
                if *burst_remaining == 0 {
                    return quiet_percent;
                }
                *burst_remaining -= 1;
                burst_percent
            }
        }
    }
}
