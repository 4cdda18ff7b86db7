//! Endpoints for restore tests and their schedules.

use api::{RestoreTest, RestoreTestScheduleSet, Schedule, StartRestoreTest, Task};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use crate::backup::BackupError;

type SchedulesResult = Result<Json<RestoreTestScheduleSet>, ErrorResponse>;

fn schedules_after(api: &ApiState, change: Result<(), BackupError>) -> SchedulesResult {
    change.map_err(|error| error.to_api())?;
    Ok(Json(api.backups.restore_test_schedules()))
}

pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartRestoreTest>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    let task = api.backups.start_restore_test(id, request).await?;
    Ok((StatusCode::ACCEPTED, Json(task)))
}

pub async fn list(State(api): State<ApiState>, PathId(id): PathId) -> Json<Vec<RestoreTest>> {
    Json(api.backups.restore_test_results(id))
}

pub async fn set_schedule(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<Schedule>,
) -> SchedulesResult {
    let schedules = api.backups.restore_test_schedules().schedules;
    let stored = schedules.into_iter().find(|entry| entry.job == id);
    let schedule = changes.apply_to(stored.and_then(|entry| entry.schedule))?;

    schedules_after(&api, api.backups.set_restore_test_schedule(id, Some(schedule)))
}

pub async fn disable_schedule(State(api): State<ApiState>, PathId(id): PathId) -> SchedulesResult {
    schedules_after(&api, api.backups.set_restore_test_schedule(id, None))
}

pub async fn schedules(State(api): State<ApiState>) -> Json<RestoreTestScheduleSet> {
    Json(api.backups.restore_test_schedules())
}

pub async fn merge_schedules(State(api): State<ApiState>, body: RawBody) -> SchedulesResult {
    // A full set can exceed the size limit of an ordinary request.
    let other: RestoreTestScheduleSet = parse_json(&body.0)?;
    schedules_after(&api, api.backups.merge_restore_test_schedules(other))
}
