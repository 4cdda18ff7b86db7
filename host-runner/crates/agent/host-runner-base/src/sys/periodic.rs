//! The schedule of a periodic background job.
//!
//! A job is a loop that keeps its state in local variables:
//!
//! ```text
//! let mut schedule = Periodic::fixed_rate(PRUNE_INTERVAL, &cancel);
//! while schedule.next_pass().await {
//!     store.prune().await;
//! }
//! ```
//!
//! Cancellation ends the wait and lets a pass in progress finish. Wrap a pass that may be slow, and that is
//! safe to abandon, in [`CancellationToken::run_until_cancelled`].

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::sys::clock::time_lapse_interval;

/// A loop that runs until the agent stops. An `async fn` is compiled in the crate that polls it, so a loop is boxed to
/// keep its code in its own crate.
pub type BackgroundTask = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

/// Decides when a job runs its next pass. The first pass is due immediately.
#[derive(Debug)]
pub struct Periodic {
    ticks: Interval,
    /// Whether the interval counts from the end of a pass instead of its start.
    is_fixed_delay: bool,
    has_started: bool,
    cancel: CancellationToken,
}

impl Periodic {
    /// Starts a pass every `interval`, which must not be zero. A pass that overruns is followed by one
    /// immediate pass, never by a burst.
    pub fn fixed_rate(interval: Duration, cancel: &CancellationToken) -> Self {
        let longest = time_lapse_interval().unwrap_or(Duration::MAX);
        let mut ticks = tokio::time::interval(interval.min(longest));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            ticks,
            is_fixed_delay: false,
            has_started: false,
            cancel: cancel.clone(),
        }
    }

    /// Waits `interval`, which must not be zero, between the end of a pass and the start of the next.
    pub fn fixed_delay(interval: Duration, cancel: &CancellationToken) -> Self {
        Self {
            is_fixed_delay: true,
            ..Self::fixed_rate(interval, cancel)
        }
    }

    /// Waits one interval before the first pass.
    #[must_use]
    pub fn delay_first_pass(mut self) -> Self {
        self.ticks.reset();
        self
    }

    /// Waits until the next pass is due. Returns `false` once the job is cancelled.
    pub async fn next_pass(&mut self) -> bool {
        self.next_pass_or(std::future::pending::<()>()).await
    }

    /// Like [`next_pass`](Self::next_pass), but also starts a pass when `wake` completes. Such an extra pass
    /// does not shift a fixed-rate schedule.
    pub async fn next_pass_or(&mut self, wake: impl Future) -> bool {
        if std::mem::replace(&mut self.has_started, true) && self.is_fixed_delay {
            self.ticks.reset();
        }
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => false,
            _ = self.ticks.tick() => true,
            _ = wake => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep, sleep_until};

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    /// Runs passes of the given lengths and returns when each started, all in seconds.
    async fn start_times(mut schedule: Periodic, lengths: &[u64], mut wake_at: Option<u64>) -> Vec<u64> {
        let (origin, mut starts) = (Instant::now(), Vec::new());
        for &length in lengths {
            let wake = sleep_until(origin + Duration::from_secs(wake_at.unwrap_or(3600)));
            assert!(schedule.next_pass_or(wake).await);
            let start = origin.elapsed().as_secs();
            wake_at = wake_at.filter(|at| *at > start);
            starts.push(start);
            sleep(Duration::from_secs(length)).await;
        }
        starts
    }

    fn fixed_rate() -> Periodic {
        Periodic::fixed_rate(INTERVAL, &CancellationToken::new())
    }

    fn fixed_delay() -> Periodic {
        Periodic::fixed_delay(INTERVAL, &CancellationToken::new())
    }

    #[tokio::test(start_paused = true)]
    async fn fixed_rate_does_not_catch_up_after_an_overrun() {
        let starts = start_times(fixed_rate(), &[3, 35, 1, 1], None).await;
        assert_eq!(starts, [0, 10, 45, 55]);
    }

    #[tokio::test(start_paused = true)]
    async fn fixed_delay_counts_from_the_end_of_a_pass() {
        assert_eq!(start_times(fixed_delay(), &[3, 35, 1], None).await, [0, 13, 58]);
    }

    #[tokio::test(start_paused = true)]
    async fn first_pass_can_be_delayed() {
        let starts = start_times(fixed_delay().delay_first_pass(), &[3, 1], None).await;
        assert_eq!(starts, [10, 23]);
    }

    #[tokio::test(start_paused = true)]
    async fn wake_restarts_a_delay_but_does_not_shift_a_rate() {
        assert_eq!(start_times(fixed_rate(), &[1; 3], Some(4)).await, [0, 4, 10]);
        assert_eq!(start_times(fixed_delay(), &[1; 3], Some(4)).await, [0, 4, 15]);
    }

    #[tokio::test(start_paused = true)]
    async fn cancellation_ends_the_wait_and_overrides_a_due_pass() {
        let cancel = CancellationToken::new();
        let mut schedule = Periodic::fixed_rate(INTERVAL, &cancel).delay_first_pass();
        let started = Instant::now();
        let (is_due, ()) = tokio::join!(schedule.next_pass(), async {
            sleep(INTERVAL / 2).await;
            cancel.cancel();
        });
        assert!(!is_due && started.elapsed() < INTERVAL);
        sleep(INTERVAL).await;
        assert!(!schedule.next_pass_or(std::future::ready(())).await);
    }
}
