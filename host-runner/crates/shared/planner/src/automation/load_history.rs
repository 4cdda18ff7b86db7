//! Per-minute CPU load history of hosts and instances, for automatic rebalancing. The caller supplies the
//! time.

use std::collections::{BTreeMap, VecDeque};

use uuid::Uuid;

use crate::inventory::UsageSeries;

/// One day, so that the history includes the daily peak.
const HISTORY_MINUTES_MAX: usize = 24 * 60;
const SAMPLE_INTERVAL_S: u32 = 60;
/// Marks a minute without a sample.
const UNMEASURED: f64 = -1.0;

/// The current CPU load of a host and its instances.
#[derive(Debug, Clone, PartialEq)]
pub struct HostLoad {
    /// The host's ID.
    pub id: Uuid,
    /// Hardware threads in use.
    pub cpu_threads: f64,
    /// All instances on the host.
    pub instances: Vec<InstanceLoad>,
}

/// The current CPU load of an instance.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct InstanceLoad {
    /// The instance's ID.
    pub id: Uuid,
    /// Hardware threads in use; `None` if not measured.
    pub cpu_threads: Option<f64>,
}

/// CPU load in hardware threads, by host ID or instance ID.
#[derive(Debug, Clone, Default)]
pub struct LoadHistory {
    last_at_s: i64,
    /// The keys are IDs as integers, because comparing `Uuid`s calls `memcmp`, which is slow in WebAssembly.
    series: BTreeMap<u128, VecDeque<f64>>,
    /// Each instance's last known host and, if it migrated there, the time of its arrival.
    locations: BTreeMap<u128, (Uuid, Option<i64>)>,
}

impl LoadHistory {
    /// Records the load of the reachable hosts. Only the first sample within a minute counts.
    pub fn record(&mut self, hosts: &[HostLoad], now_s: i64) {
        let minutes = (now_s - self.last_at_s) / i64::from(SAMPLE_INTERVAL_S);
        if !(0..=60).contains(&minutes) {
            // The clock was changed or this host was suspended, so the earlier samples cannot be aligned.
            self.series.clear();
        }
        for host in hosts {
            for instance in &host.instances {
                let location = self
                    .locations
                    .entry(instance.id.as_u128())
                    .or_insert((host.id, None));
                if location.0 != host.id {
                    *location = (host.id, Some(now_s));
                }
            }
        }
        let instances = hosts.iter().flat_map(|host| &host.instances);
        let mut existing: Vec<u128> = instances.map(|instance| instance.id.as_u128()).collect();
        existing.sort_unstable();
        self.locations.retain(|id, _| existing.binary_search(id).is_ok());
        if minutes < 1 && !self.series.is_empty() {
            return;
        }
        for series in self.series.values_mut() {
            // Pad every series, so that hosts and instances without a sample get a gap.
            series.extend(std::iter::repeat_n(
                UNMEASURED,
                usize::try_from(minutes).unwrap_or(1),
            ));
        }
        let mut set_latest = |id: Uuid, threads: f64| {
            let series = self
                .series
                .entry(id.as_u128())
                .or_insert_with(|| VecDeque::from([UNMEASURED]));
            if let Some(last) = series.back_mut() {
                *last = threads;
            }
        };
        for host in hosts {
            set_latest(host.id, host.cpu_threads);
            for instance in &host.instances {
                if let Some(threads) = instance.cpu_threads {
                    set_latest(instance.id, threads);
                }
            }
        }
        for series in self.series.values_mut() {
            series.drain(..series.len().saturating_sub(HISTORY_MINUTES_MAX));
        }
        self.series
            .retain(|_, series| series.iter().any(|value| *value >= 0.0));
        self.last_at_s = now_s;
    }

    /// Returns the load of a host or instance, or `None` if it has fewer than `minutes_min` samples.
    pub fn usage_of(&self, id: Uuid, minutes_min: usize) -> Option<UsageSeries> {
        self.recent_usage_of(id, minutes_min, HISTORY_MINUTES_MAX)
    }

    /// Like [`usage_of`](Self::usage_of), but returns only the last `minutes`.
    pub(super) fn recent_usage_of(
        &self,
        id: Uuid,
        minutes_min: usize,
        minutes: usize,
    ) -> Option<UsageSeries> {
        let series = self.series.get(&id.as_u128())?;
        self.has_samples(id, minutes_min).then(|| UsageSeries {
            last_at_s: self.last_at_s,
            step_s: SAMPLE_INTERVAL_S,
            values: series
                .range(series.len().saturating_sub(minutes)..)
                .copied()
                .collect(),
        })
    }

    pub(super) fn has_samples(&self, id: Uuid, minutes_min: usize) -> bool {
        let samples = self.series.get(&id.as_u128()).into_iter().flatten();
        samples.filter(|value| **value >= 0.0).take(minutes_min).count() == minutes_min
    }

    /// Returns when an instance arrived on its host, or `None` if no migration was observed.
    pub fn migrated_at_s(&self, instance: Uuid) -> Option<i64> {
        self.locations.get(&instance.as_u128())?.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: Uuid = Uuid::from_u128(7);

    fn host(id: u128, cpu_threads: f64, instances: &[Uuid]) -> HostLoad {
        let unmeasured = |id: &Uuid| InstanceLoad {
            id: *id,
            cpu_threads: None,
        };
        HostLoad {
            id: Uuid::from_u128(id),
            cpu_threads,
            instances: instances.iter().map(unmeasured).collect(),
        }
    }

    #[test]
    fn each_minute_counts_once_and_gaps_are_not_idle() {
        let (mut history, id) = (LoadHistory::default(), Uuid::from_u128(1));
        let mut record_at = |second: i64, threads| {
            history.record(&[host(1, threads, &[])], 1_000_000 + second);
            history.usage_of(id, 1).map(|series| series.values)
        };
        assert_eq!(record_at(0, 2.0), Some(vec![2.0]));
        assert_eq!(record_at(20, 4.0), Some(vec![2.0]));
        assert_eq!(record_at(60, 4.0), Some(vec![2.0, 4.0]));
        assert_eq!(
            record_at(240, 1.0),
            Some(vec![2.0, 4.0, UNMEASURED, UNMEASURED, 1.0])
        );
        assert_eq!(record_at(-9_000, 1.0), Some(vec![1.0]), "the clock was set back");
        assert_eq!(history.usage_of(id, 2), None);
    }

    #[test]
    fn host_change_is_recorded_as_migration() {
        let mut history = LoadHistory::default();
        history.record(&[host(1, 0.0, &[WEB]), host(2, 0.0, &[])], 1_000);
        assert_eq!(history.migrated_at_s(WEB), None);
        history.record(&[host(1, 0.0, &[]), host(2, 0.0, &[WEB])], 1_100);
        assert_eq!(history.migrated_at_s(WEB), Some(1_100));
        history.record(&[host(1, 0.0, &[])], 1_200);
        assert_eq!(history.migrated_at_s(WEB), None, "the instance was deleted");
    }
}
