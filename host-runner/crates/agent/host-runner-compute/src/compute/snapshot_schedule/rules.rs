//! Decides when a snapshot schedule runs and which snapshots it deletes. Reads no clock and performs no I/O.

use api::{ApiError, Consistency, DISK_SNAPSHOTS_MAX, RunState, Schedule, SnapshotPolicy, Timestamp};
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::state::db::{InstanceRecord, SnapshotJob, SnapshotRecord};

/// Delay before a failed run is repeated.
const RETRY_DELAY_MS: i64 = 10 * 60 * 1_000;
/// How long a run yields to a new checkpoint of a backup or replication.
const CHECKPOINT_GRACE_MS: u64 = 10_000;

/// What the task log has to record about a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunEvent {
    InProgress,
    Succeeded,
    Failed(ApiError),
}

/// Returns the job for `policy`. A new job is due immediately, and so is a changed one that was overdue or
/// failing.
pub(super) fn with_policy(
    current: Option<&SnapshotJob>,
    policy: SnapshotPolicy,
    now: Timestamp,
) -> SnapshotJob {
    match current {
        None => SnapshotJob {
            policy,
            next_run_at: now,
            pending: None,
            error: None,
        },
        Some(job) if job.policy == policy => job.clone(),
        Some(job) => SnapshotJob {
            next_run_at: if job.error.is_some() || job.next_run_at <= now {
                now
            } else {
                next_occurrence(&policy.schedule, now)
            },
            policy,
            ..job.clone()
        },
    }
}

/// Returns whether [`advance`] has anything to do.
pub(super) fn has_work(record: &InstanceRecord, now: Timestamp) -> bool {
    let Some(job) = &record.intent.snapshot_job else {
        return false;
    };
    let is_due = job.next_run_at <= now;
    !must_wait(record, now) && (job.pending.is_some() || is_due || was_clock_set_back(job, now))
}

/// Performs the next step of the instance's schedule. `storage` tells whether the disks can take a snapshot.
pub(super) fn advance(
    record: &mut InstanceRecord,
    storage: Result<(), ApiError>,
    now: Timestamp,
) -> Option<RunEvent> {
    if !has_work(record, now) {
        return None;
    }
    let mut job = record.intent.snapshot_job.clone()?;
    let event = if let Some(snapshot) = job.pending {
        finish_run(record, &mut job, snapshot)
    } else if job.next_run_at <= now {
        start_run(record, &mut job, storage, now)
    } else {
        job.next_run_at = next_occurrence(&job.policy.schedule, now);
        None
    };
    if let Some(RunEvent::Failed(error)) = &event {
        job.error = Some(error.clone());
        job.next_run_at = retry_time(now).min(next_occurrence(&job.policy.schedule, now));
    }
    record.intent.snapshot_job = Some(job);
    event
}

/// Returns whether the disks must be left alone for now. A run that falls due in the meantime stays due.
fn must_wait(record: &InstanceRecord, now: Timestamp) -> bool {
    let intent = &record.intent;
    let is_leaving = intent.deleting || intent.superseded_by.is_some();
    // A new layer would make a live migration send the disks again.
    let is_migrating = record.active_migration().is_some() || record.is_incoming();
    // A failed snapshot would cancel the rollback, and retention could delete its target.
    let is_rolling_back = intent.rollback_to.is_some();
    // A backup or replication is about to link the layers of all snapshots, so none may disappear.
    let is_being_read = record.snapshots.iter().any(|snapshot| {
        let age_ms = now.unix_ms().abs_diff(snapshot.info.taken_at.unix_ms());
        let is_in_use = snapshot.is_internal && !snapshot.is_replicated && !snapshot.deleting;
        is_in_use && age_ms < CHECKPOINT_GRACE_MS
    });
    is_leaving
        || is_migrating
        || record.has_reserved_disks()
        || is_rolling_back
        || is_being_read
        || record.status.state == RunState::Creating
}

