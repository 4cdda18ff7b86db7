//! Adaptive batching: decides when the device thread yields the CPU so that the driver can queue more
//! requests.
//!
//! A request that hits the page cache completes before the driver has added the next one. Each request then
//! costs the guest a VM exit and an interrupt, and the device thread a sleep and a wake-up. A fast device can
//! thus have lower throughput than QEMU's, whose latency lets requests accumulate. If the vCPU and the device
//! thread share a CPU, the kick even preempts the driver. Yielding before the final ring check, with kicks
//! disabled, lets the driver queue all its requests, and one interrupt completes them. Decision record 0017
//! has the measurements.
//!
//! Yielding helps only if it lowers the time per request. A driver at queue depth 1 adds nothing, and a busy
//! guest or another VM on the same CPU keeps it for a full time slice. Yielding is therefore probed
//! periodically and continued only while it helps.
//!
//! ```text
//!                  probe helped
//!       .------------------------------.
//!       v                              |
//!    Batching --------------------> Backoff --.  probe missed: the interval
//!  (yields on     three misses         ^      |  until the next one doubles
//!   every pass)   in a row             '------'
//! ```

use std::time::{Duration, Instant};

/// Minimum and maximum number of passes between probes.
const PROBE_INTERVAL_MIN: u32 = 16;
const PROBE_INTERVAL_MAX: u32 = 1024;
/// Number of consecutive unhelpful yields after which batching stops.
const MISSES_MAX: u32 = 3;
/// A longer gap between two passes reflects an idle guest rather than request latency, and is not sampled.
const IDLE_THRESHOLD: Duration = Duration::from_millis(20);
/// Upper bound on the time spent yielding without a new request.
const YIELD_TIMEOUT_MAX: Duration = Duration::from_micros(500);
/// Each sample contributes one eighth to the baseline, an exponentially weighted average.
const BASELINE_WEIGHT: u32 = 8;

/// Clock and CPU scheduling functions, replaceable in tests.
pub struct SchedulerHooks {
    pub now: fn() -> Instant,
    /// Yields the CPU to other threads once.
    pub yield_now: Box<dyn FnMut() + Send>,
}

impl Default for SchedulerHooks {
    fn default() -> Self {
        Self {
            now: Instant::now,
            yield_now: Box::new(std::thread::yield_now),
        }
    }
}

/// Decides when to yield by comparing the time per request with and without yielding.
///
/// A pass is a scan of the rings that found requests. Its duration is measured up to the start of the next
/// pass, so it includes the guest's share of the work.
#[derive(Debug)]
pub struct AdaptiveBatching {
    state: BatchingState,
    last_pass: Option<QueuePass>,
    /// Average time per request in passes that do not yield. `None` until two such passes have run in a row.
    baseline: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchingState {
    /// Every pass yields.
    Batching { misses: u32 },
    /// Passes do not yield. The next probe is `remaining` passes away.
    Backoff { interval: u32, remaining: u32 },
}

#[derive(Debug, Clone, Copy)]
struct QueuePass {
    started: Instant,
    requests: u32,
    yielded: bool,
}

impl Default for AdaptiveBatching {
    fn default() -> Self {
        Self {
            state: BatchingState::Backoff {
                interval: PROBE_INTERVAL_MIN,
                remaining: PROBE_INTERVAL_MIN,
            },
            last_pass: None,
            baseline: None,
        }
    }
}

impl AdaptiveBatching {
    /// Records the start of a pass that found `requests` requests, at least one. Returns whether to yield
    /// now; if so, call [`record_added`](Self::record_added) afterwards.
    pub fn start_pass(&mut self, now: Instant, requests: u32) -> bool {
        let last_pass = self.last_pass.take();
        let elapsed = last_pass.map(|last_pass| now.saturating_duration_since(last_pass.started));
        if let (Some(last_pass), Some(elapsed)) =
            (last_pass, elapsed.filter(|elapsed| *elapsed < IDLE_THRESHOLD))
        {
            self.record_sample(last_pass.yielded, elapsed / last_pass.requests.max(1));
        }
        let should_yield = self.next_pass_yields();
        self.last_pass = Some(QueuePass {
            started: now,
            requests,
            yielded: should_yield,
        });
        should_yield
    }

    /// Returns how long to keep yielding without a new request: half the baseline time per request.
    pub fn yield_timeout(&self) -> Duration {
        (self.baseline.unwrap_or_default() / 2).min(YIELD_TIMEOUT_MAX)
    }

    /// Records how many requests the driver added during the yield.
    pub fn record_added(&mut self, requests: u32) {
        if requests == 0 {
            // The yield only wasted time, so the pass is not a useful sample.
            self.last_pass = None;
            self.record_miss();
        } else if let Some(last_pass) = &mut self.last_pass {
            last_pass.requests = last_pass.requests.saturating_add(requests);
        }
    }

    fn next_pass_yields(&mut self) -> bool {
        match &mut self.state {
            BatchingState::Batching { .. } => true,
            BatchingState::Backoff { remaining, .. } => {
                *remaining = remaining.saturating_sub(1);
                *remaining == 0 && self.baseline.is_some()
            }
        }
    }

    /// Records the time per request of a finished pass. Yielding must save at least one eighth; a smaller
    /// gain may be noise.
    fn record_sample(&mut self, yielded: bool, per_request: Duration) {
        match self.baseline {
            Some(baseline) if yielded && per_request <= baseline * 7 / 8 => {
                self.state = BatchingState::Batching { misses: 0 }
            }
            _ if yielded => self.record_miss(),
            Some(baseline) => {
                self.baseline = Some((baseline * (BASELINE_WEIGHT - 1) + per_request) / BASELINE_WEIGHT);
            }
            None => self.baseline = Some(per_request),
        }
    }

    fn record_miss(&mut self) {
        self.state = match self.state {
            BatchingState::Batching { misses } if misses + 1 < MISSES_MAX => {
                BatchingState::Batching { misses: misses + 1 }
            }
            BatchingState::Batching { .. } => BatchingState::Backoff {
                interval: PROBE_INTERVAL_MIN,
                remaining: PROBE_INTERVAL_MIN,
            },
            BatchingState::Backoff { interval, .. } => {
                let interval = interval.saturating_mul(2).min(PROBE_INTERVAL_MAX);
                BatchingState::Backoff {
                    interval,
                    remaining: interval,
                }
            }
        };
    }
}
