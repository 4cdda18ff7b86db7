//! A rate limiter shared fairly by all queue pairs of a device, for one direction.
//!
//! Throttled pairs wait in FIFO order, and no pair may bypass them. Otherwise a pair with small frames, for
//! which there are always enough tokens, could starve a pair with large frames.

use std::collections::VecDeque;

use crate::devices::rate_limit::RateLimiter;

/// A rate limiter and the queue pairs waiting for its tokens.
pub struct SharedRateLimiter {
    /// Its timer expires when the first waiter may retry.
    pub limiter: RateLimiter,
    waiters: VecDeque<usize>,
}

impl SharedRateLimiter {
    pub fn new(limiter: RateLimiter) -> Self {
        Self {
            limiter,
            waiters: VecDeque::new(),
        }
    }

    /// Returns `true` if no pair is waiting. Otherwise enqueues `pair` and returns `false`.
    pub fn admit_or_enqueue(&mut self, pair: usize) -> bool {
        if self.waiters.is_empty() {
            return true;
        }
        self.enqueue(pair);
        false
    }

    /// Adds `pair` to the back of the wait queue, unless it is already waiting.
    pub fn enqueue(&mut self, pair: usize) {
        if !self.waiters.contains(&pair) {
            self.waiters.push_back(pair);
        }
    }

    pub fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    /// Removes and returns the first waiter.
    pub fn dequeue(&mut self) -> Option<usize> {
        self.waiters.pop_front()
    }

    /// Puts `pair` back at the front after a retry that made no progress.
    pub fn requeue_front(&mut self, pair: usize) {
        self.waiters.push_front(pair);
    }

    /// Removes waiters whose pair index is `count` or higher.
    pub fn retain_below(&mut self, count: usize) {
        self.waiters.retain(|pair| *pair < count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RateLimits;

    fn unlimited() -> SharedRateLimiter {
        SharedRateLimiter::new(RateLimiter::new(&RateLimits::default()).unwrap())
    }

    #[test]
    fn waiters_are_served_in_fifo_order() {
        let mut shared = unlimited();
        assert!(shared.admit_or_enqueue(3), "no pair is waiting");
        shared.enqueue(3);
        assert!(!shared.admit_or_enqueue(1));
        assert!(
            !shared.admit_or_enqueue(3),
            "a waiting pair is not enqueued twice"
        );
        assert_eq!((shared.waiter_count(), shared.dequeue()), (2, Some(3)));
        shared.requeue_front(3);
        assert_eq!(
            (shared.dequeue(), shared.dequeue(), shared.dequeue()),
            (Some(3), Some(1), None)
        );
        assert!(shared.admit_or_enqueue(1));
    }

    #[test]
    fn deactivated_pairs_stop_waiting() {
        let mut shared = unlimited();
        for pair in [2, 0, 3] {
            shared.enqueue(pair);
        }
        shared.retain_below(2);
        assert_eq!((shared.dequeue(), shared.dequeue()), (Some(0), None));
    }
}
