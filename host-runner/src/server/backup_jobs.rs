//! Endpoints for the pool's backup jobs.

use std::sync::Arc;

use api::{ApiError, BackupJobSet, BackupRun, BackupStatus, ErrorCode, SetBackupJob};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{PathId, RawBody, parse_json};
use super::name_claims::Namespace;
use crate::backup::BackupError;
use crate::sys::spawn::SpawnBoxed as _;

type StatusResult = Result<Json<BackupStatus>, ErrorResponse>;

/// Completes a change even if the client disconnects, and returns the resulting status.
async fn apply(
    api: &ApiState,
    change: impl Future<Output = Result<(), BackupError>> + Send + 'static,
) -> StatusResult {
    let result = api.tasks.spawn_boxed(change).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error.to_api())?;
    Ok(Json(api.backups.status().await))
}

pub async fn list(State(api): State<ApiState>) -> Json<BackupJobSet> {
    Json(api.backups.jobs())
}

pub async fn merge(State(api): State<ApiState>, body: RawBody) -> StatusResult {
    // Several jobs with long selections exceed the size limit of an ordinary request.
    let jobs: BackupJobSet = parse_json(&body.0)?;
    let backups = Arc::clone(&api.backups);
    apply(&api, Box::pin(async move { backups.merge_jobs(jobs).await })).await
}

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetBackupJob>,
) -> StatusResult {
    let stored = || {
        let job = api.backups.jobs().jobs.into_iter().find(|job| job.id == id)?;
        Some(SetBackupJob {
            spec: job.spec,
            recovery_key: job.recovery_key,
        })
    };
    let name = |request: &SetBackupJob| request.spec.name.clone();
    let (request, claim) = Namespace::BackupJobs
        .claim_for(&api, &changes, stored, name)
        .await?;

    let backups = Arc::clone(&api.backups);
    let change = async move {
        let _claim = claim;
        backups.set_job(id, request).await
    };
    apply(&api, Box::pin(change)).await
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> StatusResult {
    let backups = Arc::clone(&api.backups);
    apply(&api, Box::pin(async move { backups.delete_job(id).await })).await
}

pub async fn run(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let status = apply(&api, Box::pin(async move { backups.run_job(id).await })).await?;
    Ok((StatusCode::ACCEPTED, status))
}

pub async fn runs(State(api): State<ApiState>, PathId(id): PathId) -> Json<Vec<BackupRun>> {
    Json(api.backups.runs(id).await)
}
