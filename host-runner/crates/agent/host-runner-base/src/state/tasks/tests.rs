//! Tests of the task life cycle.

use api::{ErrorCode, TASKS_MAX, TaskState};

use super::*;

const DAY_S: i64 = 24 * 60 * 60;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_unix_ms(seconds * 1_000).unwrap()
}

fn days(count: u64) -> Duration {
    Duration::from_secs(count * DAY_S.unsigned_abs())
}

/// Returns the table as the next agent loads it.
fn reload(table: &mut TaskTable, now: Timestamp) -> TaskTable {
    let json = serde_json::to_string(&table.take_unsaved()).unwrap();
    TaskTable::load(serde_json::from_str(&json).unwrap(), now)
}

fn spec(kind: TaskKind, instance: usize) -> TaskSpec {
    TaskSpec::for_instance(kind, Uuid::from_u128(instance as u128), "web-1")
}

fn error(message: &str) -> ApiError {
    ApiError::new(ErrorCode::CopyFailed, message)
}

fn tasks(table: &TaskTable) -> Vec<Task> {
    table.entries().map(|entry| entry.task.clone()).collect()
}

/// Returns the number of pending events and whether a write is pending, and clears both.
fn take_effects(table: &mut TaskTable) -> (usize, bool) {
    (table.take_events().len(), table.take_unsaved().is_some())
}

fn run(table: &mut TaskTable, spec: TaskSpec, outcome: TaskOutcome, now: Timestamp) {
    let key = spec.key.clone();
    table.start(spec, None, now);
    table.finish(&key, outcome, now);
}

#[test]
fn progress_is_never_saved_and_is_published_once_a_second() {
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::Backup, 1));
    table.start(spec.clone(), None, at(0));
    table.progress(&spec.key, TaskStepKind::CopyDisks, Some(0), None, at(0));
    assert_eq!(take_effects(&mut table), (2, true));
    for percent in 1..=100 {
        let now = Timestamp::from_unix_ms(i64::from(percent) * 30).unwrap();
        table.progress(&spec.key, TaskStepKind::CopyDisks, Some(percent), None, now);
    }
    assert_eq!(take_effects(&mut table), (2, false));
    assert_eq!(tasks(&table)[0].percent, Some(100));
}

#[test]
fn failure_marks_the_current_step_and_repeated_steps_do_not_accumulate() {
    use TaskStepKind::{Locate, Receive};
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::ImageDownload, 1));
    table.start(spec.clone(), None, at(0));
    for step in [Locate, Receive, Locate, Receive] {
        table.progress(&spec.key, step, None, None, at(1));
    }
    table.finish(&spec.key, TaskOutcome::Failed(error("cut")), at(2));
    let task = &tasks(&table)[0];
    let steps: Vec<_> = task.steps.iter().map(|step| (step.kind, step.state)).collect();
    assert_eq!(
        steps,
        [(Locate, TaskState::Succeeded), (Receive, TaskState::Failed)]
    );
    assert!(task.needs_attention() && task.can_retry && !task.can_cancel);
}

#[test]
fn repeated_periodic_failure_is_one_task_that_clears_on_success() {
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::Replication, 1));
    table.finish(&spec.key, TaskOutcome::Succeeded, at(0));
    assert_eq!(tasks(&table), [], "a routine run is not a task");
    table.fail(spec.clone(), error("unreachable"), at(1));
    take_effects(&mut table);
    table.fail(spec.clone(), error("unreachable"), at(2));
    assert_eq!(take_effects(&mut table), (0, false));
    run(
        &mut table,
        spec.clone(),
        TaskOutcome::Failed(error("full")),
        at(3),
    );
    assert_eq!(tasks(&table)[0].error, Some(error("full")));
    table.finish(&spec.key, TaskOutcome::Succeeded, at(4));
    let [task] = tasks(&table).try_into().unwrap();
    assert_eq!((task.state, task.error), (TaskState::Succeeded, None));
}

#[test]
fn repeated_reports_count_each_ending_once() {
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::Replication, 1));
    table.fail(spec.clone(), error("unreachable"), at(1));
    table.fail(spec.clone(), error("full"), at(2));
    table.finish(&spec.key, TaskOutcome::Succeeded, at(3));
    table.finish(&spec.key, TaskOutcome::Succeeded, at(4));
    let count = |state: TaskState| table.finished_counts()[&(TaskKind::Replication, state)];
    assert_eq!((count(TaskState::Failed), count(TaskState::Succeeded)), (1, 1));
}

#[test]
fn dismissed_periodic_failure_returns_only_if_a_user_requests_the_attempt() {
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::Backup, 1));
    table.fail(spec.clone(), error("full"), at(0));
    table.dismiss(tasks(&table)[0].id, at(1));
    run(
        &mut table,
        spec.clone(),
        TaskOutcome::Failed(error("full")),
        at(2),
    );
    assert!(!tasks(&table)[0].needs_attention());
    table.expect_start(spec.key.clone(), "ada".to_owned());
    table.fail(spec, error("full"), at(3));
    let [task] = tasks(&table).try_into().unwrap();
    assert!(task.needs_attention());
    assert_eq!(task.started_by.as_deref(), Some("ada"));
}

