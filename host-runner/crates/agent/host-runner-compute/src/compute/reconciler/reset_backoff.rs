//! Reset loop detection. A guest that resets itself is relaunched immediately; one that keeps resetting
//! during boot is delayed with exponential backoff and finally marked as failed.

use std::time::Duration;

/// Uptime after which a guest counts as booted, and its reset as an ordinary reboot.
pub const STABLE_UPTIME: Duration = Duration::from_secs(60);
/// Consecutive early resets that cause no delay: setting up a system may take two reboots within a minute.
const MAX_UNDELAYED_RESETS: u32 = 2;
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Consecutive early resets after which the guest is marked as failed.
pub const MAX_EARLY_RESETS: u32 = 8;

/// Counts the consecutive early resets within one power-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResetStreak {
    /// The power-on request that the streak belongs to. A new request starts a new streak.
    run: u32,
    count: u32,
    /// Whether the guest has reset at all, early or not.
    has_reset: bool,
    /// Time of the last reset, on the worker's monotonic clock.
    last_reset_at: Duration,
}

/// What to do after a guest has reset itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetAction {
    /// Relaunch the guest now.
    Relaunch,
    /// Relaunch the guest after this delay.
    Wait(Duration),
    /// Mark the guest as failed, because it never finishes booting.
    Fail,
}

impl ResetStreak {
    /// Records a reset. `uptime` is unknown if a previous agent powered the guest on; that counts as an
    /// ordinary reboot.
    pub fn record(&mut self, run: u32, uptime: Option<Duration>, now: Duration) {
        let early = uptime.is_some_and(|uptime| uptime < STABLE_UPTIME);
        let previous_count = if self.run == run { self.count } else { 0 };
        *self = Self {
            run,
            count: if early {
                previous_count.saturating_add(1)
            } else {
                0
            },
            has_reset: true,
            last_reset_at: now,
        };
    }

    /// Returns whether the guest has reset itself during power-on `run`.
    pub fn has_reset_during(self, run: u32) -> bool {
        self.has_reset && self.run == run
    }

    /// Returns the action for power-on `run`.
    pub fn next_action(self, run: u32, now: Duration) -> ResetAction {
        if self.run != run || self.count <= MAX_UNDELAYED_RESETS {
            return ResetAction::Relaunch;
        }
        if self.count >= MAX_EARLY_RESETS {
            return ResetAction::Fail;
        }
        let backoff = Duration::from_secs(1 << (self.count - MAX_UNDELAYED_RESETS - 1).min(16));
        let remaining = (self.last_reset_at + backoff.min(MAX_BACKOFF)).saturating_sub(now);
        if remaining.is_zero() {
            ResetAction::Relaunch
        } else {
            ResetAction::Wait(remaining)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Resets the guest one second after each launch until it fails, and returns the delay before each
    /// relaunch.
    fn reset_until_failed(streak: &mut ResetStreak, now: &mut Duration) -> Vec<Duration> {
        let mut delays = Vec::new();
        loop {
            *now += SECOND;
            streak.record(1, Some(SECOND), *now);
            match streak.next_action(1, *now) {
                ResetAction::Fail => return delays,
                ResetAction::Relaunch => delays.push(Duration::ZERO),
                ResetAction::Wait(remaining) => {
                    assert_eq!(
                        streak.next_action(1, *now + remaining / 2),
                        ResetAction::Wait(remaining / 2)
                    );
                    *now += remaining;
                    assert_eq!(streak.next_action(1, *now), ResetAction::Relaunch);
                    delays.push(remaining);
                }
            }
        }
    }

    #[test]
    fn reset_loop_backs_off_exponentially_then_fails() {
        let (mut streak, mut now) = (ResetStreak::default(), Duration::ZERO);
        let delays = reset_until_failed(&mut streak, &mut now);
        assert_eq!(
            delays.iter().map(Duration::as_secs).collect::<Vec<_>>(),
            [0, 0, 1, 2, 4, 8, 16]
        );
    }

    #[test]
    fn reboot_after_stable_uptime_is_never_delayed() {
        let mut streak = ResetStreak::default();
        for day in 1..100 {
            let now = Duration::from_secs(86_400 * day);
            streak.record(1, Some(STABLE_UPTIME), now);
            assert_eq!(streak.next_action(1, now), ResetAction::Relaunch);
            assert!(streak.has_reset_during(1) && !streak.has_reset_during(2));
        }
        assert!(!ResetStreak::default().has_reset_during(0));
    }

    #[test]
    fn stable_or_unknown_uptime_ends_the_streak() {
        for uptime in [Some(STABLE_UPTIME), None] {
            let (mut streak, mut now) = (ResetStreak::default(), Duration::ZERO);
            reset_until_failed(&mut streak, &mut now);
            streak.record(1, uptime, now);
            assert_eq!(streak.next_action(1, now), ResetAction::Relaunch);
            assert_eq!(reset_until_failed(&mut streak, &mut now).len(), 7, "{uptime:?}");
        }
    }

    #[test]
    fn new_power_on_starts_a_new_streak() {
        let (mut streak, mut now) = (ResetStreak::default(), Duration::ZERO);
        reset_until_failed(&mut streak, &mut now);
        assert_eq!(streak.next_action(1, now), ResetAction::Fail);
        assert_eq!(streak.next_action(2, now), ResetAction::Relaunch);
        streak.record(2, Some(SECOND), now);
        assert_eq!(streak.next_action(2, now), ResetAction::Relaunch);
    }
}
