//! Bounded time series of one metric of an instance or host, resampled to a fixed step.

use thiserror::Error;

/// Maximum step between two values, in seconds: one day.
pub const STEP_S_MAX: u32 = 86_400;
/// Maximum length of a history, in values: eight weeks at 300 s per step.
pub const SAMPLES_MAX: usize = 16_128;
/// Number of consecutive out-of-order samples after which the clock is assumed to have been set back.
///
/// Without this limit, one sample from the far future would block the series until that time.
pub const BACKWARD_RUN_MAX: u32 = 12;

/// Resolution and retention of a [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sampling {
    /// Step between values in seconds, 1..=[`STEP_S_MAX`]. Samples within one step are averaged.
    pub step_s: u32,
    /// Longest gap between samples that is filled by linear interpolation, in seconds. A longer gap restarts
    /// the series.
    pub gap_max_s: u32,
    /// Number of values retained, 2..=[`SAMPLES_MAX`]. The oldest are dropped first.
    pub samples_max: usize,
}

impl Default for Sampling {
    /// Five-minute steps, interpolation of gaps up to 30 minutes, and four weeks of retention (63 KiB when
    /// full).
    ///
    /// It takes four weeks to distinguish a weekly season from noise. Pools with many thousands of instances
    /// retain less.
    fn default() -> Self {
        Self {
            step_s: 300,
            gap_max_s: 1_800,
            samples_max: 8_064,
        }
    }
}

/// Invalid parameters for a [`History`].
#[derive(Debug, Clone, PartialEq, Error)]
pub enum HistoryError {
    /// The step is out of range.
    #[error("invalid history step of {step_s} s: must be 1 to {STEP_S_MAX} s")]
    Step {
        /// The requested step, in seconds.
        step_s: u32,
    },
    /// The length is out of range.
    #[error("invalid history length of {samples} values: must be 2 to {SAMPLES_MAX}")]
    Length {
        /// The requested number of values.
        samples: usize,
    },
    /// The capacity is not a positive, finite number.
    #[error("invalid history capacity {capacity}: must be finite and positive")]
    Capacity {
        /// The requested capacity, in the unit of the values.
        capacity: f64,
    },
}

/// Why [`History::push`] rejected a sample.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
pub enum SampleRefused {
    /// The value is NaN or infinite.
    #[error("sample at {time_s} s rejected: {value} is not finite")]
    NotFinite {
        /// Time of the sample, in seconds since the epoch.
        time_s: i64,
        /// The rejected value.
        value: f64,
    },
    /// The value is negative.
    #[error("sample at {time_s} s rejected: {value} is negative")]
    Negative {
        /// Time of the sample, in seconds since the epoch.
        time_s: i64,
        /// The rejected value.
        value: f64,
    },
    /// The sample is not later than the newest one: it is a duplicate, or the clock went backwards.
    #[error("sample at {time_s} s rejected: not later than the newest sample at {newest_s} s")]
    NotLater {
        /// Time of the sample, in seconds since the epoch.
        time_s: i64,
        /// Time of the newest accepted sample, in seconds since the epoch.
        newest_s: i64,
    },
}

/// Counts of input anomalies since the history was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Irregularities {
    /// Samples rejected as NaN or infinite.
    pub not_finite: u64,
    /// Samples rejected as negative.
    pub negative: u64,
    /// Samples rejected as not later than the newest one.
    pub not_later: u64,
    /// Samples accepted but clamped to the capacity.
    pub above_capacity: u64,
    /// Values interpolated across a gap.
    pub interpolated: u64,
    /// Restarts of the series, after a long gap or because the clock was set back.
    pub restarts: u64,
}

/// A gap-free time series on a fixed step, oldest value first.
///
/// Values lie in 0..=`capacity`, in any unit. Steps are aligned to the epoch, so series with the same step
/// can be summed. The last value is the running average of the current step and may still change.
#[derive(Debug, Clone, PartialEq)]
pub struct History {
    sampling: Sampling,
    capacity: f64,
    /// May exceed `samples_max` by an eighth, so that old values can be dropped in batches.
    buffer: Vec<f64>,
    newest: Option<NewestSample>,
    out_of_order_run: u32,
    irregularities: Irregularities,
}

/// Time and step (bin) of the newest sample.
#[derive(Debug, Clone, Copy, PartialEq)]
struct NewestSample {
    time_s: i64,
    bin: i64,
    samples_in_bin: f64,
}

impl History {
    /// Creates an empty history for values in 0..=`capacity`.
    pub fn new(sampling: Sampling, capacity: f64) -> Result<Self, HistoryError> {
        if !(1..=STEP_S_MAX).contains(&sampling.step_s) {
            return Err(HistoryError::Step {
                step_s: sampling.step_s,
            });
        }
        if !(2..=SAMPLES_MAX).contains(&sampling.samples_max) {
            return Err(HistoryError::Length {
                samples: sampling.samples_max,
            });
        }
        if !(capacity.is_finite() && capacity > 0.0) {
            return Err(HistoryError::Capacity { capacity });
        }
        Ok(Self {
            sampling,
            capacity,
            buffer: Vec::new(),
            newest: None,
            out_of_order_run: 0,
            irregularities: Irregularities::default(),
        })
    }