#[test]
fn new_attempt_dismisses_the_earlier_failure_and_keeps_its_error() {
    let (mut table, spec) = (TaskTable::default(), spec(TaskKind::Migration, 1));
    run(
        &mut table,
        spec.clone(),
        TaskOutcome::Failed(error("full")),
        at(0),
    );
    table.start(spec, None, at(1));
    let [first, second] = tasks(&table).try_into().unwrap();
    assert!(first.dismissed && !first.can_retry && first.error.is_some());
    assert_eq!(second.state, TaskState::Running);
}

#[test]
fn restart_interrupts_running_tasks_until_their_owner_resumes_them() {
    let mut table = TaskTable::default();
    table.start(spec(TaskKind::Restore, 1), Some("ada".to_owned()), at(0));
    table.start(spec(TaskKind::ImageSave, 2), None, at(0));
    let id = tasks(&table)[0].id;
    let mut table = reload(&mut table, at(5));
    table.start(spec(TaskKind::Restore, 1), None, at(6));
    let [resumed, lost] = tasks(&table).try_into().unwrap();
    assert_eq!((resumed.id, resumed.state), (id, TaskState::Running));
    assert_eq!(resumed.started_by.as_deref(), Some("ada"));
    assert_eq!(lost.state, TaskState::Interrupted);
    assert!(lost.needs_attention() && !lost.can_retry);
}

#[test]
fn finished_tasks_expire_after_30_days() {
    let mut table = TaskTable::default();
    table.start(spec(TaskKind::Migration, 1), None, at(0));
    run(
        &mut table,
        spec(TaskKind::Backup, 2),
        TaskOutcome::Succeeded,
        at(0),
    );
    table.age(days(29));
    assert_eq!(tasks(&table).len(), 2);
    let mut table = reload(&mut table, at(0));
    table.start(spec(TaskKind::Migration, 1), None, at(0));
    table.age(days(2));
    let [running] = tasks(&table).try_into().unwrap();
    assert_eq!(running.kind, TaskKind::Migration);
}

#[test]
fn clock_that_jumps_ahead_and_back_neither_erases_nor_reorders_tasks() {
    let (mut table, year) = (TaskTable::default(), 365 * DAY_S);
    run(
        &mut table,
        spec(TaskKind::Backup, 1),
        TaskOutcome::Succeeded,
        at(0),
    );
    let mut table = reload(&mut table, at(year));
    run(
        &mut table,
        spec(TaskKind::Backup, 2),
        TaskOutcome::Succeeded,
        at(year),
    );
    table.age(Duration::from_secs(100));
    // The ID of a task also contains the time.
    let mut stored = table.take_unsaved().unwrap();
    stored[1].task.id = Uuid::from_u128(stored[1].task.id.as_u128() + (1 << 120));
    let mut table = TaskTable::load(stored, at(500));
    run(
        &mut table,
        spec(TaskKind::Backup, 3),
        TaskOutcome::Succeeded,
        at(500),
    );
    let dates = |now| -> Vec<_> {
        let tasks = table.entries().map(|entry| entry.dated(now));
        tasks
            .map(|task| (task.started_at, task.finished_at.unwrap()))
            .collect()
    };
    assert_eq!(
        dates(at(500)),
        [0, 400, 500].map(|second| (at(second), at(second)))
    );
}

#[test]
fn task_of_an_earlier_version_has_no_age_yet() {
    let mut table = TaskTable::default();
    run(
        &mut table,
        spec(TaskKind::Backup, 1),
        TaskOutcome::Succeeded,
        at(0),
    );
    let mut stored = serde_json::to_value(table.take_unsaved()).unwrap();
    stored[0].as_object_mut().unwrap().remove("idle_ms").unwrap();
    let table = TaskTable::load(serde_json::from_value(stored).unwrap(), at(0));
    assert_eq!(tasks(&table).len(), 1);
}

#[test]
fn count_limit_evicts_scheduled_backups_before_other_tasks() {
    let mut table = TaskTable::default();
    table.start(spec(TaskKind::Migration, 0), None, at(0));
    table.fail(spec(TaskKind::Replication, 0), error("full"), at(0));
    run(
        &mut table,
        spec(TaskKind::Restore, 0),
        TaskOutcome::Succeeded,
        at(0),
    );
    for instance in 0..TASKS_MAX {
        let backup = spec(TaskKind::Backup, instance);
        run(&mut table, backup, TaskOutcome::Succeeded, at(1));
    }
    let tasks = tasks(&table);
    assert_eq!(tasks.len(), TASKS_MAX);
    assert!(tasks[0].is_open() && tasks[1].is_open());
    assert_eq!(tasks[2].kind, TaskKind::Restore);
    assert_eq!(tasks[3].target.instance, Some(Uuid::from_u128(3)));
}

#[test]
fn download_url_is_stored_only_while_a_retry_is_possible() {
    let mut spec = spec(TaskKind::ImageDownload, 1);
    spec.download = Some(api::DownloadImage {
        address: Some("https://images.example/disk?key=secret".to_owned()),
        ..api::DownloadImage::default()
    });
    let stores_url = |table: &mut TaskTable| {
        let stored = serde_json::to_string(&table.take_unsaved().unwrap());
        stored.unwrap().contains("key=secret")
    };
    let mut table = TaskTable::default();
    run(&mut table, spec.clone(), TaskOutcome::Failed(error("cut")), at(0));
    assert!(stores_url(&mut table));
    run(&mut table, spec, TaskOutcome::Succeeded, at(1));
    assert!(!stores_url(&mut table));
}
