//! Reconstructs recent CPU usage from the usage samples in an agent's event buffer.

use std::collections::HashMap;
use std::time::Duration;

use api::client::{Client, ClientError, EventStream, RequestContext};
use api::{EventBody, EventCursor, HostSnapshot, Timestamp};
use futures::StreamExt as _;
use planner::inventory::UsageSeries;
use uuid::Uuid;

/// Capacity of an agent's event buffer, and the limit on events read here.
const EVENTS_MAX: u64 = 4096;
/// Timeout for reading the history. Events received until then are still used.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Sample interval in the inventory. Agents sample every two seconds, which is finer than the planner needs.
const STEP_S: u32 = 60;
/// Marks a minute without samples.
const UNMEASURED: f64 = -1.0;

/// CPU samples, as pairs of Unix time in milliseconds and busy threads.
#[derive(Debug, Default)]
pub(super) struct CpuSamples(Vec<(i64, f64)>);

impl CpuSamples {
    fn push(&mut self, at: Timestamp, threads: f64) {
        self.0.push((at.unix_ms(), threads));
    }

    /// Returns per-minute means that end at the latest sample, or `None` if there are no samples.
    ///
    /// Samples dated after the latest one predate a backward clock step and are dropped. `clock_skew_ms` is
    /// subtracted to convert to the local clock.
    pub(super) fn to_series(&self, clock_skew_ms: i64) -> Option<UsageSeries> {
        let (newest_ms, _) = *self.0.last()?;
        let mut minutes: Vec<(f64, f64)> = Vec::new();
        for (at_ms, threads) in &self.0 {
            let Some(minute) = age_in_minutes(newest_ms, *at_ms) else {
                continue;
            };
            if minutes.len() <= minute {
                minutes.resize(minute + 1, (0.0, 0.0));
            }
            if let Some((sum, count)) = minutes.get_mut(minute) {
                *sum += threads;
                *count += 1.0;
            }
        }
        let mean = |(sum, count): (f64, f64)| if count > 0.0 { sum / count } else { UNMEASURED };
        Some(UsageSeries {
            last_at_s: newest_ms.saturating_sub(clock_skew_ms).div_euclid(1_000),
            step_s: STEP_S,
            values: minutes.into_iter().rev().map(mean).collect(),
        })
    }
}

/// Returns the age of a sample in full minutes, or `None` if it is outside the range of a series.
fn age_in_minutes(newest_ms: i64, at_ms: i64) -> Option<usize> {
    let age_ms = newest_ms.checked_sub(at_ms)?;
    let minute = usize::try_from(age_ms / (i64::from(STEP_S) * 1_000)).ok()?;
    (age_ms >= 0 && minute < UsageSeries::SAMPLES_MAX).then_some(minute)
}

/// Recent CPU usage of a host and its instances.
#[derive(Debug, Default)]
pub(super) struct UsageHistory {
    pub(super) host: CpuSamples,
    pub(super) instances: HashMap<Uuid, CpuSamples>,
}

impl UsageHistory {
    fn record(&mut self, body: &EventBody, threads: u32) {
        let EventBody::UsageSampled { host, instances } = body else {
            return;
        };
        let at = host.sampled_at;
        self.host.push(at, host.cpu_percent / 100.0 * f64::from(threads));
        for (id, usage) in instances {
            let samples = self.instances.entry(*id).or_default();
            samples.push(at, usage.cpu_percent / 100.0);
        }
    }
}

/// Reads the usage history from an agent. Failures are only logged, because the snapshot alone is enough for
/// planning.
pub(super) async fn read(client: &Client, context: &RequestContext, snapshot: &HostSnapshot) -> UsageHistory {
    let mut history = UsageHistory::default();
    let until = snapshot.cursor;
    let replay = async {
        let Some(events) = open_oldest_stream(client, context, until).await? else {
            return Ok(());
        };
        read_until(events, until, |body| history.record(body, snapshot.host.threads)).await
    };
    match tokio::time::timeout(READ_TIMEOUT, replay).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(
            host = snapshot.host.hostname,
            error = &error as &dyn std::error::Error,
            "cannot read the usage history"
        ),
        Err(_) => tracing::warn!(
            host = snapshot.host.hostname,
            "timed out reading the usage history"
        ),
    }
    if history.host.0.is_empty() {
        let usage = EventBody::UsageSampled {
            host: snapshot.usage.clone(),
            instances: (snapshot.instances.iter())
                .filter_map(|instance| Some((instance.id, instance.usage.clone()?)))
                .collect(),
        };
        history.record(&usage, snapshot.host.threads);
    }
    history
}

/// Opens an event stream near the oldest buffered event. The agent does not report which that is, so this
/// retries with newer cursors until one is accepted.
async fn open_oldest_stream(
    client: &Client,
    context: &RequestContext,
    until: EventCursor,
) -> Result<Option<EventStream>, ClientError> {
    let mut lookback = until.sequence.min(EVENTS_MAX);
    while lookback > 0 {
        let after = EventCursor {
            sequence: until.sequence - lookback,
            ..until
        };
        match client.events(context, after).await {
            Ok(events) => return Ok(Some(events)),
            Err(ClientError::Refused { error, .. }) if error.code == api::ErrorCode::EventsLost => {
                // Shrinking by a quarter loses at most a quarter of the history.
                lookback = lookback * 3 / 4;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

async fn read_until(
    mut events: EventStream,
    until: EventCursor,
    mut on_event: impl FnMut(&EventBody),
) -> Result<(), ClientError> {
    for _ in 0..EVENTS_MAX {
        let Some(event) = events.next().await else {
            return Ok(());
        };
        let event = event?;
        on_event(&event.body);
        if event.cursor >= until {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(values: &[(i64, f64)]) -> CpuSamples {
        CpuSamples(
            values
                .iter()
                .map(|(at_s, threads)| (at_s * 1_000, *threads))
                .collect(),
        )
    }

    #[test]
    fn series_averages_minutes_ending_at_latest_sample() {
        let series = samples(&[(0, 1.0), (30, 2.0), (61, 3.0), (100, 5.0)])
            .to_series(0)
            .unwrap();
        assert_eq!((series.last_at_s, series.step_s), (100, 60));
        assert_eq!(series.values, [1.5, 4.0]);
        let skewed = samples(&[(7_300, 3.0)]).to_series(7_200_000).unwrap();
        assert_eq!(skewed.last_at_s, 100);
    }

    #[test]
    fn minute_without_samples_is_unmeasured_not_idle() {
        let series = samples(&[(0, 1.0), (200, 2.0)]).to_series(0).unwrap();
        assert_eq!(series.values, [1.0, -1.0, -1.0, 2.0]);
        assert_eq!(series.measured().collect::<Vec<_>>(), [1.0, 2.0]);
    }

    #[test]
    fn samples_before_backward_clock_step_are_dropped() {
        let series = samples(&[(5_000, 9.0), (10, 1.0), (20, 3.0)])
            .to_series(0)
            .unwrap();
        assert_eq!((series.last_at_s, series.values), (20, vec![2.0]));
    }

    #[test]
    fn forward_clock_jump_does_not_inflate_series() {
        let series = samples(&[(0, 1.0), (2_000_000_000, 2.0)]).to_series(0).unwrap();
        assert_eq!(series.values, [2.0]);
        let extremes = CpuSamples(vec![(i64::MIN, 1.0), (i64::MAX, 2.0)]);
        assert_eq!(extremes.to_series(0).unwrap().values, [2.0]);
        assert!(CpuSamples::default().to_series(0).is_none());
    }
}
