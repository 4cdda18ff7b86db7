//! Decides how long each backup is kept. Performs no I/O, and never reads the clock.

use std::collections::{BTreeMap, BTreeSet};

use api::{BackupExpiry, BackupRetention, RetentionReason, Schedule, Timestamp};
use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::restic::{RetentionOwner, StoredBackup};

const DAY_MS: i64 = 24 * 3_600_000;
/// Number of isolated days, weeks or months that a retention keeps in addition to its count.
const ISOLATED_PERIODS_MAX: u32 = 2;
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

    /// Returns whether every reading is at or past `date`.
    pub fn has_reached(&self, date: Timestamp) -> bool {
        Some(date) <= self.confirmed_time()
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

/// The retention of a job, or of a host's own settings.
#[derive(Debug, Clone, PartialEq)]
pub struct JobPolicy {
    pub retention: BackupRetention,
    /// Gives the time zone, and the usual gap between two backups.
    pub schedule: Schedule,
    pub is_paused: bool,
}

/// Everything that retention depends on, apart from the backups.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Serves only to recognize dates in the future.
    pub now: Timestamp,
    /// `None` until a user has set or confirmed the rule.
    pub expiry: Option<BackupExpiry>,
    pub jobs: BTreeMap<Uuid, JobPolicy>,
    pub deleted_jobs: BTreeMap<Uuid, Timestamp>,
    /// The own settings of the hosts that have them.
    pub hosts: BTreeMap<Uuid, JobPolicy>,
    /// The instances that are in the pool, or may be.
    pub instances: BTreeSet<Uuid>,
    /// [Identities](StoredBackup::identity) of the pinned backups.
    pub pinned: BTreeSet<String>,
    /// Identities of the last backup of each instance that passed a restore test.
    pub tested: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    pub reason: RetentionReason,
    pub expires_at: Option<Timestamp>,
}

impl Verdict {
    pub fn of(reason: RetentionReason) -> Self {
        Self {
            reason,
            expires_at: None,
        }
    }

    fn expiring(reason: RetentionReason, since: Timestamp, days: u32) -> Self {
        Self {
            reason,
            expires_at: Timestamp::from_unix_ms(since.unix_ms() + i64::from(days) * DAY_MS),
        }
    }

    pub fn has_expired(self, confirmed_time: Option<Timestamp>) -> bool {
        self.reason == RetentionReason::Replaced
            || self.expires_at.is_some_and(|at| Some(at) <= confirmed_time)
    }
}

/// Returns the verdict on each backup, by its ID. `backups` are the intact ones of any instances, newest first.
pub fn assess<'a>(backups: &[&'a StoredBackup], policy: &Policy) -> BTreeMap<&'a str, Verdict> {
    let mut by_instance = BTreeMap::<Uuid, Vec<&StoredBackup>>::new();
    for backup in backups {
        by_instance.entry(backup.instance).or_default().push(backup);
    }
    let mut verdicts = BTreeMap::new();
    for backups in by_instance.values() {
        let by_rule = apply_rules(backups, policy);
        for (index, (backup, verdict)) in backups.iter().zip(by_rule).enumerate() {
            let may_expire = verdict.reason == RetentionReason::Replaced || verdict.expires_at.is_some();
            let verdict = if policy.pinned.contains(backup.identity()) {
                Verdict::of(RetentionReason::Pinned)
            } else if index == 0 {
                Verdict::of(RetentionReason::Newest)
            } else if !may_expire {
                verdict
            } else if policy.tested.contains(backup.identity()) && policy.instances.contains(&backup.instance)
            {
                Verdict::of(RetentionReason::Tested)
            } else if backup.stamp.is_none() && policy.expiry.is_none() {
                Verdict::of(RetentionReason::Unconfirmed)
            } else {
                verdict
            };
            verdicts.insert(backup.id.as_str(), verdict);
        }
    }
    verdicts
}

