use api::{
    ApiError, Consistency, DISK_SNAPSHOTS_MAX, ErrorCode, Failure, Schedule, SnapshotPolicy, Timestamp,
};
use uuid::Uuid;

use super::rules::{RunEvent, advance, has_work, with_policy};
use crate::state::db::{InstanceRecord, LaunchRecord, MigrationState, SnapshotJob, SnapshotRecord};
use crate::state::testing::{launch, record};

const DAY: i64 = 24 * 60;

/// Returns the time this many minutes after the start of 1970.
fn at(minutes: i64) -> Timestamp {
    Timestamp::from_unix_ms(minutes * 60_000).unwrap()
}

fn policy(every_hours: u32, keep: u32) -> SnapshotPolicy {
    let schedule = Schedule::every_hours(every_hours);
    SnapshotPolicy { schedule, keep }
}

/// Returns a running instance whose daily schedule is due at time 0.
fn scheduled(keep: u32) -> InstanceRecord {
    let mut record = record(512, 1_000);
    record.launch = Some(launch(1, false));
    record.intent.snapshot_job = Some(Box::new(with_policy(None, policy(24, keep), at(0))));
    record
}

fn job(record: &InstanceRecord) -> &SnapshotJob {
    record.intent.snapshot_job.as_deref().unwrap()
}

/// Does the reconciler's work.
fn reconcile(record: &mut InstanceRecord) {
    let consistency = if record.may_be_running() {
        Consistency::PowerCut
    } else {
        Consistency::AtRest
    };
    record.snapshots.retain(|snapshot| !snapshot.deleting);
    for snapshot in record
        .snapshots
        .iter_mut()
        .filter(|snapshot| snapshot.is_pending())
    {
        snapshot.layers = vec!["layer-1.raw".to_owned()];
        snapshot.info.consistency = Some(consistency);
    }
}

/// Advances the schedule until it is idle, and returns the last event.
fn run(record: &mut InstanceRecord, minutes: i64) -> Option<RunEvent> {
    let mut last = None;
    for _ in 0..5 {
        last = advance(record, Ok(()), at(minutes)).or(last);
        reconcile(record);
    }
    assert!(!has_work(record, at(minutes)));
    last
}

fn take_manual(record: &mut InstanceRecord, count: usize) {
    let manual = || SnapshotRecord::requested(Uuid::now_v7(), "manual".to_owned(), at(0));
    record
        .snapshots
        .extend(std::iter::repeat_with(manual).take(count));
    reconcile(record);
}

fn names(record: &InstanceRecord) -> Vec<&str> {
    let snapshots = record.snapshots.iter();
    snapshots.map(|snapshot| snapshot.info.name.as_str()).collect()
}

#[test]
fn retention_deletes_only_the_oldest_scheduled_snapshots() {
    let mut record = scheduled(2);
    record
        .snapshots
        .push(SnapshotRecord::for_checkpoint(Uuid::now_v7(), at(-1)));
    take_manual(&mut record, 1);
    for day in 0..4 {
        assert_eq!(run(&mut record, day * DAY), Some(RunEvent::Succeeded));
    }
    assert_eq!(
        names(&record),
        ["", "manual", "auto-1970-01-03-0000", "auto-1970-01-04-0000"]
    );
}

#[test]
fn missed_runs_are_caught_up_once() {
    let mut record = scheduled(5);
    run(&mut record, 0);
    assert_eq!(run(&mut record, DAY - 1), None);
    run(&mut record, 3 * DAY + 90);
    assert_eq!(names(&record), ["auto-1970-01-01-0000", "auto-1970-01-04-0130"]);
    assert_eq!(job(&record).next_run_at, at(4 * DAY));
}

#[test]
fn failed_run_deletes_no_older_snapshot_and_is_repeated() {
    let mut record = scheduled(1);
    run(&mut record, 0);
    let full = ApiError::new(ErrorCode::DiskFull, "the disk is full");
    let failed = Some(RunEvent::Failed(full.clone()));
    assert_eq!(advance(&mut record, Err(full.clone()), at(DAY)), failed);
    assert_eq!(run(&mut record, DAY + 9), None);

    advance(&mut record, Ok(()), at(DAY + 10));
    record.snapshots[1].info.failure = Some(Failure {
        code: full.code,
        message: full.message.clone(),
        log: String::new(),
        at: at(DAY + 10),
    });
    assert_eq!(run(&mut record, DAY + 10), failed);
    assert_eq!(names(&record), ["auto-1970-01-01-0000"]);
    assert_eq!(job(&record).error, Some(full));

    assert_eq!(run(&mut record, DAY + 20), Some(RunEvent::Succeeded));
    assert_eq!(names(&record), ["auto-1970-01-02-0020"]);
    assert_eq!(job(&record).error, None);
}

