//! Endpoints for backing up and restoring the host's instances.

use std::sync::Arc;

use api::{
    ApiError, BackupConfig, BackupInfo, BackupLocation, BackupStatus, DesktopTemplates, ErrorCode,
    RecoveryKey, RestoreAllResponse, RestoreRequest, strict,
};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, RawBody};
use crate::backup::{self, BackupError};
use crate::sys::blocking::spawn_blocking_thread;

fn error_response(error: &BackupError) -> ErrorResponse {
    error.to_api().into()
}

/// Returns the backup status of the host's instances.
#[utoipa::path(get, path = "/v1/backups",
    operation_id = "state", responses((status = 200, body = BackupStatus)))]
pub async fn status(State(api): State<ApiState>) -> JsonResponse<BackupStatus> {
    JsonResponse(api.backups.status().await)
}

/// Sets the host's own backup settings, which apply in addition to the pool's backup jobs.
///
/// Backs up all instances with disks to a directory, starting immediately. Requires restic on the host.
/// Idempotent.
#[utoipa::path(
    put, path = "/v1/backups",
    request_body = BackupConfig,
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "The backup target is unusable"),
        (status = 422, body = ApiError, description = "A number or the directory is invalid"),
    )
)]
pub async fn enable(
    State(api): State<ApiState>,
    JsonBody(config): JsonBody<BackupConfig>,
) -> Result<JsonResponse<BackupStatus>, ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let result = api.tasks.spawn(async move { backups.enable(config).await }).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| error_response(&error))?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Removes the host's own backup settings. Their backups expire as those of a deleted job.
#[utoipa::path(delete, path = "/v1/backups", responses((status = 200, body = BackupStatus)))]
pub async fn disable(State(api): State<ApiState>) -> Result<JsonResponse<BackupStatus>, ErrorResponse> {
    api.backups
        .disable()
        .await
        .map_err(|error| error_response(&error))?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Starts a backup of every instance.
#[utoipa::path(
    post, path = "/v1/backups/run",
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "Every instance to back up is migrating"),
    )
)]
pub async fn run(
    State(api): State<ApiState>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .back_up_now()
        .await
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Retries the failed backups without waiting for the retry delay.
#[utoipa::path(post, path = "/v1/backups/run/again", responses((status = 202, body = BackupStatus)))]
pub async fn retry_backups(
    State(api): State<ApiState>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .retry_failed_backups()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Starts a check of all data in the repository, and a repair if it is damaged.
///
/// The result appears as `check` in `GET /v1/backups`.
#[utoipa::path(
    post, path = "/v1/backups/check",
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "Backups are disabled"),
    )
)]
pub async fn check(
    State(api): State<ApiState>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .request_check()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Starts removing the backups that a check found damaged.
///
/// Old backups are not pruned while damaged ones exist.
#[utoipa::path(
    delete, path = "/v1/backups/damaged",
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "Backups are disabled"),
    )
)]
pub async fn remove_damaged(
    State(api): State<ApiState>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .request_removal_of_damaged()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Generates a recovery key.
///
/// The host does not store it. Without the private key, backups can be opened only by the hosts of the
/// pool.
#[utoipa::path(post, path = "/v1/backups/key",
    operation_id = "key", responses((status = 200, body = RecoveryKey)))]
pub async fn generate_key(State(_): State<ApiState>) -> JsonResponse<RecoveryKey> {
    JsonResponse(backup::BackupManager::generate_recovery_key())
}

/// Lists backups, newest first.
///
/// Returns either the backups in this host's repository and those of its instances, or all backups in a directory that
/// a recovery key opens.
#[utoipa::path(
    post, path = "/v1/backups/find",
    request_body = BackupLocation,
    responses(
        (status = 200, body = [BackupInfo]),
        (status = 409, body = ApiError, description = "No backups were found, or the key does not open them"),
    )
)]
pub async fn find(
    State(api): State<ApiState>,
    JsonBody(location): JsonBody<BackupLocation>,
) -> Result<JsonResponse<Vec<BackupInfo>>, ErrorResponse> {
    let found = api.backups.list_backups(&location).await;
    found.map(JsonResponse).map_err(|error| error_response(&error))
}

/// Restores an instance from a backup and starts it.
///
/// The backup either becomes a new instance or replaces the existing one, which is retained under another
/// name.
#[utoipa::path(
    post, path = "/v1/backups/restore",
    request_body = RestoreRequest,
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "Another restore is running, or the storage cannot be used"),
    )
)]
pub async fn restore(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<RestoreRequest>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .restore(request)
        .await
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Retries the restores that failed last time. Available for one day.
#[utoipa::path(
    post, path = "/v1/backups/restore/again",
    operation_id = "restore_again",
    responses(
        (status = 202, body = BackupStatus),
        (status = 409, body = ApiError, description = "There is no restore to retry"),
    )
)]
pub async fn retry_restore(
    State(api): State<ApiState>,
) -> Result<(StatusCode, JsonResponse<BackupStatus>), ErrorResponse> {
    api.backups
        .retry_restores()
        .map_err(|error| error_response(&error))?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.backups.status().await)))
}

/// Restores the latest backup of every instance that is missing from the pool.
///
/// Instances are restored one at a time. A host that is alone in its pool also adopts the backed-up pool's
/// name, addresses and host locations. Intended for disaster recovery after all hosts have failed: if two
/// hosts run the same instance, both use its address.
#[utoipa::path(
    post, path = "/v1/backups/restore/all",
    request_body = BackupLocation,
    responses(
        (status = 202, body = RestoreAllResponse),
        (status = 409, body = ApiError, description = "No backups were found, the key does not open them, or another restore is running"),
    )
)]
pub async fn restore_all(
    State(api): State<ApiState>,
    JsonBody(location): JsonBody<BackupLocation>,
) -> Result<(StatusCode, JsonResponse<RestoreAllResponse>), ErrorResponse> {
    let result = api.backups.restore_all(&location).await;
    Ok((
        StatusCode::ACCEPTED,
        JsonResponse(result.map_err(|error| error_response(&error))?),
    ))
}

/// Stores the desktop app's templates with the backups.
///
/// The templates otherwise exist only in the app; this lets a restore recover them too. Idempotent.
#[utoipa::path(
    put, path = "/v1/backups/templates",
    operation_id = "keep_templates",
    request_body = DesktopTemplates,
    responses(
        (status = 204, description = "The templates are stored"),
        (status = 422, body = ApiError, description = "Too many templates"),
    )
)]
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
