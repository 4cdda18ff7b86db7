//! Endpoints for the image catalogue, and for downloading, uploading and deleting images.

use std::sync::Arc;

use api::{ApiError, CatalogueImage, DownloadImage, ErrorCode, ImageDownload, ImageFromUpload, UploadChunk};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::caller::{Caller, OnBehalfOf};
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText, QueryParams, RawBody};
use crate::cluster::images::check_unused;
use crate::images::ImageError;
use crate::images::downloads::InstanceDisk;
use crate::state::tasks::requester;

pub async fn catalogue(State(api): State<ApiState>) -> Json<Vec<CatalogueImage>> {
    Json(api.downloads.catalogue().to_api())
}

pub async fn list(State(api): State<ApiState>) -> Json<Vec<ImageDownload>> {
    Json(api.downloads.list())
}

pub async fn download(
    State(api): State<ApiState>,
    PathText(image): PathText,
    JsonBody(request): JsonBody<DownloadImage>,
) -> Result<(StatusCode, Json<ImageDownload>), ErrorResponse> {
    let status = match request.instance {
        None if request.snapshot.is_some() => {
            let message = "`snapshot` requires `instance`";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message)
                .with("field", "snapshot")
                .into());
        }
        None => api.downloads.request_image(&image, &request).await?,
        Some(_) if request.address.is_some() || request.digest.is_some() => {
            let message = "`instance` cannot be combined with `address` or `digest`; specify only one source for the image";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message)
                .with("field", "instance")
                .into());
        }
        Some(instance) => {
            let (files, base_image) = api.instances.disk_for_image(instance, request.snapshot).await?;
            if api::is_container_image(base_image.name()) {
                let message =
                    "cannot save a container as an image; clone the instance, or build a container image";
                return Err(ApiError::new(ErrorCode::NoImage, message).into());
            }
            let boot = api
                .instances
                .boot_files_for_image(instance, request.snapshot, base_image)
                .await?;
            api.downloads
                .create_from_disk(&image, request, InstanceDisk::new(files, boot))?
        }
    };
    Ok((StatusCode::ACCEPTED, Json(status)))
}

pub async fn upload_chunk(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    on_behalf: Option<Extension<OnBehalfOf>>,
    PathText(image): PathText,
    QueryParams(chunk): QueryParams<UploadChunk>,
    body: RawBody,
) -> Result<(StatusCode, Json<ImageDownload>), ErrorResponse> {
    let downloads = Arc::clone(&api.downloads);
    // Chunks are not audited, so no requester is set. Only the first chunk starts a task.
    let login = match (chunk.at, on_behalf) {
        (0, Some(Extension(OnBehalfOf(login)))) => Some(login),
        (0, None) => caller.resolve_user().await.name,
        _ => None,
    };
    let receive = move || downloads.receive_chunk(&image, &chunk, &body.0);
    let result = tokio::task::spawn_blocking(move || requester::sync_scope(login, receive)).await;
    Ok((
        StatusCode::ACCEPTED,
        Json(result.map_err(ImageError::Interrupted)??),
    ))
}

pub async fn create_from_upload(
    State(api): State<ApiState>,
    PathText(image): PathText,
    JsonBody(request): JsonBody<ImageFromUpload>,
) -> Result<(StatusCode, Json<ImageDownload>), ErrorResponse> {
    let file = api
        .vm_imports
        .complete_file(request.upload, &request.file)
        .await?;
    let file = file.ok_or_else(|| {
        ApiError::new(
            ErrorCode::ConflictingSpec,
            "the file has not been uploaded completely",
        )
    })?;
    let replace = request.replace;
    let (downloads, login) = (Arc::clone(&api.downloads), requester::current());
    let result = tokio::task::spawn_blocking(move || {
        requester::sync_scope(login, || downloads.receive_file(&image, &file, replace))
    })
    .await;
    let status = result.map_err(ImageError::Interrupted)??;
    api.vm_imports.delete_upload(request.upload).await?;
    Ok((StatusCode::ACCEPTED, Json(status)))
}

pub async fn cancel(State(api): State<ApiState>, PathText(image): PathText) -> StatusCode {
    api.downloads.cancel(&image);
    StatusCode::NO_CONTENT
}

pub async fn remove_image(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    check_unused(&name, &api.instances.names_using_image(&name).await)?;

    Box::pin(api.pool_images.remove_own_copy(&name)).await?;

    free_space_of(&api, &name).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Frees the space of a removed image. If that fails, the periodic pass frees it later.
pub(super) async fn free_space_of(api: &ApiState, name: &str) {
    if let Err(error) = api
        .replication
        .prune_images(|version| version.name() == name)
        .await
    {
        tracing::warn!(image = name, %error, "cannot free the space of a removed image yet");
    }
}
