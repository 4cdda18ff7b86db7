//! I/O rate limiting: token buckets for bytes and operations, and a timer that wakes a throttled device.
//!
//! The buckets are pure and take the time as an argument. [`RateLimiter`] adds the clock.

use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use vmm_sys_util::timerfd::TimerFd;

use crate::config::{BucketConfig, RateLimits};
use crate::devices::event_loop::EventSource;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Longest timer delay before the buckets are checked again.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(60);
/// Shortest timer delay. Anything less would let a throttled guest cause a timer storm.
const TIMER_DELAY_MIN: Duration = Duration::from_micros(100);

/// A token bucket that refills at a constant rate up to its burst size.
///
/// A request is granted if the bucket has enough tokens or is full. A request larger than the burst therefore
/// waits no longer than one of the burst size, and leaves a debt that later refills repay. No request
/// starves, and no time window grants more than `max(burst, largest request) + per_second * window`.
///
/// The arithmetic is exact: the balance is in billionths of a token, so each nanosecond adds `per_second`.
#[derive(Debug, Clone)]
pub struct TokenBucket {
    per_second: i128,
    burst: i128,
    /// In billionths of a token. Negative while the bucket is in debt.
    balance: i128,
    /// Time of the last refill.
    last_refill: Duration,
}

impl TokenBucket {
    /// Creates a full bucket. `now` is measured from any fixed epoch.
    ///
    /// A rate of 0 is treated as 1, because a disk that never responds would hang the guest rather than
    /// throttle it.
    pub fn new(config: BucketConfig, now: Duration) -> Self {
        let burst = i128::from(config.burst) * NANOS_PER_SECOND;
        Self {
            per_second: i128::from(config.per_second.max(1)),
            burst,
            balance: burst,
            last_refill: now,
        }
    }

    /// Returns the time until `tokens` are available, or zero if they are available now. A clock that stalls
    /// or runs backwards adds no tokens.
    pub fn time_until_available(&mut self, tokens: u64, now: Duration) -> Duration {
        self.refill(now);
        let missing = self.required_balance(tokens) - self.balance;
        if missing <= 0 {
            return Duration::ZERO;
        }
        let nanos = (missing - 1) / self.per_second + 1;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Removes `tokens` even if the balance becomes negative. Check
    /// [`time_until_available`](Self::time_until_available) first.
    fn consume(&mut self, tokens: u64) {
        self.balance -= i128::from(tokens) * NANOS_PER_SECOND;
    }

    fn required_balance(&self, tokens: u64) -> i128 {
        (i128::from(tokens) * NANOS_PER_SECOND).min(self.burst)
    }

    fn refill(&mut self, now: Duration) {
        let Some(elapsed) = now.checked_sub(self.last_refill) else {
            return;
        };
        let nanos = i128::try_from(elapsed.as_nanos()).unwrap_or(i128::MAX);
        let added = nanos.saturating_mul(self.per_second);
        self.balance = self.balance.saturating_add(added).min(self.burst);
        self.last_refill = now;
    }
}

/// A device's byte and operation buckets. Either may be absent, meaning no limit.
#[derive(Debug, Clone)]
pub struct TokenBuckets {
    bytes: Option<TokenBucket>,
    operations: Option<TokenBucket>,
}

impl TokenBuckets {
    /// Creates full buckets at time `now`.
    pub fn new(limits: &RateLimits, now: Duration) -> Self {
        Self {
            bytes: limits.bytes.map(|config| TokenBucket::new(config, now)),
            operations: limits.operations.map(|config| TokenBucket::new(config, now)),
        }
    }

