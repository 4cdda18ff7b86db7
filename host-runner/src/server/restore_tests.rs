//! Endpoints for restore tests and their schedules.

use api::{ApiError, RestoreTest, RestoreTestScheduleSet, Schedule, StartRestoreTest, Task};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use crate::backup::BackupError;

type SchedulesResult = Result<JsonResponse<RestoreTestScheduleSet>, ErrorResponse>;

fn schedules_after(api: &ApiState, change: Result<(), BackupError>) -> SchedulesResult {
    change.map_err(|error| error.to_api())?;
    Ok(JsonResponse(api.backups.restore_test_schedules()))
}

/// Tests an instance's newest backup.
///
/// The host restores the backup, boots it without a network and discards it. The instance is not affected. The task
/// waits while another test runs or the host has no room. If the instance has such a task already, it is returned.
#[utoipa::path(
    post, path = "/v1/backups/restore-tests/{id}",
    operation_id = "start_restore_test",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = StartRestoreTest,
    responses(
        (status = 202, body = Task),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "This host has no backup of the instance"),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartRestoreTest>,
) -> Result<(StatusCode, JsonResponse<Task>), ErrorResponse> {
    let task = api.backups.start_restore_test(id, request).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(task)))
}

/// Returns the results of an instance's restore tests on all hosts, newest first.
///
/// They are kept for as long as the instance has a restore point.
#[utoipa::path(
    get, path = "/v1/backups/restore-tests/{id}",
    operation_id = "list_restore_tests",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 200, body = [RestoreTest]))
)]
pub async fn list(State(api): State<ApiState>, PathId(id): PathId) -> JsonResponse<Vec<RestoreTest>> {
    JsonResponse(api.backups.restore_test_results(id))
}

/// Schedules restore tests for the instances of a backup job.
///
/// The schedule reaches the other hosts on the cluster network. Idempotent.
#[utoipa::path(
    put, path = "/v1/backup-jobs/{id}/restore-test",
    operation_id = "set_restore_test_schedule",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    request_body = Schedule,
    responses(
        (status = 200, body = RestoreTestScheduleSet),
        (status = 409, body = ApiError, description = "There is no such job"),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn set_schedule(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(schedule): JsonBody<Schedule>,
) -> SchedulesResult {
    schedules_after(&api, api.backups.set_restore_test_schedule(id, Some(schedule)))
}

/// Disables the scheduled restore tests of a backup job. Idempotent.
#[utoipa::path(
    delete, path = "/v1/backup-jobs/{id}/restore-test",
    operation_id = "disable_restore_test_schedule",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    responses(
        (status = 200, body = RestoreTestScheduleSet),
        (status = 409, body = ApiError, description = "There is no such job"),
    )
)]
pub async fn disable_schedule(State(api): State<ApiState>, PathId(id): PathId) -> SchedulesResult {
    schedules_after(&api, api.backups.set_restore_test_schedule(id, None))
}

/// Returns this host's copy of the pool's restore test schedules.
#[utoipa::path(get, path = "/v1/restore-test-schedules",
    operation_id = "list_restore_test_schedules", responses((status = 200, body = RestoreTestScheduleSet)))]
pub async fn schedules(State(api): State<ApiState>) -> JsonResponse<RestoreTestScheduleSet> {
    JsonResponse(api.backups.restore_test_schedules())
}

/// Merges another host's copy of the restore test schedules into this one.
///
/// The later version of a schedule wins, and invalid ones are ignored. Idempotent.
#[utoipa::path(patch, path = "/v1/restore-test-schedules",
    operation_id = "merge_restore_test_schedules", request_body = RestoreTestScheduleSet,
    responses((status = 200, body = RestoreTestScheduleSet)))]
pub async fn merge_schedules(State(api): State<ApiState>, body: RawBody) -> SchedulesResult {
    // A full set can exceed the size limit of an ordinary request.
    let other: RestoreTestScheduleSet = parse_json(&body.0)?;
    schedules_after(&api, api.backups.merge_restore_test_schedules(other))
}
