//! Records disk usage every hour, and forecasts the day on which each disk will be full.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::{Mib, Timestamp};
use planner::forecast::{Effort, History, LEVEL_DEFAULT, Method, Sampling, forecast};
use serde::{Deserialize, Serialize};

use crate::host::FsUsage;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const HISTORY_FILE: &str = "disk-use.json";
const VERSION: u32 = 1;
const HOUR_S: i64 = 3600;
/// Four weeks: enough to distinguish a trend from a weekly cycle such as backups.
const HISTORY_HOURS_MAX: usize = 28 * 24;
/// A disk that fills up later than this is not reported yet.
const FORECAST_HORIZON_DAYS: u8 = 14;

/// Current usage of a disk, and the day on which it is predicted to be full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DiskForecast {
    pub(super) dir: String,
    pub(super) usage: FsUsage,
    pub(super) full_on: Option<Timestamp>,
}

/// Usage history and forecasts of all monitored disks.
#[derive(Debug)]
pub(super) struct DiskUsageTracker {
    file: StateFile<DiskUsageHistory>,
    history: DiskUsageHistory,
    /// Cached forecast per directory, with the hour in which it was computed.
    forecasts: BTreeMap<String, (i64, Option<Timestamp>)>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct DiskUsageHistory {
    version: u32,
    /// Samples per directory, oldest first: hours since the Unix epoch, and used space.
    disks: BTreeMap<String, Vec<(i64, Mib)>>,
}

impl DiskUsageTracker {
    /// Loads the history from the state directory. An unreadable file is discarded, since only the forecasts
    /// depend on it.
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = StateFile::declare(
            state_dir.join(HISTORY_FILE),
            VERSION,
            OnCorruption::Discard,
            BackupClass::History,
        );
        let mut tracker = Self {
            history: file.load_or_log().unwrap_or_default(),
            file,
            forecasts: BTreeMap::new(),
        };
        tracker.history.version = VERSION;
        tracker
    }

    /// Records the current usage and returns a forecast for each disk. Disks in `unavailable` keep their
    /// history.
    pub(super) fn update(
        &mut self,
        now: Timestamp,
        disks: BTreeMap<String, FsUsage>,
        unavailable: &BTreeSet<String>,
    ) -> Vec<DiskForecast> {
        let hour = now.unix_ms().div_euclid(1000 * HOUR_S);
        let mut has_new_sample = false;
        let is_known = |dir: &String| disks.contains_key(dir) || unavailable.contains(dir);
        self.history.disks.retain(|dir, _| is_known(dir));
        self.forecasts.retain(|dir, _| disks.contains_key(dir));
        for (dir, usage) in &disks {
            let samples = self.history.disks.entry(dir.clone()).or_default();
            // Restart the history if the clock was set back.
            if samples.last().is_some_and(|(last, _)| *last > hour) {
                samples.clear();
            }
            if samples.last().is_none_or(|(last, _)| *last < hour) {
                samples.push((hour, usage.total.saturating_sub(usage.available)));
                samples.drain(..samples.len().saturating_sub(HISTORY_HOURS_MAX));
                has_new_sample = true;
            }
            if self.forecasts.get(dir).is_none_or(|(at, _)| *at != hour) {
                self.forecasts
                    .insert(dir.clone(), (hour, predict_full_day(samples, usage.total)));
            }
        }
        if has_new_sample && let Err(error) = self.file.save(&self.history) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot save the disk usage history"
            );
        }
        let forecasts = disks.into_iter().map(|(dir, usage)| DiskForecast {
            full_on: self.forecasts.get(&dir).and_then(|(_, day)| *day),
            dir,
            usage,
        });
        forecasts.collect()
    }
}

