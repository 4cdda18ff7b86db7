//! Endpoints for the pool's remote backup targets, and for the off-site copies of jobs.

use std::sync::Arc;

use api::{
    ApiError, BackupStatus, ErrorCode, OffsiteCopy, RemoteTargetKey, RemoteTargetList, RemoteTargetSet,
    RemoteTargetTest, SetRemoteTarget,
};
use axum::extract::State;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use crate::backup::{BackupError, BackupManager};
use crate::sys::blocking::spawn_blocking_thread;

type Reply<T> = Result<JsonResponse<T>, ErrorResponse>;

/// Runs an operation that may write the state file.
async fn run<T: Send + 'static>(
    api: &ApiState,
    operation: impl FnOnce(&BackupManager) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let result = spawn_blocking_thread(move || operation(&backups)).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(result.map_err(|error| error.to_api())?)
}

/// Returns this host's copy of the pool's S3 and SFTP targets, without their secrets.
#[utoipa::path(get, path = "/v1/backup-targets",
    operation_id = "list_backup_targets", responses((status = 200, body = RemoteTargetList)))]
pub async fn list(State(api): State<ApiState>) -> JsonResponse<RemoteTargetList> {
    JsonResponse(api.backups.remote_targets())
}

/// Creates or changes an S3 or SFTP target of the pool.
///
/// Does not connect to it. A job names the target with the `folder` `target:ID`. Idempotent.
#[utoipa::path(
    put, path = "/v1/backup-targets/{id}",
    operation_id = "set_backup_target",
    params(("id" = uuid::Uuid, Path, description = "Target ID, chosen by the client")),
    request_body = SetRemoteTarget,
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "The target was deleted, or is in use and would lose its backups"),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetRemoteTarget>,
) -> Reply<BackupStatus> {
    run(&api, move |backups| backups.set_remote_target(id, request)).await?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Deletes a target and its secret.
///
/// The backups on it are retained. Its ID cannot be used again. Idempotent.
#[utoipa::path(
    delete, path = "/v1/backup-targets/{id}",
    operation_id = "delete_backup_target",
    params(("id" = uuid::Uuid, Path, description = "Target ID")),
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "A job uses the target"),
    )
)]
pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> Reply<BackupStatus> {
    run(&api, move |backups| backups.delete_remote_target(id)).await?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Tests whether this host can list, write, read and delete at a target, without saving its settings.
#[utoipa::path(
    post, path = "/v1/backup-targets/{id}/test",
    operation_id = "test_backup_target",
    params(("id" = uuid::Uuid, Path, description = "ID of the target, which need not exist yet")),
    request_body = SetRemoteTarget,
    responses(
        (status = 200, body = RemoteTargetTest),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn test(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetRemoteTarget>,
) -> Reply<RemoteTargetTest> {
    let result = api.backups.test_remote_target(id, &request).await;
    Ok(JsonResponse(result.map_err(|error| error.to_api())?))
}

/// Returns the public key to install on the server of an SFTP target.
///
/// For a target that does not exist yet, this is the key that it gets if it is created on this host.
#[utoipa::path(
    get, path = "/v1/backup-targets/{id}/ssh-key",
    operation_id = "backup_target_key",
    params(("id" = uuid::Uuid, Path, description = "Target ID")),
    responses((status = 200, body = RemoteTargetKey))
)]
pub async fn key(State(api): State<ApiState>, PathId(id): PathId) -> Reply<RemoteTargetKey> {
    (run(&api, move |backups| backups.remote_target_key(id)).await).map(JsonResponse)
}

/// Merges another host's copy of the targets and off-site copies into this one, and returns the result.
///
/// The body and the response contain the targets' secrets. Hosts on the cluster network do this among themselves;
/// the pool API does not offer it. Idempotent.
#[utoipa::path(post, path = "/v1/backup-targets/exchange",
    operation_id = "exchange_backup_targets", request_body = RemoteTargetSet, responses((status = 200, body = RemoteTargetSet)))]
pub async fn exchange(State(api): State<ApiState>, body: RawBody) -> Reply<RemoteTargetSet> {
    // Several targets with certificates exceed the size limit of an ordinary request.
    let incoming: RemoteTargetSet = parse_json(&body.0)?;
    (run(&api, move |backups| backups.exchange_remote_targets(incoming)).await).map(JsonResponse)
}

/// Sets the off-site copy of a backup job.
///
/// Each host copies the job's backups there, starting with the existing ones. Idempotent.
#[utoipa::path(
    put, path = "/v1/backup-jobs/{id}/offsite-copy",
    operation_id = "set_offsite_copy",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    request_body = OffsiteCopy,
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "There is no such job or target, or it is the job's own target"),
        (status = 422, body = ApiError, description = "A field is invalid"),
    )
)]
pub async fn set_offsite_copy(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(copy): JsonBody<OffsiteCopy>,
) -> Reply<BackupStatus> {
    run(&api, move |backups| backups.set_offsite_copy(id, Some(copy))).await?;
    Ok(JsonResponse(api.backups.status().await))
}

/// Disables the off-site copy of a backup job.
///
/// The copied backups are retained and no longer pruned. Idempotent.
#[utoipa::path(
    delete, path = "/v1/backup-jobs/{id}/offsite-copy",
    operation_id = "disable_offsite_copy",
    params(("id" = uuid::Uuid, Path, description = "Job ID")),
    responses(
        (status = 200, body = BackupStatus),
        (status = 409, body = ApiError, description = "There is no such job"),
    )
)]
pub async fn disable_offsite_copy(State(api): State<ApiState>, PathId(id): PathId) -> Reply<BackupStatus> {
    run(&api, move |backups| backups.set_offsite_copy(id, None)).await?;
    Ok(JsonResponse(api.backups.status().await))
}
