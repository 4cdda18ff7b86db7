//! The time that retention may rely on. Nothing is deleted on the strength of one reading of a clock.

use api::Timestamp;
use serde::{Deserialize, Serialize};

use super::DAY_MS;

/// Under a day, so that each daily pruning finds a new reading.
const READING_INTERVAL_MS: i64 = 20 * 3_600_000;
const READINGS_MAX: usize = 3;
/// A longer gap between two readings is a jump of the clock, or an outage that cannot be told from one.
const JUMP_MS: i64 = 2 * DAY_MS;

/// The last daily readings of this host's clock, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClockReadings(Vec<Timestamp>);

impl ClockReadings {
    pub fn observe(&mut self, now: Timestamp) {
        // A clock that was set back gives a reading too, which then holds the confirmed time back at once.
        let elapsed = self.0.last().map(|last| now.unix_ms() - last.unix_ms());
        if elapsed.is_none_or(|ms| ms.abs() >= READING_INTERVAL_MS) {
            self.0.push(now);
            self.0.drain(..self.0.len().saturating_sub(READINGS_MAX));
        }
    }

    /// Returns the time that has passed according to every reading.
    pub fn confirmed_time(&self) -> Option<Timestamp> {
        self.0
            .iter()
            .copied()
            .min()
            .filter(|_| self.0.len() == READINGS_MAX)
    }

    /// Returns whether the last reading is a jump and the one before it was not. A host that is switched on only now
    /// and then must still prune.
    pub fn has_just_jumped(&self) -> bool {
        let gaps = self.0.iter().zip(self.0.iter().skip(1));
        let jumps: Vec<bool> = gaps
            .map(|(from, to)| (to.unix_ms() - from.unix_ms()).abs() > JUMP_MS)
            .collect();
        matches!(jumps.as_slice(), [true] | [false, true])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::tests::day;

    #[test]
    fn jump_of_the_clock_counts_only_on_its_third_day() {
        let mut readings = ClockReadings::default();
        let observed = [0, 1, 2, 365, 365, 366, 367, 3, 4, 5].map(|days| {
            readings.observe(day(days));
            (readings.confirmed_time(), readings.has_just_jumped())
        });
        let confirmed = [0, 1, 1, 2, 365, 3, 3, 3].map(|days| Some(day(days)));
        assert_eq!(
            observed.map(|(time, _)| time),
            [&[None; 2][..], &confirmed].concat()[..]
        );
        let jumps: Vec<usize> = (0..observed.len()).filter(|index| observed[*index].1).collect();
        assert_eq!(jumps, [3, 4, 7]);
    }

    #[test]
    fn date_is_reached_only_once_three_readings_agree() {
        let mut readings = ClockReadings::default();
        let reached = [365, 366, 4, 365, 366, 367].map(|days| {
            readings.observe(day(days));
            readings.confirmed_time() >= Some(day(11))
        });
        assert_eq!(reached, [false, false, false, false, false, true]);
    }
}
