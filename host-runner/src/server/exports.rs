//! Endpoints for exporting an instance and downloading the files.

use api::{ApiError, ExportChunk, InstanceExport, StartExport};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, QueryParams, SnapshotPathIds as PathIds};
use crate::compute::export::ExportError;

impl From<ExportError> for ErrorResponse {
    fn from(error: ExportError) -> Self {
        error.to_api().into()
    }
}

/// Starts exporting a stopped instance or a snapshot.
///
/// A task writes the files on the host, which keeps them for 24 hours or until the agent restarts. The export
/// replaces a finished one of the same instance. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/exports/{export}",
    operation_id = "start_export",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("export" = uuid::Uuid, Path, description = "Export ID, chosen by the client"),
    ),
    request_body = StartExport,
    responses(
        (status = 202, body = InstanceExport),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 404, body = ApiError, description = "The instance or the snapshot does not exist"),
        (status = 409, body = ApiError, description = "The instance is running, is being exported, or does not suit the format"),
    )
)]
pub async fn start(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
    JsonBody(request): JsonBody<StartExport>,
) -> Result<(StatusCode, JsonResponse<InstanceExport>), ErrorResponse> {
    let started = Box::pin(api.exports.start(id, export, request)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(started)))
}

/// Returns an export's task and files.
#[utoipa::path(
    get, path = "/v1/instances/{id}/exports/{export}",
    operation_id = "get_export",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("export" = uuid::Uuid, Path, description = "Export ID"),
    ),
    responses((status = 200, body = InstanceExport), (status = 404, body = ApiError))
)]
pub async fn show(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
) -> Result<JsonResponse<InstanceExport>, ErrorResponse> {
    Ok(JsonResponse(api.exports.status(id, export)?))
}

/// Cancels an export and deletes its files. Succeeds if it does not exist.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/exports/{export}",
    operation_id = "delete_export",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("export" = uuid::Uuid, Path, description = "Export ID"),
    ),
    responses((status = 204, description = "The export is being deleted"))
)]
pub async fn delete(State(api): State<ApiState>, PathIds(id, export): PathIds) -> StatusCode {
    api.exports.delete(id, export);
    StatusCode::NO_CONTENT
}

/// Returns up to 4 MiB of an exported file.
#[utoipa::path(
    get, path = "/v1/instances/{id}/exports/{export}/content",
    operation_id = "get_export_content",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("export" = uuid::Uuid, Path, description = "Export ID"),
        ExportChunk,
    ),
    responses(
        (status = 200, content_type = "application/octet-stream", description = "The bytes; none at the end of the file"),
        (status = 400, body = ApiError, description = "The export has no such file yet"),
        (status = 404, body = ApiError),
    )
)]
pub async fn content(
    State(api): State<ApiState>,
    PathIds(id, export): PathIds,
    QueryParams(chunk): QueryParams<ExportChunk>,
) -> Result<Vec<u8>, ErrorResponse> {
    Ok(api.exports.read(id, export, chunk).await?)
}
