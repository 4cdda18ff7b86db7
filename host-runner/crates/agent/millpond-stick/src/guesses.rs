//! Limits how fast the words can be guessed.
//!
//! Each address has its own allowance, so that a stranger's guesses do not lock the administrator out. All of them together
//! get 26 guesses a second, which finds the words after 10,000 years on average.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

const ALLOWANCE: u32 = 10;
const REFILL_INTERVAL: Duration = Duration::from_secs(10);
const ADDRESSES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Guesses {
    /// When each address has its whole allowance again.
    refilled_at: HashMap<IpAddr, Instant>,
}

impl Guesses {
    /// Returns whether `peer` may guess now, and counts that guess.
    pub fn take(&mut self, peer: IpAddr, now: Instant) -> bool {
        self.refilled_at.retain(|_, at| *at > now);
        if self.refilled_at.len() >= ADDRESSES_MAX && !self.refilled_at.contains_key(&peer) {
            return false;
        }

        let refilled_at = self.refilled_at.entry(peer).or_insert(now);
        let is_allowed = *refilled_at + REFILL_INTERVAL <= now + REFILL_INTERVAL * ALLOWANCE;
        if is_allowed {
            *refilled_at += REFILL_INTERVAL;
        }
        is_allowed
    }

    /// Gives back a guess that was right. The wrong ones before it still count.
    pub fn refund(&mut self, peer: IpAddr) {
        if let Some(refilled_at) = self.refilled_at.get_mut(&peer) {
            *refilled_at = refilled_at.checked_sub(REFILL_INTERVAL).unwrap_or(*refilled_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn peer(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    fn exhaust(guesses: &mut Guesses, peer: IpAddr, now: Instant) -> usize {
        (0..100).filter(|_| guesses.take(peer, now)).count()
    }

    #[test]
    fn wrong_guesses_slow_down_only_their_address() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());

        assert_eq!(exhaust(&mut guesses, peer(1), now), 10);
        assert_eq!(exhaust(&mut guesses, peer(1), now + REFILL_INTERVAL * 3), 3);
        assert!(guesses.take(peer(2), now + REFILL_INTERVAL * 3));
    }

    #[test]
    fn right_guesses_cost_nothing_and_forgive_nothing() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());
        assert!((0..4).all(|_| guesses.take(peer(1), now)));

        for _ in 0..100 {
            assert!(guesses.take(peer(1), now));
            guesses.refund(peer(1));
        }
        assert_eq!(exhaust(&mut guesses, peer(1), now), 6);
    }

    #[test]
    fn changing_addresses_gains_a_bounded_number() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());

        let allowed = (0..5_000)
            .filter(|number| guesses.take(peer(*number), now))
            .count();
        assert_eq!(allowed, ADDRESSES_MAX);
        assert!(guesses.take(peer(9_999), now + REFILL_INTERVAL));
    }
}