    /// Builds a history from `(seconds since the epoch, value)` pairs, in order.
    ///
    /// Invalid samples are skipped and counted in [`History::irregularities`].
    pub fn from_samples(
        sampling: Sampling,
        capacity: f64,
        samples: impl IntoIterator<Item = (i64, f64)>,
    ) -> Result<Self, HistoryError> {
        let mut history = Self::new(sampling, capacity)?;
        for (time_s, value) in samples {
            // Rejections are counted. A caller that needs the individual errors can call `push` itself.
            let _rejected = history.push(time_s, value);
        }
        Ok(history)
    }

    /// Appends a sample taken at `time_s`, in seconds since the epoch.
    ///
    /// A value above the capacity is clamped, because a reading of 101 % means a fully used CPU. After
    /// [`BACKWARD_RUN_MAX`] consecutive out-of-order samples, the next one restarts the series.
    pub fn push(&mut self, time_s: i64, value: f64) -> Result<(), SampleRefused> {
        if !value.is_finite() {
            self.irregularities.not_finite += 1;
            return Err(SampleRefused::NotFinite { time_s, value });
        }
        if value < 0.0 {
            self.irregularities.negative += 1;
            return Err(SampleRefused::Negative { time_s, value });
        }
        if let Some(newest) = self.newest
            && time_s <= newest.time_s
        {
            if self.out_of_order_run < BACKWARD_RUN_MAX {
                self.out_of_order_run += 1;
                self.irregularities.not_later += 1;
                return Err(SampleRefused::NotLater {
                    time_s,
                    newest_s: newest.time_s,
                });
            }
            self.restart();
        }
        self.out_of_order_run = 0;
        if value > self.capacity {
            self.irregularities.above_capacity += 1;
        }
        self.append(time_s, value.min(self.capacity));
        Ok(())
    }

    /// Returns up to `samples_max` values, one per step, oldest first, all in 0..=`capacity`.
    pub fn values(&self) -> &[f64] {
        let surplus = self.buffer.len().saturating_sub(self.sampling.samples_max);
        self.buffer.get(surplus..).unwrap_or_default()
    }

    /// Returns the sampling configuration.
    pub fn sampling(&self) -> Sampling {
        self.sampling
    }

    /// Returns the maximum possible value.
    pub fn capacity(&self) -> f64 {
        self.capacity
    }

    /// Returns the time of the newest sample in seconds since the epoch, or `None` if the history is empty.
    pub fn newest_s(&self) -> Option<i64> {
        self.newest.map(|newest| newest.time_s)
    }

    /// Returns the age of the newest sample at `now_s`, in seconds; negative if the sample is in the future.
    pub fn age_s(&self, now_s: i64) -> Option<i64> {
        self.newest_s().map(|newest| now_s.saturating_sub(newest))
    }

    /// Returns the counts of rejected, clamped and interpolated samples, and of restarts.
    pub fn irregularities(&self) -> Irregularities {
        self.irregularities
    }

    /// Returns the newest value's step number since the epoch, which determines its time of day and of week.
    pub(super) fn newest_bin(&self) -> Option<i64> {
        self.newest.map(|newest| newest.bin)
    }

    fn restart(&mut self) {
        self.buffer.clear();
        self.newest = None;
        self.irregularities.restarts += 1;
    }

    fn append(&mut self, time_s: i64, value: f64) {
        let bin = time_s.div_euclid(i64::from(self.sampling.step_s));
        match self.newest {
            Some(NewestSample {
                bin: newest_bin,
                samples_in_bin,
                ..
            }) if newest_bin == bin => {
                let samples = samples_in_bin + 1.0;
                if let Some(mean) = self.buffer.last_mut() {
                    *mean += (value - *mean) / samples;
                }
                self.newest = Some(NewestSample {
                    time_s,
                    bin,
                    samples_in_bin: samples,
                });
            }
            Some(newest) => {
                self.fill_gap(newest, bin, time_s, value);
                self.start_bin(time_s, bin, value);
            }
            None => self.start_bin(time_s, bin, value),
        }
    }

    fn start_bin(&mut self, time_s: i64, bin: i64, value: f64) {
        self.buffer.push(value);
        self.newest = Some(NewestSample {
            time_s,
            bin,
            samples_in_bin: 1.0,
        });
        let surplus = self.buffer.len().saturating_sub(self.sampling.samples_max);
        if surplus > self.sampling.samples_max / 8 {
            self.buffer.drain(..surplus);
        }
    }

    /// Interpolates the empty steps between `newest` and `bin`, or restarts the series if the gap is too
    /// long.
    fn fill_gap(&mut self, newest: NewestSample, bin: i64, time_s: i64, value: f64) {
        let missing = bin.saturating_sub(newest.bin).saturating_sub(1);
        if missing <= 0 {
            return;
        }
        let gap_s = time_s.saturating_sub(newest.time_s);
        let missing_max = i64::try_from(self.sampling.samples_max).unwrap_or(i64::MAX);
        if gap_s > i64::from(self.sampling.gap_max_s) || missing >= missing_max {
            self.restart();
            return;
        }
        let previous = self.buffer.last().copied().unwrap_or(value);
        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        for step in 1..=missing {
            let fraction = f64::from(step) / (f64::from(missing) + 1.0);
            self.buffer.push(previous + (value - previous) * fraction);
        }
        self.irregularities.interpolated += u64::from(missing);
    }
}
