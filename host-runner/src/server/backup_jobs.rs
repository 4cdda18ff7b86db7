//! Endpoints for the pool's backup jobs.

use std::sync::Arc;

use api::{ApiError, BackupJobSet, BackupRun, BackupStatus, ErrorCode, SetBackupJob};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use crate::backup::BackupError;

type StatusResult = Result<JsonResponse<BackupStatus>, ErrorResponse>;

/// Completes a change even if the client disconnects, and returns the resulting status.
async fn apply(
    api: &ApiState,
    change: impl Future<Output = Result<(), BackupError>> + Send + 'static,
) -> StatusResult {
    let result = api.tasks.spawn(change).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error.to_api())?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Returns this host's copy of the pool's backup jobs.
///
/// `GET /v1/backups` also reports each job's next and last run.
#[utoipa::path(get, path = "/v1/backup-jobs",
    operation_id = "list_backup_jobs", responses((status = 200, body = BackupJobSet)))]
pub async fn list(State(api): State<ApiState>) -> JsonResponse<BackupJobSet> {
    JsonResponse(api.backups.jobs())
}

/// Merges another host's copy of the backup jobs into this one.
///
/// Hosts on the cluster network do this among themselves. The later version of a job wins, a deletion wins over
/// every version, and invalid jobs are ignored. Idempotent.
#[utoipa::path(patch, path = "/v1/backup-jobs",
    operation_id = "merge_backup_jobs", request_body = BackupJobSet, responses((status = 200, body = BackupStatus)))]
pub async fn merge(State(api): State<ApiState>, body: RawBody) -> StatusResult {
    // Several jobs with long selections exceed the size limit of an ordinary request.
    let jobs: BackupJobSet = parse_json(&body.0)?;
    let backups = Arc::clone(&api.backups);
    apply(&api, Box::pin(async move { backups.merge_jobs(jobs).await })).await
}

/// Creates or changes a backup job of the pool.
///
/// Each host that has a selected instance sets up the target and runs its part of the job. Idempotent.
#[utoipa::path(
    put, path = "/v1/backup-jobs/{id}",
    operation_id = "set_backup_job",
    params(("id" = uuid::Uuid, Path, description = "Job ID, chosen by the client")),
    request_body = SetBackupJob,
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "This host cannot set up the target, or the job was deleted"),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetBackupJob>,
) -> StatusResult {
    let backups = Arc::clone(&api.backups);
    apply(&api, Box::pin(async move { backups.set_job(id, request).await })).await
}

/// Deletes a backup job.
///
/// Its backups expire by the rule in `GET /v1/restore-points`. Its ID cannot be used again. Idempotent.
#[utoipa::path(
    delete, path = "/v1/backup-jobs/{id}",
    operation_id = "delete_backup_job",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    responses((status = 200, body = BackupStatus))
)]
pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> StatusResult {
    let backups = Arc::clone(&api.backups);
    apply(&api, Box::pin(async move { backups.delete_job(id).await })).await
}

/// Starts a manual run of a backup job on all hosts.
///
/// The backups of a manual run expire by the rule in `GET /v1/restore-points`, not by the job's retention.
#[utoipa::path(
    post, path = "/v1/backup-jobs/{id}/runs",
    operation_id = "run_backup_job",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "There is no such job"),
    )
)]
pub async fn run(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let status = apply(&api, Box::pin(async move { backups.run_job(id).await })).await?;
    Ok((StatusCode::ACCEPTED, status))
}

/// Returns this host's part of a job's runs, newest first.
///
/// It includes the results that the host's instances had on hosts that no longer answer.
#[utoipa::path(
    get, path = "/v1/backup-jobs/{id}/runs",
    operation_id = "list_backup_runs",
    params(("id" = uuid::Uuid, Path, description = "Job ID, or this host's ID for the runs of its own backup settings")),
    responses((status = 200, body = [BackupRun]))
)]
pub async fn runs(State(api): State<ApiState>, PathId(id): PathId) -> JsonResponse<Vec<BackupRun>> {
    JsonResponse(api.backups.runs(id).await)
}
