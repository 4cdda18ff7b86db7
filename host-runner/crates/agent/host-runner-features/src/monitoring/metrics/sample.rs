//! Turns successive readings into samples. Durations come from the monotonic clock, so setting the wall clock
//! never distorts a rate.

use std::time::{Duration, Instant};

use api::{Metric, Mib};

use crate::sys::io_counters::ByteCounters;

/// Readings further apart than this yield no sample, because nobody knows when the activity took place.
const READING_GAP_MAX: Duration = Duration::from_secs(60);

/// The average of a metric over a short time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    pub metric: Metric,
    pub value: f64,
    pub duration: Duration,
}

/// Counters and the time at which they were read.
pub type CounterReading = (Instant, ByteCounters);

/// Everything that was read about a host or guest in one pass.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub at: Instant,
    /// Average since the previous reading.
    pub cpu_percent: f64,
    pub memory: Mib,
    pub disk: Option<CounterReading>,
    pub network: Option<CounterReading>,
}

impl Reading {
    /// Returns the samples for the time since `previous`.
    pub fn samples_since(&self, previous: &Self) -> Vec<Sample> {
        let mut samples = Vec::new();
        if let Some(duration) = interval(previous.at, self.at) {
            let gauges = [
                (Metric::Cpu, self.cpu_percent.clamp(0.0, 100.0)),
                (Metric::Memory, f64::from(self.memory.0)),
            ];
            samples.extend(gauges.map(|(metric, value)| Sample {
                metric,
                value,
                duration,
            }));
        }
        let disk = rates([Metric::DiskRead, Metric::DiskWrite], previous.disk, self.disk);
        let network = rates(
            [Metric::NetworkIn, Metric::NetworkOut],
            previous.network,
            self.network,
        );
        samples.extend(disk.into_iter().chain(network).flatten());
        samples
    }
}

fn interval(from: Instant, to: Instant) -> Option<Duration> {
    Some(to.saturating_duration_since(from)).filter(|time| !time.is_zero() && *time <= READING_GAP_MAX)
}

/// Returns the input and output rates between two readings, or `None` if a counter was reset in between.
#[expect(clippy::cast_precision_loss, reason = "a rate needs no more than 52 bits")]
fn rates(
    [input, output]: [Metric; 2],
    previous: Option<CounterReading>,
    current: Option<CounterReading>,
) -> Option<[Sample; 2]> {
    let ((from, before), (to, after)) = (previous?, current?);
    let duration = interval(from, to)?;
    let rate = |metric, bytes: u64| Sample {
        metric,
        value: bytes as f64 / duration.as_secs_f64(),
        duration,
    };
    Some([
        rate(input, after.input.checked_sub(before.input)?),
        rate(output, after.output.checked_sub(before.output)?),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(origin: Instant, second: u64, read_bytes: u64) -> Reading {
        let at = origin + Duration::from_secs(second);
        Reading {
            at,
            cpu_percent: 104.0,
            memory: Mib(64),
            disk: Some((at, ByteCounters::new(read_bytes, 0))),
            network: None,
        }
    }

    fn values(previous: &Reading, current: &Reading) -> Vec<(Metric, f64)> {
        let samples = current.samples_since(previous);
        samples
            .iter()
            .map(|sample| (sample.metric, sample.value))
            .collect()
    }

    const GAUGES: [(Metric, f64); 2] = [(Metric::Cpu, 100.0), (Metric::Memory, 64.0)];

    #[test]
    fn counters_become_rates_and_missing_counters_nothing() {
        let origin = Instant::now();
        let rates = [(Metric::DiskRead, 50.0), (Metric::DiskWrite, 0.0)];
        assert_eq!(
            values(&reading(origin, 0, 1_000), &reading(origin, 10, 1_500)),
            [GAUGES, rates].concat()
        );
    }

    #[test]
    fn reset_counter_yields_no_rate() {
        let origin = Instant::now();
        assert_eq!(
            values(&reading(origin, 0, 1_000), &reading(origin, 10, 10)),
            GAUGES
        );
    }

    #[test]
    fn repeated_counter_reading_is_not_mistaken_for_idleness() {
        let origin = Instant::now();
        let previous = reading(origin, 0, 1_000);
        let current = Reading {
            disk: previous.disk,
            ..reading(origin, 10, 0)
        };
        assert_eq!(values(&previous, &current), GAUGES);
    }

    #[test]
    fn long_interruption_stays_a_gap() {
        let origin = Instant::now();
        assert!(values(&reading(origin, 0, 0), &reading(origin, 61, 1_000)).is_empty());
    }
}
