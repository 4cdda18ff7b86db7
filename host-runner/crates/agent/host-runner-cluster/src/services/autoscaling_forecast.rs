//! Predictive autoscaling: forecasts how many members a service will need from its demand at the same time on
//! earlier days.
//!
//! Every host records its own history, so a new cluster leader can forecast immediately.

use std::collections::BTreeMap;
use std::path::Path;

use api::{SERVICE_MEMBERS, Service, ServiceScale};
use planner::forecast::{History, Sampling};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const STATE_FILE_NAME: &str = "services-needs.json";
const FORMAT_VERSION: u32 = 1;
const DAY_S: i64 = 24 * 60 * 60;
/// Forecast horizon in five-minute steps. Members take a while to start.
const LOOKAHEAD_STEPS: usize = 3;
/// Longest gap in the samples that the history survives, so that a host that is suspended overnight can still
/// forecast.
const GAP_MAX_S: u32 = 24 * 60 * 60;
/// A power failure discards the samples taken since the last save.
const SAVE_INTERVAL_S: i64 = 15 * 60;

/// Records how many members each service needed, and forecasts from that history.
#[derive(Debug)]
pub struct DemandForecaster {
    file: StateFile<StoredHistory>,
    series: BTreeMap<Uuid, DemandSeries>,
    saved_at_s: i64,
}

#[derive(Debug)]
struct DemandSeries {
    targets: ScalingTargets,
    history: History,
    /// The step for which the last forecast was made, and its result.
    cached_forecast: (i64, Option<u32>),
}

/// The autoscaling targets under which a history was recorded. With other targets, the same load needs
/// another number of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ScalingTargets {
    cpu_percent: Option<u32>,
    requests_per_s: Option<u32>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredHistory {
    version: u32,
    services: BTreeMap<Uuid, StoredSeries>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredSeries {
    goal: ScalingTargets,
    newest_s: i64,
    values: Vec<f64>,
}

fn sampling() -> Sampling {
    Sampling {
        gap_max_s: GAP_MAX_S,
        ..Sampling::default()
    }
}

impl DemandSeries {
    fn new(targets: ScalingTargets, samples: impl IntoIterator<Item = (i64, f64)>) -> Option<Self> {
        let history = History::from_samples(sampling(), f64::from(SERVICE_MEMBERS.max), samples).ok()?;
        Some(Self {
            targets,
            history,
            cached_forecast: (i64::MIN, None),
        })
    }
}

impl DemandForecaster {
    /// Loads the history stored in `state_dir`, or starts empty if it is unreadable.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::<StoredHistory>::declare(
            state_dir.join(STATE_FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::History,
        );
        let stored = file.load_or_log();
        let step_s = i64::from(sampling().step_s);
        let series = stored.into_iter().flat_map(|stored| stored.services);
        let series = series.filter_map(|(id, entry)| {
            let times = (0_i64..).map(|steps| entry.newest_s.saturating_sub(steps * step_s));
            let mut samples: Vec<(i64, f64)> = times.zip(entry.values.into_iter().rev()).collect();
            samples.reverse();
            Some((id, DemandSeries::new(entry.goal, samples)?))
        });
        Self {
            series: series.collect(),
            file,
            saved_at_s: 0,
        }
    }

    /// Drops the history of deleted services.
    pub fn retain(&mut self, services: &[Service]) {
        let exists = |id: &Uuid| services.iter().any(|service| service.id == *id && !service.ended);
        self.series.retain(|id, _| exists(id));
    }

    /// Records how many members a service needs now. New autoscaling targets reset its history.
    pub fn record(&mut self, id: Uuid, scale: ServiceScale, needed: f64, now_s: i64) {
        let targets = ScalingTargets {
            cpu_percent: scale.cpu_percent,
            requests_per_s: scale.requests_per_s,
        };
        if self
            .series
            .get(&id)
            .is_none_or(|series| series.targets != targets)
        {
            let Some(series) = DemandSeries::new(targets, []) else {
                return;
            };
            self.series.insert(id, series);
        }
        if let Some(series) = self.series.get_mut(&id) {
            // A rejected sample does not invalidate the history.
            let _rejected = series.history.push(now_s, needed);
        }
    }

    /// Returns how many members a service will need within the next 15 minutes, or `None` if its history is
    /// too short.
    pub fn forecast(&mut self, id: Uuid, now_s: i64) -> Option<u32> {
        let series = self.series.get_mut(&id)?;
        let step = now_s / i64::from(sampling().step_s);
        if series.cached_forecast.0 != step {
            series.cached_forecast = (step, recurring_peak(&series.history, now_s));
        }
        series.cached_forecast.1
    }

    /// Persists the history if the save interval has passed.
    pub fn save_if_due(&mut self, now_s: i64) -> Result<(), FileError> {
        let elapsed_s = now_s.saturating_sub(self.saved_at_s);
        if self.series.is_empty() || (0..SAVE_INTERVAL_S).contains(&elapsed_s) {
            return Ok(());
        }
        self.saved_at_s = now_s;
        let series = self.series.iter().filter_map(|(id, series)| {
            let values = series.history.values().iter();
            let stored = StoredSeries {
                goal: series.targets,
                newest_s: series.history.newest_s()?,
                values: values.map(|value| (value * 100.0).round() / 100.0).collect(),
            };
            Some((*id, stored))
        });
        let stored = StoredHistory {
            version: FORMAT_VERSION,
            services: series.collect(),
        };
        self.file.save(&stored)
    }
}