fn start_run(
    record: &mut InstanceRecord,
    job: &mut SnapshotJob,
    storage: Result<(), ApiError>,
    now: Timestamp,
) -> Option<RunEvent> {
    let next_run_at = next_occurrence(&job.policy.schedule, now);
    if is_unchanged(record) {
        (job.next_run_at, job.error) = (next_run_at, None);
        return None;
    }
    if let Err(error) = storage {
        return Some(RunEvent::Failed(error));
    }
    if record.user_snapshot_count() >= DISK_SNAPSHOTS_MAX {
        // Retention normally follows the new snapshot. At the limit it has to come first, but it always
        // spares the newest one.
        apply_retention(record, job.policy.keep.saturating_sub(1).max(1));
        let mut snapshots = record.snapshots.iter();
        if snapshots.any(|snapshot| snapshot.deleting && !snapshot.is_internal) {
            return Some(RunEvent::InProgress);
        }
        let name = record.spec.name.clone();
        return Some(RunEvent::Failed(
            InstanceError::TooManySnapshots { name }.to_api(),
        ));
    }
    let name = snapshot_name(&job.policy.schedule, now);
    let mut snapshot = SnapshotRecord::requested(Uuid::now_v7(), name, now);
    snapshot.info.scheduled = true;
    snapshot.after_launch = Some(record.last_launch_time());
    (job.pending, job.next_run_at) = (Some(snapshot.info.id), next_run_at);
    record.snapshots.push(snapshot);
    Some(RunEvent::InProgress)
}

fn finish_run(record: &mut InstanceRecord, job: &mut SnapshotJob, id: Uuid) -> Option<RunEvent> {
    let mut snapshots = record.snapshots.iter_mut();
    let Some(snapshot) = snapshots.find(|snapshot| snapshot.info.id == id && !snapshot.deleting) else {
        // A user has deleted it, or it was not part of the replica that this instance came from.
        (job.pending, job.error) = (None, None);
        return None;
    };
    if snapshot.is_pending() {
        return Some(RunEvent::InProgress);
    }
    job.pending = None;
    if let Some(failure) = &snapshot.info.failure {
        // Failed attempts must not use up the snapshot limit.
        snapshot.deleting = true;
        return Some(RunEvent::Failed(ApiError::new(
            failure.code,
            failure.message.clone(),
        )));
    }
    job.error = None;
    apply_retention(record, job.policy.keep);
    Some(RunEvent::Succeeded)
}

/// Requests deletion of all but the newest `keep` scheduled snapshots. Clones and images hold their own links
/// to the layers, so they are not affected.
fn apply_retention(record: &mut InstanceRecord, keep: u32) {
    let newest_first = record.snapshots.iter_mut().rev();
    let scheduled = newest_first.filter(|snapshot| is_completed_by_schedule(snapshot));
    for snapshot in scheduled.skip(keep as usize) {
        snapshot.deleting = true;
    }
}

fn is_completed_by_schedule(snapshot: &SnapshotRecord) -> bool {
    snapshot.info.scheduled && snapshot.is_user_snapshot()
}

/// Returns whether the instance has been stopped ever since its last scheduled snapshot. More snapshots would
/// only replace its history with identical copies.
fn is_unchanged(record: &InstanceRecord) -> bool {
    let mut newest_first = record.snapshots.iter().rev();
    let Some(last) = newest_first.find(|snapshot| is_completed_by_schedule(snapshot)) else {
        return false;
    };
    // Which of two times is later says nothing once the clock has been set.
    let is_same_launch = match last.after_launch {
        Some(launch) => launch == record.last_launch_time(),
        None => record.last_launch_time() < last.info.taken_at,
    };
    is_same_launch
        && record.launch.as_ref().is_none_or(|launch| launch.ended)
        && last.info.consistency == Some(Consistency::AtRest)
        && last.layers.len() == record.spec.disks.len()
}

fn was_clock_set_back(job: &SnapshotJob, now: Timestamp) -> bool {
    let next = job.policy.schedule.next_after(now);
    next.is_some_and(|next| next < job.next_run_at)
}

/// Falls back to a day from now if the schedule came from a host that knows a time zone that this one lacks.
fn next_occurrence(schedule: &Schedule, now: Timestamp) -> Timestamp {
    let tomorrow = || Timestamp::from_unix_ms(now.unix_ms() + 24 * 60 * 60 * 1_000);
    schedule.next_after(now).or_else(tomorrow).unwrap_or(now)
}

fn retry_time(now: Timestamp) -> Timestamp {
    Timestamp::from_unix_ms(now.unix_ms() + RETRY_DELAY_MS).unwrap_or(now)
}

/// Returns a name such as `auto-2026-01-31-0200`, in the schedule's time zone.
fn snapshot_name(schedule: &Schedule, now: Timestamp) -> String {
    let local = schedule.local_time(now);
    local.map_or_else(
        || "auto".to_owned(),
        |time| time.strftime("auto-%Y-%m-%d-%H%M").to_string(),
    )
}
