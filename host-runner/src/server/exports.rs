//! Endpoints for exporting an instance and downloading the files.

use api::{ExportChunk, InstanceExport, StartExport};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, QueryParams, SnapshotPathIds as PathIds};
use crate::compute::export::ExportError;

impl From<ExportError> for ErrorResponse {
    fn from(error: ExportError) -> Self {
        error.to_api().into()
    }
}

pub async fn start(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
    JsonBody(request): JsonBody<StartExport>,
) -> Result<(StatusCode, Json<InstanceExport>), ErrorResponse> {
    let started = Box::pin(api.exports.start(id, export, request)).await?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}

pub async fn show(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
) -> Result<Json<InstanceExport>, ErrorResponse> {
    Ok(Json(api.exports.status(id, export)?))
}

pub async fn delete(State(api): State<ApiState>, PathIds(id, export): PathIds) -> StatusCode {
    api.exports.delete(id, export);
    StatusCode::NO_CONTENT
}

pub async fn content(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
    QueryParams(chunk): QueryParams<ExportChunk>,
) -> Result<Vec<u8>, ErrorResponse> {
    Ok(api.exports.read(id, export, chunk).await?)
}