/// Returns the peak demand in the lookahead window that was reached on both reference days.
///
/// These are the previous two days or, with two weeks of history, the same weekday in the previous two weeks.
fn recurring_peak(history: &History, now_s: i64) -> Option<u32> {
    let step_s = i64::from(history.sampling().step_s);
    let steps_since_sample = now_s / step_s - history.newest_s()? / step_s;
    let values = history.values();
    let steps_per_day = usize::try_from(DAY_S / step_s).ok()?;
    let days_ago = if values.len() > 14 * steps_per_day {
        [7, 14]
    } else {
        [1, 2]
    };
    let peaks = days_ago.map(|days_ago| {
        let first = (values.len() + usize::try_from(steps_since_sample).ok()?)
            .checked_sub(days_ago * steps_per_day)?;
        let window = values.get(first..first + LOOKAHEAD_STEPS)?;
        Some(window.iter().copied().fold(0.0, f64::max))
    });
    let [Some(recent), Some(earlier)] = peaks else {
        return None;
    };
    (1..=SERVICE_MEMBERS.max).find(|count| f64::from(*count) >= recent.min(earlier))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scale(requests_per_s: u32) -> ServiceScale {
        ServiceScale {
            requests_per_s: Some(requests_per_s),
            ..ServiceScale::of(1, 9)
        }
    }

    /// Demand with a one-hour peak at noon, except on every seventh day.
    fn demand_at(at_s: i64) -> f64 {
        let (day, hour) = (at_s / DAY_S % 7, at_s % DAY_S / 3600);
        if hour == 12 && day != 6 { 5.5 } else { 1.2 }
    }

    #[test]
    fn daily_peak_is_forecast_in_advance() {
        let dir = tempfile::tempdir().unwrap();
        let (mut forecaster, id) = (DemandForecaster::open(dir.path()), Uuid::from_u128(1));
        let mut forecast_after = |from: i64, to: i64| {
            for at_s in (from..to).step_by(60) {
                forecaster.record(id, scale(20), demand_at(at_s), at_s);
            }
            forecaster.forecast(id, to)
        };
        assert_eq!(forecast_after(0, DAY_S), None, "one day of history is too short");
        let noon = |day: i64| day * DAY_S + 12 * 3600;
        assert_eq!(forecast_after(DAY_S, noon(2) - 3 * 3600), Some(2));
        assert_eq!(forecast_after(noon(2) - 3 * 3600, noon(2) - 600), Some(6));
        assert_eq!(forecast_after(noon(2) - 600, noon(2) + 3000), Some(6));
        assert_eq!(
            forecast_after(noon(2) + 3000, noon(2) + 3600),
            Some(2),
            "the peak is over"
        );
        // With two weeks of history, each weekday has its own pattern.
        assert_eq!(forecast_after(noon(2) + 3600, noon(20) - 600), Some(2));
        let noon = noon(21);
        assert_eq!(forecast_after(noon - DAY_S - 600, noon - 600), Some(6));

        forecaster.save_if_due(noon).unwrap();
        let mut reopened = DemandForecaster::open(dir.path());
        assert_eq!(
            reopened.forecast(id, noon),
            Some(6),
            "the history survives a restart"
        );
        reopened.record(id, scale(40), 3.0, noon);
        assert_eq!(
            reopened.forecast(id, noon + 300),
            None,
            "new targets reset the history"
        );
        reopened.retain(&[]);
        assert_eq!(reopened.forecast(id, noon + 600), None);
    }
}