    /// Consumes from both buckets or from neither. On failure, returns the time until both have enough
    /// tokens.
    pub fn try_consume(&mut self, operations: u64, bytes: u64, now: Duration) -> Result<(), Duration> {
        let waits = [
            self.bytes
                .as_mut()
                .map(|bucket| bucket.time_until_available(bytes, now)),
            self.operations
                .as_mut()
                .map(|bucket| bucket.time_until_available(operations, now)),
        ];
        let wait = waits.into_iter().flatten().max().unwrap_or_default();
        if !wait.is_zero() {
            return Err(wait);
        }
        if let Some(bucket) = &mut self.bytes {
            bucket.consume(bytes);
        }
        if let Some(bucket) = &mut self.operations {
            bucket.consume(operations);
        }
        Ok(())
    }
}

/// Rate limiter of a device: token buckets with a clock and a wake-up timer.
///
/// A device calls [`try_consume`](Self::try_consume) before each operation. If that returns `false`, the
/// device leaves the remaining work in the virtqueue or socket and continues when
/// [`event_source`](Self::event_source) fires. A limiter without limits has no timer and never reads the
/// clock.
#[derive(Debug)]
pub struct RateLimiter {
    state: Option<LimiterState>,
}

#[derive(Debug)]
struct LimiterState {
    buckets: TokenBuckets,
    epoch: Instant,
    timer: TimerFd,
}

impl RateLimiter {
    /// Creates a limiter with full buckets. Fails if the timer cannot be created.
    pub fn new(limits: &RateLimits) -> io::Result<Self> {
        if limits.bytes.is_none() && limits.operations.is_none() {
            return Ok(Self { state: None });
        }
        let timer = TimerFd::new().map_err(io::Error::from)?;
        Ok(Self {
            state: Some(LimiterState {
                buckets: TokenBuckets::new(limits, Duration::ZERO),
                epoch: Instant::now(),
                timer,
            }),
        })
    }

    /// Consumes tokens for `operations` requests totalling `bytes`. If the limit is exceeded, arms the timer
    /// and returns `false`.
    pub fn try_consume(&mut self, operations: u64, bytes: u64) -> bool {
        let Some(state) = &mut self.state else {
            return true;
        };
        let now = state.epoch.elapsed();
        match state.buckets.try_consume(operations, bytes, now) {
            Ok(()) => true,
            Err(wait) => {
                let armed = state
                    .timer
                    .reset(wait.clamp(TIMER_DELAY_MIN, TIMER_DELAY_MAX), None);
                // Without a timer the device would never wake, so fail open rather than hang the guest.
                armed.is_err()
            }
        }
    }

