//! Decides whether time has really passed, on a host whose wall clock may jump.
//!
//! The wall clock is compared with the running time, which the kernel counts and nobody can set. Their difference,
//! the offset, changes only when the clock is set or the host was off. Its history is kept in `clock.json`.
//!
//! | Question | Function | A forward jump counts |
//! |---|---|---|
//! | Is this old enough to delete? | [`has_elapsed`], [`expiry_time`] | Once the whole period has run since |
//! | Has this date been reached? | [`trusted_now`] | After a day, or once other hosts [confirm] it |

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use api::Timestamp;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::sys::clock;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "clock.json";
const FORMAT_VERSION: u32 = 1;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Changes of the offset up to this size come from reading the two clocks one after the other.
const JITTER_MS: i64 = 2_000;
/// Corrections up to this size are trusted at once.
const TRUSTED_STEP_MS: i64 = 5 * 60 * 1000;
/// A gap of up to this length between two boots is trusted to be time that the host was off.
const TRUSTED_DOWNTIME_MS: i64 = 3 * DAY_MS;
/// How long the clock must keep a new setting before it is trusted.
const PROBATION_MS: i64 = DAY_MS;
const STEPS_MAX: usize = 64;
/// After a power cut, the running time since the last save counts as downtime, which only delays deletions.
const SAVE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The history of this process's clock; `None` until it is first read.
static HISTORY: Mutex<Option<ClockHistory>> = Mutex::new(None);

/// The wall clock and the time since boot at one moment, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Reading {
    wall_ms: i64,
    uptime_ms: i64,
}

impl Reading {
    fn take() -> Self {
        // Unlike `Instant`, this clock keeps counting while the host is suspended.
        let uptime = clock_gettime(ClockId::Boottime);
        let (wall_ms, uptime_ms) = (
            clock::now().unix_ms(),
            uptime.tv_sec * 1000 + uptime.tv_nsec / 1_000_000,
        );
        Self {
            wall_ms,
            uptime_ms: if clock::time_lapse_interval().is_some() {
                wall_ms
            } else {
                uptime_ms
            },
        }
    }
}

/// A change of the offset.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Step {
    /// The running time at which it was noticed.
    at_ms: i64,
    offset_before_ms: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClockHistory {
    version: u32,
    boot_id: String,
    /// The time since boot at the last reading.
    uptime_ms: i64,
    /// The running time at the last reading, over all boots.
    running_ms: i64,
    offset_ms: i64,
    /// Oldest first.
    steps: Vec<Step>,
    /// The running time at which the clock was last set back. Zero if that is not known to have happened.
    set_back_at_ms: i64,
    trusted_offset_ms: i64,
    /// The running time from which the probation of an untrusted offset counts.
    probation_from_ms: i64,
}

impl ClockHistory {
    fn new(reading: Reading) -> Self {
        Self {
            version: FORMAT_VERSION,
            boot_id: String::new(),
            uptime_ms: reading.uptime_ms,
            running_ms: 0,
            offset_ms: reading.wall_ms,
            steps: Vec::new(),
            set_back_at_ms: 0,
            trusted_offset_ms: reading.wall_ms,
            probation_from_ms: 0,
        }
    }

    /// Continues the history of an earlier agent.
    fn resume(&mut self, boot_id: &str, reading: Reading) {
        if self.boot_id != boot_id || reading.uptime_ms < self.uptime_ms {
            let downtime_ms = self.step_to(reading.wall_ms);
            if (0..=TRUSTED_DOWNTIME_MS).contains(&downtime_ms) {
                self.trusted_offset_ms = self.trusted_offset_ms.saturating_add(downtime_ms);
            }
            self.uptime_ms = reading.uptime_ms;
            boot_id.clone_into(&mut self.boot_id);
        }
        self.observe(reading);
    }

    /// Returns by how much the offset would have to change for the clock to show `wall_ms`.
    fn step_to(&self, wall_ms: i64) -> i64 {
        wall_ms.saturating_sub(self.running_ms.saturating_add(self.offset_ms))
    }

    fn observe(&mut self, reading: Reading) {
        let elapsed_ms = reading.uptime_ms.saturating_sub(self.uptime_ms);
        (self.running_ms, self.uptime_ms) = (self.running_ms.saturating_add(elapsed_ms), reading.uptime_ms);
        let step_ms = self.step_to(reading.wall_ms);
        if step_ms.saturating_abs() > JITTER_MS {
            self.record_step(step_ms);
        }
        if self.jump_ms().saturating_abs() <= TRUSTED_STEP_MS
            || self.since(self.probation_from_ms) >= PROBATION_MS
        {
            self.trusted_offset_ms = self.offset_ms;
        }
    }

    fn record_step(&mut self, step_ms: i64) {
        self.steps.push(Step {
            at_ms: self.running_ms,
            offset_before_ms: self.offset_ms,
        });
        // A host that reboots daily must still complete a probation.
        if self.jump_ms() == 0 || step_ms.saturating_abs() > TRUSTED_DOWNTIME_MS {
            self.probation_from_ms = self.running_ms;
        }
        if step_ms < 0 {
            self.set_back_at_ms = self.running_ms;
        }
        self.offset_ms = self.offset_ms.saturating_add(step_ms);
        if self.steps.len() > STEPS_MAX {
            self.merge_closest_steps();
        }
    }

