//! Tests of the verdicts on backups.

use api::{BackupRetention, Mib, Schedule};

use super::*;
use crate::restic::BackupStamp;

const JOB: RetentionOwner = RetentionOwner::Job(Uuid::nil());

/// Day 0 is Monday, 1 January 2024.
pub fn day(days: i64) -> Timestamp {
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
            branch: Some(Uuid::nil()),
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
            ..BackupRetention::default()
        },
        schedule: Schedule::every_hours(24),
        is_paused: false,
    };
    Policy {
        jobs: BTreeMap::from([(Uuid::nil(), job)]),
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
    let kept = (backups.iter()).filter(|backup| !verdicts[backup.id.as_str()].has_expired(Some(day(today))));
    kept.map(|backup| (backup.taken_at.unix_ms() - day(0).unix_ms()) / DAY_MS)
        .collect()
}

#[test]
fn job_keeps_the_last_backup_of_each_day_week_and_month() {
    let backups = series(JOB, (0..=72).chain([72]));
    assert_eq!(kept(&backups, &policy(2, 3, 3), 72), [30, 59, 62, 69, 71, 72]);
}

#[test]
fn job_keeps_its_latest_backups_and_the_last_of_each_hour() {
    // Two backups an hour, on one day.
    let half_hourly = (0..10_u32).map(|index| StoredBackup {
        taken_at: Timestamp::from_unix_ms(day(0).unix_ms() + i64::from(index) * 1_800_000).unwrap(),
        ..backup(index.into(), 0)
    });
    let backups: Vec<StoredBackup> = half_hourly.collect();
    let kept_with = |last, hourly| -> Vec<u64> {
        let mut policy = policy(0, 0, 0);
        let job = policy.jobs.get_mut(&Uuid::nil()).unwrap();
        (job.retention.last, job.retention.hourly) = (last, hourly);
        job.schedule = Schedule::every_hours(1);

        let verdicts = assess(&backups.iter().rev().collect::<Vec<_>>(), &policy);
        let is_kept = |backup: &&StoredBackup| !verdicts[backup.id.as_str()].has_expired(None);
        backups
            .iter()
            .filter(is_kept)
            .map(StoredBackup::sequence)
            .collect()
    };

    assert_eq!(kept_with(Some(3), None), [7, 8, 9]);
    assert_eq!(kept_with(None, Some(3)), [5, 7, 9]);
    assert_eq!(kept_with(Some(2), Some(4)), [3, 5, 7, 8, 9]);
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
    policy.fates.insert(Uuid::nil(), Fate::Deleted { at: None });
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
fn job_of_a_single_host_keeps_its_backups_while_paused_and_for_days_after_its_deletion() {
    let (mut backups, mut both) = (series(RetentionOwner::HostJob, 0..3), policy(1, 0, 0));
    backups[2].stamp.as_mut().unwrap().host = Uuid::max();
    both.hosts = both.jobs.clone();
    let paused = JobPolicy {
        is_paused: true,
        ..both.jobs[&Uuid::nil()].clone()
    };
    both.hosts.insert(Uuid::max(), paused);
    assert_eq!(kept(&backups, &both, 100), [0, 1, 2]);

    both.hosts.clear();
    both.deleted_jobs.insert(Uuid::from_u128(5), day(100));
    both.deleted_jobs.insert(api::throwaway_id(Uuid::nil()), day(120));
    assert_eq!([129, 130].map(|today| kept(&backups, &both, today).len()), [3, 1]);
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
fn deleted_instance_keeps_its_backups_from_the_day_of_its_deletion() {
    let backups = series(JOB, 0..3);
    let mut policy = policy(1, 0, 0);
    policy
        .fates
        .insert(Uuid::nil(), Fate::Deleted { at: Some(day(200)) });

    assert_eq!(kept(&backups, &policy, 229), [0, 1, 2]);
    assert_eq!(kept(&backups, &policy, 230), [2]);

    policy.expiry = Some(BackupExpiry {
        manual_days: 1,
        deleted_days: 1,
    });
    assert_eq!(
        kept(&backups, &policy, 206),
        [0, 1, 2],
        "the recycle bin still has it"
    );
    assert_eq!(kept(&backups, &policy, 207), [2]);
}

#[test]
fn lost_instance_keeps_all_its_backups() {
    let mut policy = policy(1, 0, 0);
    policy.fates.insert(Uuid::nil(), Fate::Lost);

    for owner in [JOB, RetentionOwner::Manual, RetentionOwner::HostJob] {
        assert_eq!(kept(&series(owner, 0..3), &policy, 9_000), [0, 1, 2]);
    }
}

#[test]
fn backups_of_an_adopted_repository_stay_whatever_the_rule() {
    let mut policy = policy(1, 0, 0);
    policy.expiry = Some(BackupExpiry::default());
    policy.adopted.insert("0".to_owned());

    assert_eq!(kept(&series(JOB, 0..3), &policy, 9_000), [0, 2]);
}

/// Puts backups on a branch that began on a day.
fn branch_off(backups: &mut [StoredBackup], days: i64) {
    let millis = u64::try_from(day(days).unix_ms()).unwrap();
    let branch = uuid::Builder::from_unix_timestamp_millis(millis, &[0; 10]).into_uuid();
    for backup in backups {
        backup.stamp.as_mut().unwrap().branch = Some(branch);
    }
}

#[test]
fn last_backup_before_the_data_went_back_stays_for_thirty_days_of_daily_pruning() {
    let policy = policy(2, 0, 0);
    let mut backups = series(JOB, 0..=5);

    for (sequence, today) in (6..).zip(6..50) {
        let mut next = [backup(sequence, today)];
        branch_off(&mut next, 6);
        backups.extend(next);

        let days = kept(&backups, &policy, today);
        backups.retain(|backup| days.iter().any(|kept| day(*kept) == backup.taken_at));
        assert_eq!(days.contains(&5), today < 36, "day {today}");
        assert!(days.len() <= 3, "day {today}: {days:?}");
    }
}

#[test]
fn rollback_extends_an_expiry_and_never_shortens_it() {
    let policy = policy(1, 0, 0);

    for (rollback, last_day) in [(1, 89), (80, 109)] {
        let mut backups = series(RetentionOwner::Manual, [0, rollback]);
        branch_off(&mut backups[1..], rollback);
        assert_eq!(kept(&backups, &policy, last_day), [0, rollback]);
        assert_eq!(kept(&backups, &policy, last_day + 1), [rollback]);
    }
}

#[test]
fn change_of_owner_under_an_older_agent_counts_as_lossy() {
    let mut backups = series(JOB, 0..4);
    for (backup, epoch) in backups.iter_mut().zip([0, 0, 1, 1]) {
        let released = serde_json::json!({"epoch": epoch, "sequence": backup.sequence(), "host": Uuid::nil(), "size": 1});
        backup.stamp = serde_json::from_value(released).unwrap();
    }

    assert_eq!(kept(&backups, &policy(1, 0, 0), 3), [1, 3]);
    assert_eq!(kept(&backups, &policy(1, 0, 0), 31), [3]);
}

#[test]
fn backups_after_migrations_do_not_replace_that_of_the_night() {
    let mut backups = series(JOB, [0, 1, 1, 1]);
    for (backup, epoch) in backups.iter_mut().zip([0, 0, 1, 2]) {
        backup.stamp.as_mut().unwrap().epoch = epoch;
    }

    let verdicts = assess(&backups.iter().rev().collect::<Vec<_>>(), &policy(1, 0, 0));
    let is_kept = ["0", "1", "2", "3"].map(|id| !verdicts[id].has_expired(None));
    assert_eq!(is_kept, [false, true, false, true]);
}
