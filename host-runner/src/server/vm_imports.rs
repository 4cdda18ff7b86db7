//! Endpoints for importing VMs. They exist only on the agent's own socket: an import reads files and logs in to
//! other servers, which no token may make a host do.

use api::{
    ApiError, ErrorCode, ImportChunk, ImportKey, ImportSource, SourceVm, StartImport, Task, UploadedFile,
};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::caller::Caller;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody, parse_canonical_uuid};
use super::lan_networks::claim_addresses;
use crate::vm_import::VmImportError;

impl From<VmImportError> for ErrorResponse {
    fn from(error: VmImportError) -> Self {
        match error {
            VmImportError::Instance(error) => (*error).into(),
            other => other.to_api().into(),
        }
    }
}

pub async fn scan(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    JsonBody(source): JsonBody<ImportSource>,
) -> Result<Json<Vec<SourceVm>>, ErrorResponse> {
    let caller = caller.resolve_user().await;
    Ok(Json(api.vm_imports.scan(source, &caller).await?))
}

pub async fn key(State(api): State<ApiState>) -> Result<Json<ImportKey>, ErrorResponse> {
    Ok(Json(api.vm_imports.key().await?))
}

pub async fn start(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<StartImport>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    let _addresses = match &request.spec {
        Some(spec) => claim_addresses(&api, id, spec, None).await?,
        None => None,
    };

    let caller = caller.resolve_user().await;
    let task = Box::pin(api.vm_imports.start(id, request, caller)).await?;
    Ok((StatusCode::ACCEPTED, Json(task)))
}

pub async fn uploaded_files(
    State(api): State<ApiState>,
    PathId(upload): PathId,
) -> Result<Json<Vec<UploadedFile>>, ErrorResponse> {
    Ok(Json(api.vm_imports.uploaded_files(upload).await?))
}

pub async fn delete_upload(
    State(api): State<ApiState>,
    PathId(upload): PathId,
) -> Result<StatusCode, ErrorResponse> {
    api.vm_imports.delete_upload(upload).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn upload_chunk(
    State(api): State<ApiState>,
    path: Result<Path<(String, String)>, PathRejection>,
    QueryParams(chunk): QueryParams<ImportChunk>,
    body: RawBody,
) -> Result<Json<UploadedFile>, ErrorResponse> {
    let Path((upload, name)) =
        path.map_err(|_| ApiError::new(ErrorCode::MalformedRequest, "the path is not valid UTF-8"))?;
    let upload = parse_canonical_uuid(&upload)?;
    Ok(Json(
        api.vm_imports.receive_chunk(upload, name, chunk, body.0).await?,
    ))
}
