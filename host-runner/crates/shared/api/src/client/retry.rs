//! Repeats an operation that fails for a transient reason.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// A bounded number of attempts with a fixed delay between them. For a delay that grows, see
/// [`Backoff`](super::Backoff).
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    limit: Limit,
    delay: Duration,
}

#[derive(Debug, Clone, Copy)]
enum Limit {
    Attempts(u32),
    Deadline(Instant),
}

impl Retry {
    /// Gives up after `count` attempts, including the first.
    pub const fn attempts(count: u32, delay: Duration) -> Self {
        Self {
            limit: Limit::Attempts(count),
            delay,
        }
    }

    /// Gives up when an attempt fails at or after `deadline`. An attempt is never interrupted.
    pub fn until(deadline: Instant, delay: Duration) -> Self {
        Self {
            limit: Limit::Deadline(deadline),
            delay,
        }
    }

    /// Runs `attempt` at least once. Returns its first success, its first error that is not transient, or the
    /// last error.
    pub async fn run<T, E, F>(
        self,
        mut attempt: impl FnMut() -> F,
        is_transient: impl Fn(&E) -> bool,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut attempts = 0_u32;
        loop {
            attempts = attempts.saturating_add(1);
            match attempt().await {
                Err(error) if is_transient(&error) && self.allows_more_than(attempts) => {}
                result => return result,
            }
            sleep(self.delay).await;
        }
    }

    fn allows_more_than(&self, attempts: u32) -> bool {
        match self.limit {
            Limit::Attempts(count) => attempts < count,
            Limit::Deadline(deadline) => Instant::now() < deadline,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(2);

    /// Plays back `results`, in which only "busy" is transient. Returns the outcome and the seconds it took.
    async fn play(retry: Retry, results: &[Result<(), &'static str>]) -> (Result<(), &'static str>, u64) {
        let (started, mut results) = (Instant::now(), results.iter());
        let attempt = || std::future::ready(*results.next().unwrap());
        let result = retry.run(attempt, |error| *error == "busy").await;
        (result, started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn stops_at_success_or_permanent_error() {
        let retry = Retry::attempts(9, DELAY);
        assert_eq!(play(retry, &[Err("busy"), Ok(())]).await, (Ok(()), 2));
        assert_eq!(play(retry, &[Err("busy"), Err("gone")]).await, (Err("gone"), 2));
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_at_the_limit_without_a_final_delay() {
        let busy = [Err("busy"); 9];
        assert_eq!(play(Retry::attempts(3, DELAY), &busy).await, (Err("busy"), 4));
        let retry = Retry::until(Instant::now() + Duration::from_secs(5), DELAY);
        assert_eq!(play(retry, &busy).await, (Err("busy"), 6));
        assert_eq!(play(retry, &busy).await, (Err("busy"), 0));
    }
}
