//! Predicted CPU demand of instances and hosts, forecast from their usage history.

use super::{HostIndex, InstanceIndex, Pool};
use crate::forecast::{Effort, History, Method, Sampling, predict_load_with};
use crate::inventory::UsageSeries;

/// Predicted CPU usage over the next hour, in threads.
///
/// Means and variances are additive, which assumes that instances' loads are independent.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Demand {
    /// Expected usage, in threads.
    pub mean: f64,
    /// Variance, in threads².
    pub variance: f64,
    /// False if there is no history and the mean is assumed.
    pub measured: bool,
}

impl Demand {
    /// Utilization assumed for each vCPU of an instance without history.
    pub const ASSUMED_SHARE: f64 = 0.5;

    /// Forecast horizon, in seconds.
    const HORIZON_S: u32 = 3_600;

    /// Maximum number of series for which the slower blended forecast is used.
    const BLENDED_SERIES_MAX: usize = 64;

    /// Returns the demand assumed for an instance without history.
    pub fn assumed(vcpus: u32) -> Self {
        Self {
            mean: f64::from(vcpus) * Self::ASSUMED_SHARE,
            variance: 0.0,
            measured: false,
        }
    }

    /// Forecasts demand from a usage series, capped at `threads_max` threads. Returns `None` if the series is
    /// stale or empty.
    ///
    /// This runs interactively, so it reads only as many recent samples as `effort` can use.
    pub fn of_usage(usage: &UsageSeries, now_s: i64, threads_max: f64, effort: Effort) -> Option<Self> {
        if usage.is_stale(now_s) {
            return None;
        }
        let history = recent_history(usage, threads_max, Self::samples_for(effort))?;
        // The sampling clock may be ahead of the local one.
        let now_s = now_s.max(usage.last_at_s);
        let forecast = predict_load_with(&history, now_s, Self::HORIZON_S, effort);
        if forecast.method == Method::None {
            return None;
        }
        let demand = Self {
            mean: forecast.mean,
            variance: forecast.deviation * forecast.deviation,
            measured: true,
        };
        Some(demand.sanitized())
    }

    /// Chooses an effort that forecasts this many series in a few milliseconds in total.
    pub(super) fn effort_for(series: usize) -> Effort {
        if series <= Self::BLENDED_SERIES_MAX {
            Effort::Blended
        } else {
            Effort::Quick
        }
    }

    /// Returns how many of each series' newest samples are read in a pool with this many series.
    pub(crate) fn samples_read_for(series: usize) -> usize {
        Self::samples_for(Self::effort_for(series))
    }

    fn samples_for(effort: Effort) -> usize {
        match effort {
            Effort::Quick => 48,
            // Just over two days of five-minute samples, enough to detect a daily pattern.
            Effort::Blended | Effort::Full => 600,
        }
    }

    /// Replaces NaN, infinite and negative values with zero, so that one bad measurement cannot corrupt a
    /// host's totals.
    #[must_use]
    pub fn sanitized(self) -> Self {
        let sanitize = |value: f64| if value.is_finite() { value.max(0.0) } else { 0.0 };
        Self {
            mean: sanitize(self.mean),
            variance: sanitize(self.variance),
            ..self
        }
    }

    /// Adds another demand.
    pub fn add(&mut self, other: Self) {
        self.mean += other.mean;
        self.variance += other.variance;
    }

    /// Subtracts a previously added demand.
    pub fn remove(&mut self, other: Self) {
        // Rounding can make the result slightly negative.
        self.mean = (self.mean - other.mean).max(0.0);
        self.variance = (self.variance - other.variance).max(0.0);
    }

    /// Scales the demand by `factor`, without growing it beyond `threads_max`.
    fn scaled(self, factor: f64, threads_max: f64) -> Self {
        let mean = (self.mean * factor).min(threads_max.max(self.mean));
        // Bhatia-Davis inequality: the maximum variance of a value between 0 and `threads_max` with this
        // mean.
        let variance_max = (mean * (threads_max - mean)).max(self.variance);
        Self {
            mean,
            variance: (self.variance * factor * factor).min(variance_max),
            ..self
        }
        .sanitized()
    }

    /// Returns the mean plus a safety margin of `z` standard deviations.
    pub fn with_margin(self, z: f64) -> f64 {
        self.mean + z * self.variance.sqrt()
    }
}

impl Pool {
    /// Scales all CPU demand by `factor`. Each instance is capped at its vCPUs, and each host's untracked
    /// usage at its threads.
    pub fn scale_demand(&mut self, factor: f64) {
        let untracked_demands: Vec<(HostIndex, Demand, f64)> = self
            .hosts()
            .map(|(index, entry)| (index, entry.untracked.demand, f64::from(entry.threads)))
            .collect();
        let scaled: Vec<(InstanceIndex, Demand)> = self
            .instances()
            .map(|(index, entry)| (index, entry.demand.scaled(factor, f64::from(entry.asked.vcpus))))
            .collect();
        for (instance, demand) in scaled {
            self.set_demand(instance, demand);
        }
        for (host, untracked, threads) in untracked_demands {
            self.update_host(host, |entry| {
                let scaled = untracked.scaled(factor, threads);
                entry.demand.remove(untracked);
                entry.demand.add(scaled);
                entry.untracked.demand = scaled;
            });
        }
    }
}

/// Converts the newest samples to a forecast history. Returns `None` if none is valid.
fn recent_history(usage: &UsageSeries, threads_max: f64, samples_max: usize) -> Option<History> {
    /// Longest gap in the samples that is bridged.
    const GAP_MAX_S: u32 = 1_800;
    let sampling = Sampling {
        step_s: usage.step_s,
        gap_max_s: GAP_MAX_S.max(usage.step_s.saturating_mul(2)),
        samples_max,
    };
    let step_s = i64::from(usage.step_s);
    let start = usage.values.len().saturating_sub(samples_max);
    let recent = usage.values.get(start..).unwrap_or_default();
    let first_at_s = usage.last_at_s.saturating_sub(
        step_s.saturating_mul(i64::try_from(recent.len().saturating_sub(1)).unwrap_or(i64::MAX)),
    );
    let times = (0..).map(|number: i64| first_at_s.saturating_add(step_s.saturating_mul(number)));
    // `History` drops NaN and negative samples individually, so they need no filtering here.
    let history = History::from_samples(sampling, threads_max, times.zip(recent.iter().copied())).ok()?;
    history.newest_s().map(|_| history)
}
