//! Endpoints for backing up and restoring the host's instances.

use std::sync::Arc;

use api::{
    ApiError, BackupConfig, BackupInfo, BackupLocation, BackupStatus, DesktopTemplates, ErrorCode,
    RecoveryKey, RestoreOptions, StartBackup, Task, strict,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody};
use crate::backup::{self, BackupError};
use crate::state::tasks::requester;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::spawn::SpawnBoxed as _;

fn error_response(error: &BackupError) -> ErrorResponse {
    error.to_api().into()
}

pub async fn status(State(api): State<ApiState>) -> Json<BackupStatus> {
    Json(api.backups.status().await)
}

pub async fn enable(
    State(api): State<ApiState>,
    changes: Changes<BackupConfig>,
) -> Result<Json<BackupStatus>, ErrorResponse> {
    let config = changes.apply_to(api.backups.host_job())?;

    let backups = Arc::clone(&api.backups);
    let result = api
        .tasks
        .spawn_boxed(async move { backups.enable(config).await })
        .await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error_response(&error))?;
    Ok(Json(api.backups.status().await))
}

pub async fn disable(State(api): State<ApiState>) -> Result<Json<BackupStatus>, ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let result = api
        .tasks
        .spawn(Box::pin(async move { backups.disable().await }))
        .await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error_response(&error))?;
    Ok(Json(api.backups.status().await))
}

pub async fn run(State(api): State<ApiState>) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .back_up_now()
        .await
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartBackup>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    // A client that disconnects must not leave a repository half initialized.
    let backups = Arc::clone(&api.backups);
    let start = async move { backups.start_backup(id, request).await };
    let result = api
        .tasks
        .spawn_boxed(requester::scope(requester::current(), start))
        .await;

    let task = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))??;
    Ok((StatusCode::ACCEPTED, Json(task)))
}

pub async fn retry_backups(
    State(api): State<ApiState>,
) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .retry_failed_backups()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn check(State(api): State<ApiState>) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .request_check()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn remove_damaged(
    State(api): State<ApiState>,
) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .request_removal_of_damaged()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn generate_key(State(_): State<ApiState>) -> Json<RecoveryKey> {
    Json(backup::BackupManager::generate_recovery_key())
}

pub async fn find(
    State(api): State<ApiState>,
    JsonBody(location): JsonBody<BackupLocation>,
) -> Result<Json<Vec<BackupInfo>>, ErrorResponse> {
    let found = api.backups.list_backups(&location).await;
    found.map(Json).map_err(|error| error_response(&error))
}

pub async fn restore(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<RestoreOptions>,
) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .restore(request)
        .await
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn retry_restore(
    State(api): State<ApiState>,
) -> Result<(StatusCode, Json<BackupStatus>), ErrorResponse> {
    api.backups
        .retry_restores()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, Json(api.backups.status().await)))
}

pub async fn store_templates(
    State(api): State<ApiState>,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    let malformed = |reason: String| ApiError::new(ErrorCode::MalformedRequest, reason);
    let templates: DesktopTemplates = strict::from_slice(&body.0).map_err(|error| malformed(error.reason))?;
    let backups = Arc::clone(&api.backups);
    let result = spawn_blocking_thread(move || backups.store_templates(templates)).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error_response(&error))?;
    Ok(StatusCode::NO_CONTENT)
}