    /// Replaces the two steps that are closest in time with one that delays deletions at least as long.
    fn merge_closest_steps(&mut self) {
        let gaps = self.steps.iter().zip(self.steps.iter().skip(1));
        let gaps = gaps.map(|(earlier, later)| later.at_ms.saturating_sub(earlier.at_ms));
        if let Some((_, index)) = gaps.zip(0..).min() {
            let earlier = self.steps.remove(index);
            if let Some(later) = self.steps.get_mut(index) {
                later.offset_before_ms = later.offset_before_ms.min(earlier.offset_before_ms);
            }
        }
    }

    fn since(&self, running_ms: i64) -> i64 {
        self.running_ms.saturating_sub(running_ms)
    }

    /// Returns how far the clock is ahead of the trusted time; negative if it is behind.
    fn jump_ms(&self) -> i64 {
        self.offset_ms.saturating_sub(self.trusted_offset_ms)
    }

    /// Returns how far the clock is ahead of its earliest setting within the last `period_ms` of running time.
    fn gain_ms(&self, period_ms: i64) -> i64 {
        let recent = self
            .steps
            .iter()
            .filter(|step| self.since(step.at_ms) < period_ms);
        let earliest = recent.fold(self.offset_ms, |offset, step| offset.min(step.offset_before_ms));
        self.offset_ms.saturating_sub(earliest)
    }

    /// Returns whether a timestamp that the clock shows as `age_ms` old was really taken `period_ms` ago or more.
    fn has_elapsed(&self, age_ms: i64, period_ms: i64) -> bool {
        // A timestamp from the future was taken before the clock was last set back.
        let is_from_future = age_ms < -period_ms && self.since(self.set_back_at_ms) >= period_ms;
        is_from_future || age_ms.saturating_sub(self.gain_ms(period_ms)) >= period_ms
    }
}

/// Reads the clocks, and calls `read` with the updated history and the wall clock.
fn with_history<T>(read: impl FnOnce(&mut ClockHistory, i64) -> T) -> T {
    let mut history = HISTORY.lock().unwrap_or_else(PoisonError::into_inner);
    let reading = Reading::take();
    let history = history.get_or_insert_with(|| ClockHistory::new(reading));
    history.observe(reading);
    read(history, reading.wall_ms)
}

fn to_ms(period: Duration) -> i64 {
    i64::try_from(period.as_millis()).unwrap_or(i64::MAX)
}

fn to_timestamp(ms: i64) -> Timestamp {
    Timestamp::from_unix_ms(ms).unwrap_or_default()
}

/// Returns whether `period` has really passed since this host's clock showed `since`. Time during which the host
/// was off does not count until it is more than `period` ago.
pub fn has_elapsed(since: Timestamp, period: Duration) -> bool {
    with_history(|history, now_ms| history.has_elapsed(now_ms - since.unix_ms(), to_ms(period)))
}

/// Returns the time to pass as `now` to a rule that expires things after `period`: the clock without its forward
/// jumps within that period. Whatever is `period` old by this time really is.
pub fn expiry_time(period: Duration) -> Timestamp {
    to_timestamp(with_history(|history, now_ms| {
        now_ms.saturating_sub(history.gain_ms(to_ms(period)))
    }))
}

/// Like [`expiry_time`], for comparison with the times of files.
pub fn file_expiry_time(period: Duration) -> SystemTime {
    let ms = u64::try_from(expiry_time(period).unix_ms()).unwrap_or(0);
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}

/// Returns the time to compare with a date that someone has chosen, such as the end of their access: the clock
/// without a forward jump that is not trusted yet.
pub fn trusted_now() -> Timestamp {
    to_timestamp(with_history(|history, now_ms| {
        now_ms.saturating_sub(history.jump_ms().max(0))
    }))
}

/// Returns the size of the jump that is not trusted yet, in milliseconds: negative if the clock was set back, and
/// zero if the clock is steady.
pub fn untrusted_jump_ms() -> i64 {
    with_history(|history, _| history.jump_ms())
}

/// Trusts a jump that other hosts agree with, unless the clock has jumped again since it was `jump_ms`.
pub fn confirm(jump_ms: i64) {
    with_history(|history, _| {
        if history.jump_ms() == jump_ms {
            history.trusted_offset_ms = history.offset_ms;
        }
    });
}

/// Restarts the probation of a jump that other hosts disagree with.
pub fn dispute() {
    with_history(|history, _| history.probation_from_ms = history.running_ms);
}

