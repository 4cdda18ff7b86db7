//! Switches a host between the long leases of normal failover and the short ones of fast failover. Pure.
//!
//! Announcing the short delay promises that no lease outlasts it. Two things could break that promise:
//!
//! - A long lease that was granted earlier. The announcement waits until those are about to expire.
//! - A delayed announcement that reaches etcd after the next long lease. Announcements are therefore conditional on the
//!   revision of the host's epoch key, and the host rewrites that key before it takes a long lease again.

use std::time::Duration;

use planner::ha::{FAST_LEASE_DURATION, LEASE_DURATION};

/// What a heartbeat writes besides itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaceWrite {
    Nothing,
    Announce,
    /// Voids the announcements that may be under way.
    Retract,
}

/// The default assumes the worst of the previous agent process.
#[derive(Debug, Default)]
pub struct Pace {
    long_lease_expiry: Option<Duration>,
    has_retracted: bool,
}

impl Pace {
    /// Returns the lease expiry and the write for a heartbeat that is about to be sent.
    pub fn next(&mut self, is_fast: bool, now: Duration) -> (Duration, PaceWrite) {
        let (long, short) = (now + LEASE_DURATION, now + FAST_LEASE_DURATION);

        if !is_fast {
            self.long_lease_expiry = Some(long);
            return (
                long,
                if self.has_retracted {
                    PaceWrite::Nothing
                } else {
                    PaceWrite::Retract
                },
            );
        }

        // From here on an announcement may be under way, so the next long lease must retract again.
        self.has_retracted = false;
        let may_announce = *self.long_lease_expiry.get_or_insert(long) <= short;
        (
            short,
            if may_announce {
                PaceWrite::Announce
            } else {
                PaceWrite::Nothing
            },
        )
    }

    /// Records that the cluster store has accepted the heartbeat.
    pub fn acknowledge(&mut self, write: PaceWrite) {
        self.has_retracted |= write == PaceWrite::Retract;
    }
}

#[cfg(test)]
mod tests {
    use super::PaceWrite::{Announce, Nothing, Retract};
    use super::*;

    #[test]
    fn no_long_lease_overlaps_an_announcement() {
        let mut pace = Pace::default();
        for (now_s, is_fast, is_accepted, expiry_s, write) in [
            (0, true, true, 6, Nothing),
            (6, true, false, 12, Announce),
            (7, false, false, 19, Retract),
            (8, false, true, 20, Retract),
            (10, false, true, 22, Nothing),
            (15, true, true, 21, Nothing),
            (16, true, true, 22, Announce),
            (17, false, true, 29, Retract),
        ] {
            assert_eq!(
                pace.next(is_fast, Duration::from_secs(now_s)),
                (Duration::from_secs(expiry_s), write)
            );
            if is_accepted {
                pace.acknowledge(write);
            }
        }
    }
}
