//! Which of a job's backups are its latest, hourly, daily, weekly and monthly ones.

use std::collections::BTreeSet;

use api::{BackupRetention, Schedule};
use jiff::civil::{Date, date};

use crate::restic::StoredBackup;

/// Number of isolated hours, days, weeks or months that a retention keeps in addition to its count.
const ISOLATED_PERIODS_MAX: u32 = 2;
/// Day 0, and a Monday.
const FIRST_DAY: Date = date(1, 1, 1);

/// The retention of a job.
#[derive(Debug, Clone, PartialEq)]
pub struct JobPolicy {
    pub retention: BackupRetention,
    /// Gives the time zone, and the usual gap between two backups.
    pub schedule: Schedule,
    pub is_paused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Period {
    Hour,
    Day,
    Week,
    Month,
}

impl Period {
    /// Numbers the periods consecutively.
    fn number(self, backup: &StoredBackup, schedule: &Schedule) -> i64 {
        let date = schedule.local_time(backup.taken_at).unwrap_or_default().date();
        let day = date.duration_since(FIRST_DAY).as_hours() / 24;

        match self {
            // Not by the local time, which repeats an hour when the clocks go back.
            Self::Hour => backup.taken_at.unix_ms().div_euclid(3_600_000),
            Self::Day => day,
            Self::Week => day.div_euclid(7),
            Self::Month => i64::from(date.year()) * 12 + i64::from(date.month()),
        }
    }

    /// Returns how many periods apart two backups of a schedule usually are, at most.
    fn usual_gap(self, schedule: &Schedule) -> i64 {
        let is_weekly = !schedule.days.is_empty() || schedule.every_hours > 48;
        match self {
            Self::Hour if is_weekly => 7 * 24,
            Self::Hour => 2 * i64::from(schedule.every_hours),
            Self::Day if is_weekly => 7,
            Self::Day => 2,
            Self::Week | Self::Month => 1,
        }
    }
}

/// Returns the IDs of the backups that a job keeps. `series` are its backups of one instance, newest first.
pub fn retained<'a>(series: &[&'a StoredBackup], job: &JobPolicy) -> BTreeSet<&'a str> {
    let [last, hourly, daily, weekly, monthly] = job.retention.counts();
    let last = usize::try_from(last).unwrap_or(usize::MAX);
    let mut kept: Vec<&StoredBackup> = series.iter().copied().take(last).collect();

    // Each count chooses from all backups, so a backup can fill a daily, a weekly and a monthly place at once.
    for (period, count) in [
        (Period::Hour, hourly),
        (Period::Day, daily),
        (Period::Week, weekly),
        (Period::Month, monthly),
    ] {
        let numbers: Vec<i64> = series
            .iter()
            .map(|backup| period.number(backup, &job.schedule))
            .collect();

        for chosen in latest_periods(&numbers, count, period.usual_gap(&job.schedule)) {
            let in_period: Vec<&StoredBackup> = series
                .iter()
                .zip(&numbers)
                .filter(|(_, number)| **number == chosen)
                .map(|(backup, _)| *backup)
                .collect();

            // The last backup of a period has the most of its writes.
            kept.extend(in_period.first().copied());
            if period == Period::Day {
                kept.extend(last_on_first_host(&in_period));
            }
        }
    }

    kept.into_iter().map(|backup| backup.id.as_str()).collect()
}

/// Returns the `count` latest periods, by the order of their backups and not by their dates.
fn latest_periods(newest_first: &[i64], count: u32, usual_gap: i64) -> BTreeSet<i64> {
    let all: BTreeSet<i64> = newest_first.iter().copied().collect();
    let mut chosen = BTreeSet::new();
    let mut remaining = count;
    let mut spare = ISOLATED_PERIODS_MAX;

    for &period in newest_first {
        if remaining == 0 || !chosen.insert(period) {
            continue;
        }

        // A date far from all others may come from a wrong clock, and must not displace a true one.
        let is_isolated = all.range(period - usual_gap..=period + usual_gap).count() == 1;
        if is_isolated && spare > 0 {
            spare -= 1;
        } else {
            remaining -= 1;
        }
    }
    chosen
}

/// A host backs up an instance when it arrives. That backup must not replace the scheduled one of the same day, which
/// may be the last from before some damage.
fn last_on_first_host<'a>(newest_first: &[&'a StoredBackup]) -> Option<&'a StoredBackup> {
    let first_epoch = newest_first.last()?.epoch()?;
    newest_first
        .iter()
        .copied()
        .find(|backup| backup.epoch() == Some(first_epoch))
}