#[test]
fn rotation_continues_at_the_snapshot_limit() {
    let mut record = scheduled(2);
    take_manual(&mut record, DISK_SNAPSHOTS_MAX - 2);
    for day in 0..3 {
        assert_eq!(run(&mut record, day * DAY), Some(RunEvent::Succeeded));
    }
    assert_eq!(
        names(&record)[DISK_SNAPSHOTS_MAX - 2..],
        ["auto-1970-01-02-0000", "auto-1970-01-03-0000"]
    );
}

#[test]
fn run_fails_if_manual_snapshots_leave_no_room() {
    for keep in [1, 3] {
        let mut record = scheduled(keep);
        run(&mut record, 0);
        take_manual(&mut record, DISK_SNAPSHOTS_MAX - 1);
        let before = record.snapshots.clone();
        run(&mut record, DAY);
        assert_eq!(job(&record).error.as_ref().unwrap().code, ErrorCode::OutOfRange);
        assert_eq!(record.snapshots, before);
    }
}

#[test]
fn stopped_instance_gets_one_snapshot_until_it_runs_again() {
    let ran_at = |minutes| LaunchRecord {
        started_at: Some(at(minutes)),
        ..launch(1, true)
    };
    let mut record = scheduled(5);
    run(&mut record, 0);
    record.launch = Some(ran_at(-1));
    assert_eq!(run(&mut record, DAY), Some(RunEvent::Succeeded));
    assert_eq!(run(&mut record, 2 * DAY), None);
    record.launch = Some(ran_at(2 * DAY + 1));
    assert_eq!(run(&mut record, 3 * DAY), Some(RunEvent::Succeeded));
}

#[test]
fn run_waits_for_migration_and_rollback() {
    let mut record = scheduled(1);
    run(&mut record, 0);
    record.intent.migration = Some(MigrationState::new(Uuid::now_v7(), true));
    assert_eq!(run(&mut record, DAY), None);
    record.intent.migration = None;
    assert_eq!(
        advance(&mut record, Ok(()), at(DAY + 1)),
        Some(RunEvent::InProgress)
    );

    record.intent.rollback_to = Some(record.snapshots[0].info.id);
    run(&mut record, DAY + 2);
    assert_eq!(names(&record), ["auto-1970-01-01-0000", "auto-1970-01-02-0001"]);
    record.intent.rollback_to = None;
    assert_eq!(run(&mut record, DAY + 3), Some(RunEvent::Succeeded));
    assert_eq!(names(&record), ["auto-1970-01-02-0001"]);
}

#[test]
fn run_yields_briefly_to_a_new_checkpoint() {
    let mut record = scheduled(1);
    record
        .snapshots
        .push(SnapshotRecord::for_checkpoint(Uuid::now_v7(), at(0)));
    assert_eq!(run(&mut record, 0), None);
    assert_eq!(run(&mut record, 1), Some(RunEvent::Succeeded));
}

#[test]
fn schedule_continues_after_the_clock_is_set_back() {
    let mut record = scheduled(5);
    run(&mut record, 100 * DAY);
    assert_eq!(run(&mut record, 30), None);
    assert_eq!(job(&record).next_run_at, at(DAY));
}

#[test]
fn changed_schedule_runs_at_its_next_occurrence() {
    let mut record = scheduled(5);
    run(&mut record, 0);
    let changed = with_policy(Some(job(&record)), policy(6, 5), at(30));
    assert_eq!(changed.next_run_at, at(6 * 60));
}

#[test]
fn clock_that_was_ahead_costs_one_run_and_hides_no_later_changes() {
    let ran_at = |minutes| LaunchRecord {
        started_at: Some(at(minutes)),
        ..launch(1, true)
    };
    let mut record = scheduled(2);
    run(&mut record, 0);
    run(&mut record, DAY);
    record.launch = Some(ran_at(365 * DAY - 1));
    run(&mut record, 365 * DAY);
    assert_eq!(names(&record), ["auto-1970-01-02-0000", "auto-1971-01-01-0000"]);

    run(&mut record, DAY + 1);
    assert_eq!(run(&mut record, 2 * DAY), None, "the instance has not run since");
    for day in [2, 3] {
        record.launch = Some(ran_at(day * DAY + 1));
        assert_eq!(run(&mut record, (day + 1) * DAY), Some(RunEvent::Succeeded));
    }
    assert_eq!(names(&record), ["auto-1970-01-04-0000", "auto-1970-01-05-0000"]);
}