/// Applies the jobs' retention and the expiry rule to the backups of one instance, newest first.
fn apply_rules(backups: &[&StoredBackup], policy: &Policy) -> Vec<Verdict> {
    let expiry = policy.expiry.unwrap_or_default();
    // A backup is not older than those before it, even if its clock was years behind.
    let (mut dates, mut latest) = (Vec::new(), Timestamp::default());
    for backup in backups.iter().rev() {
        dates.push(latest.max(backup.taken_at));
        if backup.taken_at <= policy.now {
            latest = latest.max(backup.taken_at);
        }
    }
    dates.reverse();
    if let (Some(newest), Some(&since)) = (backups.first(), dates.first())
        && !policy.instances.contains(&newest.instance)
    {
        // This also spares the backups of a removed host that still makes them.
        let deleted = Verdict::expiring(RetentionReason::DeletedInstance, since, expiry.deleted_days);
        return vec![deleted; backups.len()];
    }
    let manual = |date: &Timestamp| Verdict::expiring(RetentionReason::Manual, *date, expiry.manual_days);
    let mut verdicts: Vec<Verdict> = dates.iter().map(manual).collect();
    let owners: BTreeSet<RetentionOwner> = backups.iter().map(|backup| backup.owner).collect();
    for owner in owners {
        let series: Vec<&StoredBackup> = backups
            .iter()
            .copied()
            .filter(|backup| backup.owner == owner)
            .collect();
        let (job, deleted_at) = match owner {
            RetentionOwner::Manual => continue,
            RetentionOwner::Job(id) => (
                policy.jobs.get(&id).cloned(),
                policy.deleted_jobs.get(&id).copied(),
            ),
            RetentionOwner::HostJob => (host_policy(&series, policy), None),
        };
        let kept = job.as_ref().map(|job| retained(&series, job)).unwrap_or_default();
        let (mut kept, mut since) = (kept.into_iter(), None);
        for ((backup, date), verdict) in backups.iter().zip(&dates).zip(&mut verdicts) {
            if backup.owner != owner {
                continue;
            }
            let since = *since.get_or_insert(deleted_at.map_or(*date, |at| at.max(*date)));
            *verdict = match (&job, kept.next()) {
                (None, _) => Verdict::expiring(RetentionReason::DeletedJob, since, expiry.deleted_days),
                (Some(job), _) if job.is_paused => Verdict::of(RetentionReason::Paused),
                (_, Some(false)) => Verdict::of(RetentionReason::Replaced),
                _ => Verdict::of(RetentionReason::Retained),
            };
        }
    }
    verdicts
}

/// Returns the longest retention among the hosts that made these backups under their own settings.
fn host_policy(series: &[&StoredBackup], policy: &Policy) -> Option<JobPolicy> {
    // The backup of an older agent does not name its host.
    let has_made =
        |host: &Uuid| (series.iter()).any(|backup| backup.stamp.is_none_or(|stamp| stamp.host == *host));
    let policies = policy.hosts.iter().filter(|(host, _)| has_made(host));
    policies.map(|(_, job)| job.clone()).reduce(|mut longest, job| {
        let counts = &mut longest.retention;
        counts.daily = counts.daily.max(job.retention.daily);
        counts.weekly = counts.weekly.max(job.retention.weekly);
        counts.monthly = counts.monthly.max(job.retention.monthly);
        longest
    })
}

/// Returns which backups of a series, newest first, are the last of a day, week or month that the job keeps.
fn retained(series: &[&StoredBackup], job: &JobPolicy) -> Vec<bool> {
    let local_date = |backup: &&StoredBackup| {
        job.schedule
            .local_time(backup.taken_at)
            .unwrap_or_default()
            .date()
    };
    let dates: Vec<Date> = series.iter().map(local_date).collect();
    // Day 0, the first of January of the year 1, was a Monday.
    let day: fn(&Date) -> i64 = |date| date.duration_since(jiff::civil::date(1, 1, 1)).as_hours() / 24;
    let month = |date: &Date| i64::from(date.year()) * 12 + i64::from(date.month());
    let is_weekly = !job.schedule.days.is_empty() || job.schedule.every_hours > 48;
    let BackupRetention {
        daily,
        weekly,
        monthly,
    } = job.retention;
    let mut kept = vec![false; series.len()];
    for (periods, count, usual_gap) in [
        (
            dates.iter().map(day).collect::<Vec<i64>>(),
            daily,
            if is_weekly { 7 } else { 2 },
        ),
        (
            dates.iter().map(|date| day(date).div_euclid(7)).collect(),
            weekly,
            1,
        ),
        (dates.iter().map(month).collect(), monthly, 1),
    ] {
        let all: BTreeSet<i64> = periods.iter().copied().collect();
        let (mut seen, mut left, mut spare) = (BTreeSet::new(), count, ISOLATED_PERIODS_MAX);
        for (period, is_kept) in periods.into_iter().zip(&mut kept) {
            if left == 0 || !seen.insert(period) {
                continue;
            }
            *is_kept = true;
            // A date far from all others may come from a wrong clock, and must not displace a true one.
            if spare > 0 && all.range(period - usual_gap..=period + usual_gap).count() == 1 {
                spare -= 1;
            } else {
                left -= 1;
            }
        }
    }
    kept
}

#[cfg(test)]
pub(super) mod tests {
    use api::Mib;

    use super::*;
    use crate::restic::BackupStamp;

    const JOB: RetentionOwner = RetentionOwner::Job(Uuid::nil());

    /// Day 0 is Monday, 1 January 2024.
    fn day(days: i64) -> Timestamp {
        Timestamp::from_unix_ms((19_723 + days) * DAY_MS).unwrap()
    }

    /// Returns a job's backup of the nil instance. Its ID is its sequence number.
    pub fn backup(sequence: u64, days: i64) -> StoredBackup {
        StoredBackup {
            id: sequence.to_string(),
            original: None,
            owner: JOB,
            instance: Uuid::nil(),
            name: "db".to_owned(),
            taken_at: day(days),
            stamp: Some(BackupStamp {
                epoch: 0,
                sequence,
                host: Uuid::nil(),
                size: Mib(1),
            }),
        }
    }