/// Predicts the day on which the disk will be full, as noon UTC, which is the same date almost everywhere.
/// Returns `None` if no trend fills it within the horizon.
fn predict_full_day(samples: &[(i64, Mib)], total: Mib) -> Option<Timestamp> {
    // Treat 99% as full, since ordinary writes use up the last percent quickly.
    let full = f64::from(total.0) * 0.99;
    // Fitting the models is slow. Most disks would last even if they rose through their whole range every day.
    let used = || samples.iter().map(|(_, used)| used.0);
    let (lowest, highest) = (used().min()?, used().max()?);
    let worst = f64::from(highest) + f64::from(highest - lowest) * f64::from(FORECAST_HORIZON_DAYS);
    if samples.len() > 24 && worst < full {
        return None;
    }
    let sampling = Sampling {
        step_s: 3600,
        gap_max_s: 48 * 3600,
        samples_max: HISTORY_HOURS_MAX,
    };
    let mut history = History::new(sampling, f64::from(total.0)).ok()?;
    for (hour, used) in samples {
        // Cannot fail, because the hours are strictly increasing.
        let _ = history.push(hour * HOUR_S, f64::from(used.0));
    }
    let horizon_hours = usize::from(FORECAST_HORIZON_DAYS) * 24;
    let prediction = forecast(&history, horizon_hours, LEVEL_DEFAULT, Effort::Full);
    if !matches!(prediction.method, Method::Trend | Method::SeasonalTrend { .. }) {
        return None;
    }
    let hours = prediction.point.iter().position(|used| *used >= full)?;
    let at_s = history.newest_s()? + HOUR_S * i64::try_from(hours + 1).ok()?;
    let noon_s = at_s.div_euclid(24 * HOUR_S) * 24 * HOUR_S + 12 * HOUR_S;
    Timestamp::from_unix_ms(noon_s * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_S: i64 = 1_800_000_000;

    /// Runs the forecast on `hours` samples of a 1000 GiB disk.
    fn days_until_full(hours: i64, used_gib: impl Fn(f64) -> f64) -> Option<i64> {
        let first = START_S / HOUR_S;
        let samples: Vec<(i64, Mib)> = (0..hours)
            .map(|hour| {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    clippy::cast_precision_loss,
                    reason = "the test values are small and positive"
                )]
                let used = (used_gib(hour as f64) * 1024.0) as u32;
                (first + hour, Mib(used))
            })
            .collect();
        let day = predict_full_day(&samples, Mib(1000 * 1024))?;
        Some((day.unix_ms() / 1000 - START_S - hours * HOUR_S) / (24 * HOUR_S))
    }

    #[test]
    fn steady_growth_predicts_the_full_day() {
        // 24 GiB a day plus a nightly spike, which leaves 8 days after one week.
        let filling = |hour: f64| 640.0 + hour + if hour % 24.0 < 2.0 { 3.0 } else { 0.0 };
        let days = days_until_full(7 * 24, filling).expect("a forecast");
        assert!((6..=10).contains(&days), "{days}");
    }

    #[test]
    fn no_forecast_without_a_near_term_trend() {
        assert_eq!(days_until_full(7 * 24, |_| 900.0), None);
        assert_eq!(
            days_until_full(7 * 24, |hour| 800.0 + 50.0 * (hour / 4.0).sin()),
            None
        );
        assert_eq!(days_until_full(3, |hour| 900.0 + 20.0 * hour), None);
        assert_eq!(
            days_until_full(7 * 24, |hour| 100.0 + hour / 10.0),
            None,
            "the disk will not be full for years"
        );
    }

    #[test]
    fn history_survives_restart_and_drops_removed_disks() {
        let state = tempfile::tempdir().unwrap();
        let usage = FsUsage {
            total: Mib(1000),
            available: Mib(400),
        };
        let at = |hours: i64| Timestamp::from_unix_ms((START_S + hours * HOUR_S) * 1000).unwrap();
        let disks = |dirs: &[&str]| dirs.iter().map(|dir| ((*dir).to_owned(), usage)).collect();
        let unavailable = BTreeSet::from(["/mnt/nas".to_owned()]);
        let mut first = DiskUsageTracker::open(state.path());
        for hour in 0..3 {
            first.update(at(hour), disks(&["/", "/mnt/nas"]), &unavailable);
        }
        let mut second = DiskUsageTracker::open(state.path());
        assert_eq!(second.history.disks["/"].len(), 3);
        assert_eq!(second.history.disks["/mnt/nas"][0].1, Mib(600));
        second.update(at(3), disks(&["/"]), &unavailable);
        assert_eq!(
            second.history.disks.len(),
            2,
            "an unavailable disk keeps its history"
        );
        second.update(at(3), disks(&["/"]), &BTreeSet::new());
        assert_eq!(second.history.disks.keys().collect::<Vec<_>>(), ["/"]);
        second.update(at(-40), disks(&["/"]), &unavailable);
        assert_eq!(second.history.disks["/"].len(), 1, "the clock was set back");
        std::fs::write(state.path().join(HISTORY_FILE), "{").unwrap();
        assert!(DiskUsageTracker::open(state.path()).history.disks.is_empty());
    }
}
