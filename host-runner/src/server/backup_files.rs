//! Endpoints for browsing a backup and downloading its files.

use api::{
    ApiError, BackupChunk, BackupDownload, BackupListing, BackupListingQuery, BackupSession, OpenBackup,
    StartBackupDownload,
};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, SnapshotPathIds as PathIds};
use crate::backup::BrowseError;

impl From<BrowseError> for ErrorResponse {
    fn from(error: BrowseError) -> Self {
        error.to_api().into()
    }
}

/// Starts opening a backup for browsing.
///
/// A task unpacks the backup and starts a VM that reads its file systems. The session ends after 15 minutes without
/// a listing or a download, or when the agent restarts. Idempotent.
#[utoipa::path(
    put, path = "/v1/backup-sessions/{id}",
    operation_id = "open_backup_session",
    params(("id" = uuid::Uuid, Path, description = "Session ID, chosen by the client")),
    request_body = OpenBackup,
    responses(
        (status = 202, body = BackupSession),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 409, body = ApiError, description = "The backup does not exist, two are open already, or memory is short"),
    )
)]
pub async fn open(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<OpenBackup>,
) -> Result<(StatusCode, JsonResponse<BackupSession>), ErrorResponse> {
    let session = Box::pin(api.backup_browser.open(id, request)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(session)))
}

/// Returns a session's task and, once that has succeeded, the backup's volumes.
#[utoipa::path(
    get, path = "/v1/backup-sessions/{id}",
    operation_id = "get_backup_session",
    params(("id" = uuid::Uuid, Path, description = "Session ID")),
    responses((status = 200, body = BackupSession), (status = 404, body = ApiError))
)]
pub async fn show(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<JsonResponse<BackupSession>, ErrorResponse> {
    Ok(JsonResponse(api.backup_browser.status(id)?))
}

/// Closes a session once its downloads have ended, and deletes the unpacked backup. Succeeds if it does not exist.
#[utoipa::path(
    delete, path = "/v1/backup-sessions/{id}",
    operation_id = "close_backup_session",
    params(("id" = uuid::Uuid, Path, description = "Session ID")),
    responses((status = 204, description = "The session is being closed"))
)]
pub async fn close(State(api): State<ApiState>, PathId(id): PathId) -> StatusCode {
    api.backup_browser.close(id);
    StatusCode::NO_CONTENT
}

/// Returns up to 500 entries of a directory.
#[utoipa::path(
    get, path = "/v1/backup-sessions/{id}/entries",
    operation_id = "list_backup_directory",
    params(("id" = uuid::Uuid, Path, description = "Session ID"), BackupListingQuery),
    responses(
        (status = 200, body = BackupListing),
        (status = 404, body = ApiError, description = "The session has ended"),
        (status = 409, body = ApiError, description = "The directory cannot be read, or an archive is being downloaded"),
        (status = 422, body = ApiError, description = "The volume or the path is invalid"),
    )
)]
pub async fn list(
    State(api): State<ApiState>,
    PathId(id): PathId,
    QueryParams(query): QueryParams<BackupListingQuery>,
) -> Result<JsonResponse<BackupListing>, ErrorResponse> {
    Ok(JsonResponse(api.backup_browser.list(id, query).await?))
}

/// Starts the download of a regular file, or of a directory as a tar archive.
#[utoipa::path(
    post, path = "/v1/backup-sessions/{id}/downloads",
    operation_id = "start_backup_download",
    params(("id" = uuid::Uuid, Path, description = "Session ID")),
    request_body = StartBackupDownload,
    responses(
        (status = 200, body = BackupDownload),
        (status = 404, body = ApiError, description = "The session has ended"),
        (status = 409, body = ApiError, description = "The file cannot be read, or another download is in the way"),
        (status = 422, body = ApiError, description = "The volume or the path is invalid"),
    )
)]
pub async fn start_download(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartBackupDownload>,
) -> Result<JsonResponse<BackupDownload>, ErrorResponse> {
    Ok(JsonResponse(
        api.backup_browser.start_download(id, request).await?,
    ))
}

/// Returns up to 4 MiB of a download. An archive must be read in order; its last chunk can be read again.
#[utoipa::path(
    get, path = "/v1/backup-sessions/{id}/downloads/{download}",
    operation_id = "get_backup_chunk",
    params(
        ("id" = uuid::Uuid, Path, description = "Session ID"),
        ("download" = uuid::Uuid, Path, description = "Download ID"),
        BackupChunk,
    ),
    responses(
        (status = 200, content_type = "application/octet-stream", description = "The bytes; none at the end"),
        (status = 404, body = ApiError, description = "The session has ended"),
        (status = 409, body = ApiError, description = "The download has ended or failed"),
    )
)]
pub async fn read(
    State(api): State<ApiState>,
    PathIds(id, download): PathIds,
    QueryParams(chunk): QueryParams<BackupChunk>,
) -> Result<Vec<u8>, ErrorResponse> {
    Ok(api.backup_browser.read(id, download, chunk.at).await?.into())
}

/// Ends a download early. Succeeds if it does not exist.
#[utoipa::path(
    delete, path = "/v1/backup-sessions/{id}/downloads/{download}",
    operation_id = "end_backup_download",
    params(
        ("id" = uuid::Uuid, Path, description = "Session ID"),
        ("download" = uuid::Uuid, Path, description = "Download ID"),
    ),
    responses((status = 204, description = "The download has ended"))
)]
pub async fn end_download(
    State(api): State<ApiState>,
    PathIds(id, download): PathIds,
) -> Result<StatusCode, ErrorResponse> {
    api.backup_browser.end_download(id, download).await?;
    Ok(StatusCode::NO_CONTENT)
}
