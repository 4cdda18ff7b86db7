//! Endpoints for browsing a backup, and for downloading and restoring its files.

use api::{
    BackupChunk, BackupDownload, BackupListing, BackupListingQuery, BackupSession, FileRestore, OpenBackup,
    RestoreBackupFile, StartBackupDownload,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, SnapshotPathIds as PathIds};
use crate::backup::BrowseError;

impl From<BrowseError> for ErrorResponse {
    fn from(error: BrowseError) -> Self {
        error.to_api().into()
    }
}

pub async fn open(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<OpenBackup>,
) -> Result<(StatusCode, Json<BackupSession>), ErrorResponse> {
    let session = Box::pin(api.backup_browser.open(id, request)).await?;
    Ok((StatusCode::ACCEPTED, Json(session)))
}

pub async fn show(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<BackupSession>, ErrorResponse> {
    Ok(Json(api.backup_browser.status(id)?))
}

pub async fn close(State(api): State<ApiState>, PathId(id): PathId) -> StatusCode {
    api.backup_browser.close(id);
    StatusCode::NO_CONTENT
}

pub async fn list(
    State(api): State<ApiState>,
    PathId(id): PathId,
    QueryParams(query): QueryParams<BackupListingQuery>,
) -> Result<Json<BackupListing>, ErrorResponse> {
    Ok(Json(api.backup_browser.list(id, query).await?))
}

pub async fn start_download(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartBackupDownload>,
) -> Result<Json<BackupDownload>, ErrorResponse> {
    Ok(Json(api.backup_browser.start_download(id, request).await?))
}

pub async fn read(
    State(api): State<ApiState>,
    PathIds(id, download): PathIds,
    QueryParams(chunk): QueryParams<BackupChunk>,
) -> Result<Vec<u8>, ErrorResponse> {
    Ok(api.backup_browser.read(id, download, chunk.at).await?.into())
}

pub async fn end_download(
    State(api): State<ApiState>,
    PathIds(id, download): PathIds,
) -> Result<StatusCode, ErrorResponse> {
    api.backup_browser.end_download(id, download).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn restore(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<RestoreBackupFile>,
) -> Result<(StatusCode, Json<FileRestore>), ErrorResponse> {
    let started = api.backup_browser.restore(id, request).await?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}
