//! Endpoints for importing VMs. They exist only on the agent's own socket: an import reads files and logs in to
//! other servers, which no token may make a host do.

use api::{
    ApiError, ErrorCode, ImportChunk, ImportKey, ImportSource, SourceVm, StartImport, Task, UploadedFile,
};
use axum::Extension;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;

use super::ApiState;
use super::caller::Caller;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody, parse_canonical_uuid};
use crate::vm_import::VmImportError;

impl From<VmImportError> for ErrorResponse {
    fn from(error: VmImportError) -> Self {
        match error {
            VmImportError::Instance(error) => (*error).into(),
            other => other.to_api().into(),
        }
    }
}

/// Lists the VMs of a source, and what an import would do with each. Changes nothing on the source.
///
/// Files on this host are read with the permissions of the calling user.
#[utoipa::path(
    post, path = "/v1/imports/scan",
    operation_id = "scan_import_source",
    request_body = ImportSource,
    responses(
        (status = 200, body = [SourceVm]),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 403, body = ApiError, description = "The login failed, or the user may not read the path"),
        (status = 409, body = ApiError, description = "The source cannot be read"),
        (status = 502, body = ApiError, description = "The server is unreachable, or its host key is not the expected one"),
    )
)]
pub async fn scan(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    JsonBody(source): JsonBody<ImportSource>,
) -> Result<JsonResponse<Vec<SourceVm>>, ErrorResponse> {
    let caller = caller.resolve_user().await;
    Ok(JsonResponse(api.vm_imports.scan(source, &caller).await?))
}

/// Returns the public key with which the host logs in to sources if no password is given.
#[utoipa::path(get, path = "/v1/imports/key", operation_id = "get_import_key", responses((status = 200, body = ImportKey)))]
pub async fn key(State(api): State<ApiState>) -> Result<JsonResponse<ImportKey>, ErrorResponse> {
    Ok(JsonResponse(api.vm_imports.key().await?))
}

/// Queues the import of a VM. The instance appears when its disks are complete.
///
/// Repeating the request returns the same task, or resumes an import that has lost its password in a restart
/// of the agent.
#[utoipa::path(
    put, path = "/v1/imports/{id}",
    operation_id = "start_import",
    params(("id" = uuid::Uuid, Path, description = "ID of the new instance")),
    request_body = StartImport,
    responses(
        (status = 202, body = Task),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 403, body = ApiError, description = "The login failed, or the user may not read the path"),
        (status = 409, body = ApiError, description = "The VM cannot be imported, or the host cannot admit it"),
        (status = 422, body = ApiError, description = "A name or number is invalid"),
        (status = 502, body = ApiError, description = "The server is unreachable, or its host key is not the expected one"),
    )
)]
pub async fn start(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartImport>,
) -> Result<(StatusCode, JsonResponse<Task>), ErrorResponse> {
    let caller = caller.resolve_user().await;
    let task = Box::pin(api.vm_imports.start(id, request, caller)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(task)))
}

/// Lists the files of an upload, with how much of each has arrived. An unknown upload has none.
#[utoipa::path(
    get, path = "/v1/imports/uploads/{upload}",
    operation_id = "list_uploaded_files",
    params(("upload" = uuid::Uuid, Path, description = "Upload ID, chosen by the client")),
    responses((status = 200, body = [UploadedFile]))
)]
pub async fn uploaded_files(
    State(api): State<ApiState>,
    PathId(upload): PathId,
) -> Result<JsonResponse<Vec<UploadedFile>>, ErrorResponse> {
    Ok(JsonResponse(api.vm_imports.uploaded_files(upload).await?))
}

/// Deletes an upload, as soon as no import reads it. An unused upload is deleted after 24 hours anyway.
#[utoipa::path(
    delete, path = "/v1/imports/uploads/{upload}",
    operation_id = "delete_upload",
    params(("upload" = uuid::Uuid, Path, description = "Upload ID")),
    responses((status = 204, description = "The upload is deleted or will be"))
)]
pub async fn delete_upload(
    State(api): State<ApiState>,
    PathId(upload): PathId,
) -> Result<StatusCode, ErrorResponse> {
    api.vm_imports.delete_upload(upload).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Uploads one chunk of a file to import from.
///
/// Chunks must arrive in order and may be repeated. A range that is skipped reads as zeros.
#[utoipa::path(
    post, path = "/v1/imports/uploads/{upload}/{file}",
    operation_id = "upload_import_chunk",
    params(
        ("upload" = uuid::Uuid, Path, description = "Upload ID, chosen by the client"),
        ("file" = String, Path, description = "File name"),
        ImportChunk,
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "At most 8 MiB"),
    responses(
        (status = 200, body = UploadedFile),
        (status = 400, body = ApiError, description = "Malformed request"),
        (status = 507, body = ApiError, description = "The file does not fit on the host's disk"),
    )
)]
pub async fn upload_chunk(
    State(api): State<ApiState>,
    path: Result<Path<(String, String)>, PathRejection>,
    QueryParams(chunk): QueryParams<ImportChunk>,
    body: RawBody,
) -> Result<JsonResponse<UploadedFile>, ErrorResponse> {
    let Path((upload, name)) =
        path.map_err(|_| ApiError::new(ErrorCode::MalformedRequest, "the path is not valid UTF-8"))?;
    let upload = parse_canonical_uuid(&upload)?;
    Ok(JsonResponse(
        api.vm_imports.receive_chunk(upload, name, chunk, body.0).await?,
    ))
}
