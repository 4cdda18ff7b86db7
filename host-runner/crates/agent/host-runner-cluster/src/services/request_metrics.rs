//! Request rate and response time of each service member, derived from HAProxy's counters. These feed
//! autoscaling. The caller supplies the time.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use super::load_balancer::MemberStats;

/// Averaging window. A shorter one would be noisy, and every change is published to clients.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// How long the counter of a member that is not reported healthy is retained. HAProxy rechecks all members
/// whenever one is added.
const COUNTER_RETENTION: Duration = Duration::from_secs(30);

/// Request load on one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberLoad {
    pub requests_per_min: Option<u32>,
    /// Average time to the start of its recent responses.
    pub response_ms: Option<u32>,
}

/// Request counters of all members, by instance ID.
#[derive(Debug, Default)]
pub struct RequestMetrics(BTreeMap<Uuid, RequestCounter>);

#[derive(Debug, Clone, Copy)]
struct RequestCounter {
    window_start: Duration,
    requests_at_start: u64,
    load: MemberLoad,
    last_seen: Duration,
}

impl RequestMetrics {
    /// Records HAProxy's current counters for the healthy members.
    pub fn record(&mut self, stats: &[MemberStats], now: Duration) {
        self.0
            .retain(|_, counter| now.saturating_sub(counter.last_seen) < COUNTER_RETENTION);
        for stats in stats {
            let initial = RequestCounter {
                window_start: now,
                requests_at_start: stats.requests,
                load: MemberLoad::default(),
                last_seen: now,
            };
            let counter = self.0.entry(stats.member).or_insert(initial);
            counter.last_seen = now;
            if stats.requests < counter.requests_at_start {
                // HAProxy has reset its counters.
                (counter.window_start, counter.requests_at_start) = (now, stats.requests);
            }
            let millis = now.saturating_sub(counter.window_start).as_millis();
            if millis < RATE_WINDOW.as_millis() {
                continue;
            }
            let requests = u128::from(stats.requests - counter.requests_at_start);
            let per_min = u32::try_from(requests * 60_000 / millis).unwrap_or(u32::MAX);
            // A long-running request counts as load too.
            let per_min = per_min.max(u32::from(stats.is_busy));
            counter.load = MemberLoad {
                requests_per_min: Some(per_min),
                // Without recent requests, HAProxy's average is stale.
                response_ms: stats.response_ms.filter(|_| per_min > 0),
            };
            (counter.window_start, counter.requests_at_start) = (now, stats.requests);
        }
    }

    /// Returns a member's load in the last complete window.
    pub fn load_of(&self, member: Uuid) -> MemberLoad {
        self.0
            .get(&member)
            .map_or_else(MemberLoad::default, |counter| counter.load)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_rate_is_windowed_and_survives_counter_reset() {
        let (mut metrics, member) = (RequestMetrics::default(), Uuid::from_u128(1));
        let mut rate_at = |second: u64, requests: u64| {
            let stats = MemberStats {
                backend: Uuid::nil(),
                member,
                is_standby: false,
                requests,
                response_ms: Some(12),
                is_busy: false,
            };
            metrics.record(&[stats], Duration::from_secs(second));
            metrics.load_of(member).requests_per_min
        };
        assert_eq!([rate_at(0, 500), rate_at(9, 590)], [None, None]);
        assert_eq!(rate_at(10, 600), Some(600));
        assert_eq!(
            rate_at(19, 600),
            Some(600),
            "the rate holds until the next measurement"
        );
        assert_eq!(rate_at(20, 600), Some(0));
        assert_eq!([rate_at(25, 7), rate_at(35, 17)], [Some(0), Some(60)]);
        metrics.record(&[], Duration::from_secs(40));
        assert_eq!(
            metrics.load_of(member).requests_per_min,
            Some(60),
            "the counter is retained during a recheck"
        );
        metrics.record(&[], Duration::from_secs(70));
        assert_eq!(metrics.load_of(member), MemberLoad::default());
    }
}