/// Continues the history stored in `state_dir`, and returns the job that saves it until `cancel` fires. Call this
/// before anything expires.
pub fn open(state_dir: &Path, boot_id: &str, cancel: &CancellationToken) -> impl Future<Output = ()> + use<> {
    let file = StateFile::declare(
        state_dir.join(FILE_NAME),
        FORMAT_VERSION,
        OnCorruption::Discard,
        BackupClass::HostSpecific,
    );
    let reading = Reading::take();
    let mut history = file.load_or_log().unwrap_or_else(|| ClockHistory::new(reading));
    history.resume(boot_id, reading);
    *HISTORY.lock().unwrap_or_else(PoisonError::into_inner) = Some(history);
    let mut schedule = Periodic::fixed_delay(SAVE_INTERVAL, cancel);
    async move {
        let mut is_running = true;
        while is_running {
            is_running = schedule.next_pass().await;
            if let Err(error) = file.save(&with_history(|history, _| history.clone())) {
                let error = &error as &dyn std::error::Error;
                tracing::debug!(error, "cannot save the history of the clock");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = DAY_MS / 24;
    const WEEK_MS: i64 = 7 * DAY_MS;
    const YEAR_MS: i64 = 365 * DAY_MS;

    /// A host whose clocks the test moves.
    struct Host {
        history: ClockHistory,
        now: Reading,
    }

    impl Host {
        fn new() -> Self {
            let now = Reading {
                wall_ms: 50 * YEAR_MS,
                uptime_ms: HOUR_MS,
            };
            let history = ClockHistory::new(now);
            Self { history, now }
        }

        fn run(&mut self, ms: i64) {
            self.now.uptime_ms += ms;
            self.set_clock(ms);
        }

        fn set_clock(&mut self, by_ms: i64) {
            self.now.wall_ms += by_ms;
            self.history.observe(self.now);
        }

        fn reboot(&mut self, clock_gain_ms: i64) {
            self.history = serde_json::from_value(serde_json::json!(self.history)).unwrap();
            (self.now.wall_ms, self.now.uptime_ms) = (self.now.wall_ms + clock_gain_ms, 0);
            let boot_id = format!("{}+", self.history.boot_id);
            self.history.resume(&boot_id, self.now);
        }

        fn is_week_old(&self, stamp_ms: i64) -> bool {
            self.history.has_elapsed(self.now.wall_ms - stamp_ms, WEEK_MS)
        }
    }

    #[test]
    fn week_ends_after_seven_days_whatever_the_clock_does() {
        type Change = fn(&mut Host);
        let nothing: Change = |_| {};
        let (ahead, back): (Change, Change) =
            (|host| host.set_clock(YEAR_MS), |host| host.set_clock(-YEAR_MS));
        let cases: [(&str, Change, Change); 6] = [
            ("steady", nothing, nothing),
            ("jumps ahead", nothing, ahead),
            ("boots ahead", nothing, |host| host.reboot(YEAR_MS)),
            ("was behind", back, ahead),
            ("was ahead", ahead, back),
            ("is set back", nothing, back),
        ];
        for (name, before, after) in cases {
            let mut host = Host::new();
            host.run(30 * DAY_MS);
            before(&mut host);
            let stamp_ms = host.now.wall_ms;
            after(&mut host);
            assert!(!host.is_week_old(stamp_ms), "{name}");
            host.run(WEEK_MS - 1);
            assert!(!host.is_week_old(stamp_ms), "{name}");
            host.run(1);
            assert!(host.is_week_old(stamp_ms), "{name}");
        }
    }

    #[test]
    fn history_is_bounded_and_still_expires_things_on_a_host_that_keeps_rebooting() {
        let mut host = Host::new();
        let stamp_ms = host.now.wall_ms;
        for hour in 1..=14 * 24 {
            host.reboot(DAY_MS);
            host.run(HOUR_MS);
            assert!(hour >= 7 * 24 || !host.is_week_old(stamp_ms), "hour {hour}");
        }
        assert!(host.is_week_old(stamp_ms));
        assert_eq!(host.history.steps.len(), STEPS_MAX);
    }

    #[test]
    fn jump_is_trusted_after_a_day_of_running_time() {
        let mut host = Host::new();
        host.run(WEEK_MS);
        host.set_clock(YEAR_MS);
        host.run(DAY_MS / 2);
        host.reboot(HOUR_MS);
        host.run(DAY_MS / 2 - 1);
        assert_eq!(host.history.jump_ms(), YEAR_MS);
        host.run(1);
        assert_eq!(host.history.jump_ms(), 0);
    }

    #[test]
    fn corrections_and_ordinary_downtime_are_trusted_at_once() {
        let mut host = Host::new();
        for jump_ms in [YEAR_MS, -YEAR_MS] {
            host.run(WEEK_MS);
            host.set_clock(jump_ms);
            host.set_clock(TRUSTED_STEP_MS - jump_ms);
            host.reboot(TRUSTED_DOWNTIME_MS);
            assert_eq!(host.history.jump_ms(), 0);
        }
        host.run(WEEK_MS);
        host.reboot(TRUSTED_DOWNTIME_MS + 1);
        assert_eq!(host.history.jump_ms(), TRUSTED_DOWNTIME_MS + 1);
    }
}