    /// Returns the event source that fires when tokens are available again, or `None` if there are no limits.
    /// It is edge-triggered, with one edge each time the timer is armed, and need not be read.
    pub fn event_source(&self, token: u32) -> Option<EventSource> {
        self.state.as_ref().map(|state| EventSource {
            fd: state.timer.as_raw_fd(),
            token,
            edge_triggered: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bucket(per_second: u64, burst: u64) -> TokenBucket {
        TokenBucket::new(BucketConfig { per_second, burst }, Duration::ZERO)
    }

    fn try_consume(bucket: &mut TokenBucket, tokens: u64, now: Duration) -> bool {
        let granted = bucket.time_until_available(tokens, now).is_zero();
        if granted {
            bucket.consume(tokens);
        }
        granted
    }

    fn limits(bytes: Option<(u64, u64)>, operations: Option<(u64, u64)>) -> RateLimits {
        let config = |(per_second, burst)| BucketConfig { per_second, burst };
        RateLimits {
            bytes: bytes.map(config),
            operations: operations.map(config),
        }
    }

    proptest! {
        #[test]
        fn no_window_exceeds_burst_plus_refill(
            per_second in 1_u64..1_000_000_000, burst in 0_u64..1_000_000,
            requests in prop::collection::vec((0_u64..50_000_000, 0_u64..2_000_000), 1..60),
        ) {
            let mut bucket = bucket(per_second, burst);
            let mut now = Duration::ZERO;
            let mut granted = Vec::new();
            for (nanos, tokens) in requests {
                now += Duration::from_nanos(nanos);
                if try_consume(&mut bucket, tokens, now) {
                    granted.push((now, tokens));
                }
            }
            for (from, (start, _)) in granted.iter().enumerate() {
                let (mut sum, mut largest) = (0_u128, 0);
                for (end, tokens) in &granted[from..] {
                    sum += u128::from(*tokens);
                    largest = largest.max(*tokens);
                    let billionths = end.saturating_sub(*start).as_nanos() * u128::from(per_second);
                    prop_assert!((sum - u128::from(burst.max(largest)).min(sum)) * 1_000_000_000 <= billionths);
                }
            }
        }

        #[test]
        fn request_succeeds_after_reported_wait(
            per_second in 0_u64..u64::MAX, burst: u64, earlier in prop::collection::vec(any::<u32>(), 0..5), tokens: u32,
        ) {
            let mut bucket = bucket(per_second, burst);
            let mut now = Duration::ZERO;
            for tokens in earlier.into_iter().chain([tokens]) {
                let wait = bucket.time_until_available(tokens.into(), now);
                now += wait;
                prop_assert!(try_consume(&mut bucket, tokens.into(), now));
            }
        }

        #[test]
        fn reported_wait_is_minimal(per_second in 1_u64..u64::MAX, burst in 1_u64..u64::MAX, first in 1_u64.., second in 1_u64..) {
            let mut bucket = bucket(per_second, burst);
            bucket.consume(first);
            let wait = bucket.time_until_available(second, Duration::ZERO);
            if let Some(sooner) = wait.checked_sub(Duration::from_nanos(1)) && wait < Duration::from_nanos(u64::MAX) {
                prop_assert!(!bucket.time_until_available(second, sooner).is_zero());
            }
        }

        #[test]
        fn arbitrary_times_and_amounts_do_not_panic(
            per_second: u64, burst: u64, requests in prop::collection::vec((any::<u64>(), any::<u64>()), 0..50),
        ) {
            let mut buckets = TokenBuckets::new(&limits(Some((per_second, burst)), Some((per_second, burst))), Duration::ZERO);
            for (seconds, amount) in requests {
                let _granted = buckets.try_consume(amount, amount, Duration::from_secs(seconds));
            }
        }

        #[test]
        fn stalled_or_reversed_clock_adds_no_tokens(
            burst in 1_u64..10_000, requests in prop::collection::vec((0_u64..1000, 1_u64..500), 1..100),
        ) {
            let start = Duration::from_secs(1000);
            let mut bucket = TokenBucket::new(BucketConfig { per_second: 1_000_000, burst }, start);
            let (mut sum, mut largest) = (0, 0);
            for (rewind, tokens) in requests {
                if try_consume(&mut bucket, tokens, start.saturating_sub(Duration::from_secs(rewind))) {
                    sum += tokens;
                    largest = largest.max(tokens);
                }
            }
            prop_assert!(sum <= burst.max(largest));
        }
    }

    #[test]
    fn oversized_request_is_granted_and_repaid_later() {
        let mut bucket = bucket(100, 10);
        assert!(try_consume(&mut bucket, 110, Duration::ZERO));
        assert_eq!(
            bucket.time_until_available(1, Duration::ZERO),
            Duration::from_millis(1010)
        );
        assert!(!try_consume(&mut bucket, 1, Duration::from_millis(1009)));
        assert!(try_consume(&mut bucket, 1, Duration::from_millis(1010)));
    }

    #[test]
    fn consumes_from_both_buckets_or_neither() {
        let mut buckets = TokenBuckets::new(&limits(Some((1000, 1000)), Some((1, 1))), Duration::ZERO);
        assert_eq!(buckets.try_consume(1, 600, Duration::ZERO), Ok(()));
        assert_eq!(
            buckets.try_consume(1, 400, Duration::ZERO),
            Err(Duration::from_secs(1))
        );
        // The rejected request did not consume its byte tokens.
        assert_eq!(buckets.try_consume(0, 400, Duration::ZERO), Ok(()));
    }

    #[test]
    fn unlimited_limiter_grants_everything_without_timer() {
        let mut limiter = RateLimiter::new(&RateLimits::default()).unwrap();
        assert!(limiter.try_consume(u64::MAX, u64::MAX));
        assert!(limiter.event_source(1).is_none());
    }

    #[test]
    fn timer_fires_when_tokens_are_available() {
        use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
        let mut limiter = RateLimiter::new(&limits(None, Some((200, 1)))).unwrap();
        let source = limiter.event_source(7).unwrap();
        assert_eq!((source.token, source.edge_triggered), (7, true));
        let epoll = Epoll::new().unwrap();
        let event = EpollEvent::new(EventSet::IN | EventSet::EDGE_TRIGGERED, 7);
        epoll.ctl(ControlOperation::Add, source.fd, event).unwrap();
        assert!(limiter.try_consume(1, 0));
        for _ in 0..3 {
            assert!(!limiter.try_consume(1, 0));
            assert_eq!(epoll.wait(10_000, &mut [EpollEvent::default()]).unwrap(), 1);
            assert!(limiter.try_consume(1, 0));
        }
    }
}