    fn series(owner: RetentionOwner, days: impl IntoIterator<Item = i64>) -> Vec<StoredBackup> {
        let backups = (0..).zip(days).map(|(sequence, days)| backup(sequence, days));
        backups.map(|backup| StoredBackup { owner, ..backup }).collect()
    }

    fn policy(daily: u32, weekly: u32, monthly: u32) -> Policy {
        let job = JobPolicy {
            retention: BackupRetention {
                daily,
                weekly,
                monthly,
            },
            schedule: Schedule::every_hours(24),
            is_paused: false,
        };
        Policy {
            jobs: BTreeMap::from([(Uuid::nil(), job)]),
            instances: BTreeSet::from([Uuid::nil()]),
            ..Policy::default()
        }
    }

    /// Takes backups in the order in which they were made, and returns the days of those that are kept `today`.
    fn kept(backups: &[StoredBackup], policy: &Policy, today: i64) -> Vec<i64> {
        let policy = Policy {
            now: day(today),
            ..policy.clone()
        };
        let verdicts = assess(&backups.iter().rev().collect::<Vec<_>>(), &policy);
        let kept =
            (backups.iter()).filter(|backup| !verdicts[backup.id.as_str()].has_expired(Some(day(today))));
        kept.map(|backup| (backup.taken_at.unix_ms() - day(0).unix_ms()) / DAY_MS)
            .collect()
    }

    #[test]
    fn job_keeps_the_last_backup_of_each_day_week_and_month() {
        let backups = series(JOB, (0..=72).chain([72]));
        assert_eq!(kept(&backups, &policy(2, 3, 3), 72), [30, 59, 62, 69, 71, 72]);
    }

    #[test]
    fn wrong_date_displaces_no_backup_and_ages_out() {
        let (policy, thinned) = (policy(2, 3, 3), [30, 59, 62, 69, 71, 72]);
        for wrong in [437, -7_000] {
            let jumped: Vec<i64> = thinned.into_iter().chain([wrong]).collect();
            assert_eq!(kept(&series(JOB, jumped.clone()), &policy, wrong), jumped);
            let corrected = series(JOB, jumped.iter().copied().chain([73]));
            assert_eq!(kept(&corrected, &policy, 73), [30, 59, 62, 69, 72, wrong, 73]);
            let later = series(JOB, jumped.into_iter().chain(73..200));
            assert!(!kept(&later, &policy, 200).contains(&wrong));
        }
    }

    #[test]
    fn rare_backups_are_still_pruned() {
        let backups = series(JOB, (0..10).map(|run| run * 20));
        assert_eq!(kept(&backups, &policy(1, 0, 0), 180), [140, 160, 180]);
    }

    #[test]
    fn manual_backups_expire_except_the_newest_the_pinned_and_the_tested() {
        let (backups, mut policy) = (series(RetentionOwner::Manual, 0..5), policy(1, 0, 0));
        assert_eq!(kept(&backups, &policy, 90), [1, 2, 3, 4]);
        policy.pinned.insert("0".to_owned());
        policy.tested.insert("2".to_owned());
        assert_eq!(kept(&backups, &policy, 9_000), [0, 2, 4]);
        let slow_clock = series(RetentionOwner::Manual, [0, -7_000, 1, -7_000, -6_999, 2]);
        assert_eq!(kept(&slow_clock, &policy, 3).len(), 6);
    }

    #[test]
    fn backups_of_a_deleted_instance_or_job_expire_together() {
        let (backups, mut policy) = (series(JOB, 0..3), policy(1, 0, 0));
        policy.jobs.values_mut().for_each(|job| job.is_paused = true);
        assert_eq!(kept(&backups, &policy, 9_000), [0, 1, 2]);
        policy.jobs.clear();
        policy.deleted_jobs.insert(Uuid::nil(), day(100));
        assert_eq!(
            [129, 130].map(|today| kept(&backups, &policy, today).len()),
            [3, 1]
        );
        policy.instances.clear();
        assert_eq!([31, 32].map(|today| kept(&backups, &policy, today).len()), [3, 1]);
    }

    #[test]
    fn settings_of_a_later_host_do_not_shorten_the_retention() {
        let (mut backups, mut both) = (series(RetentionOwner::HostJob, 0..5), policy(1, 0, 0));
        backups[4].stamp.as_mut().unwrap().host = Uuid::max();
        both.hosts = policy(3, 0, 0).jobs;
        both.hosts.insert(Uuid::max(), both.jobs[&Uuid::nil()].clone());
        assert_eq!(kept(&backups, &both, 4), [2, 3, 4]);
    }

    #[test]
    fn backups_from_before_the_upgrade_stay_until_the_rule_is_confirmed() {
        let (mut backups, mut policy) = (series(JOB, 0..4), policy(1, 0, 0));
        (backups[0].stamp, backups[1].stamp) = (None, None);
        assert_eq!(kept(&backups, &policy, 9_000), [0, 1, 3]);
        policy.expiry = Some(BackupExpiry::default());
        assert_eq!(kept(&backups, &policy, 9_000), [3]);
    }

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
            readings.has_reached(day(11))
        });
        assert_eq!(reached, [false, false, false, false, false, true]);
    }
}
