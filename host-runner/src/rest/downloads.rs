//! What can be had, what is on its way, and what goes.

use std::sync::Arc;

use api::{ApiError, CatalogueImage, DownloadImage, ErrorCode, FilePiece, ImageDownload};
use axum::extract::State;
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{FileBytes, JsonBody, PathText, QueryOf};
use crate::downloads::InstanceDisk;
use crate::images::ImageError;

/// The systems whose images the machine fetches when an instance needs them.
#[utoipa::path(get, path = "/v1/catalogue", responses((status = 200, body = [CatalogueImage])))]
pub async fn catalogue(State(api): State<Api>) -> Answer<Vec<CatalogueImage>> {
    Answer(api.downloads.catalogue().to_api())
}

/// The images that are on their way, and those that failed last.
#[utoipa::path(get, path = "/v1/downloads", responses((status = 200, body = [ImageDownload])))]
pub async fn list(State(api): State<Api>) -> Answer<Vec<ImageDownload>> {
    Answer(api.downloads.list())
}

/// Fetches an image: the newest build of a system of the catalogue, what is at an address, or an instance's disk. One of its name is replaced when it is there; one that
/// is on its way is left as it is.
#[utoipa::path(
    put, path = "/v1/downloads/{image}",
    params(("image" = String, Path, description = "The image's name")),
    request_body = DownloadImage,
    responses(
        (status = 202, body = ImageDownload),
        (status = 400, body = ApiError, description = "Malformed"),
        (status = 404, body = ApiError, description = "The catalogue has no such system, or the machine no such instance"),
        (status = 409, body = ApiError, description = "The instance runs"),
        (status = 422, body = ApiError, description = "The name breaks its rule"),
        (status = 502, body = ApiError, description = "Nothing is fetched from this address"),
    )
)]
pub async fn download(
    State(api): State<Api>,
    PathText(image): PathText,
    JsonBody(order): JsonBody<DownloadImage>,
) -> Result<(StatusCode, Answer<ImageDownload>), Failure> {
    let shown = match order.instance {
        None if order.snapshot.is_some() => {
            let message = "a snapshot is one of an instance's: say which instance";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message)
                .with("field", "snapshot")
                .into());
        }
        None => api.downloads.ask(&image, &order)?,
        Some(_) if order.address.is_some() || order.digest.is_some() => {
            let message =
                "an image is made of an instance's disk, or of what is at an address: leave one of them out";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message)
                .with("field", "instance")
                .into());
        }
        Some(instance) => {
            let (files, made_from) = api.instances.still_disk(instance, order.snapshot).await?;
            let boot = api.images.describe(made_from).await?;
            api.downloads
                .copy(&image, order.title, InstanceDisk::new(files, boot))?
        }
    };
    Ok((StatusCode::ACCEPTED, Answer(shown)))
}

/// Takes a piece of an image's file: where the machine cannot fetch it, and where nobody else has it. Pieces come in order, the first at 0; one may come
/// twice. With the last one the file becomes the image.
#[utoipa::path(
    post, path = "/v1/downloads/{image}/file",
    params(("image" = String, Path, description = "The image's name"), FilePiece),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "At most 8 MiB"),
    responses(
        (status = 202, body = ImageDownload),
        (status = 400, body = ApiError, description = "Malformed"),
        (status = 409, body = ApiError, description = "Something is missing before this piece"),
        (status = 507, body = ApiError, description = "The disk is full"),
    )
)]
pub async fn take(
    State(api): State<Api>,
    PathText(image): PathText,
    QueryOf(piece): QueryOf<FilePiece>,
    body: FileBytes,
) -> Result<(StatusCode, Answer<ImageDownload>), Failure> {
    let downloads = Arc::clone(&api.downloads);
    let taken = tokio::task::spawn_blocking(move || downloads.take(&image, &piece, &body.0)).await;
    Ok((
        StatusCode::ACCEPTED,
        Answer(taken.map_err(ImageError::Interrupted)??),
    ))
}

/// Calls a download off, or forgets how it failed. What has come in is kept for a week, in case that it is wanted after all.
#[utoipa::path(
    delete, path = "/v1/downloads/{image}",
    params(("image" = String, Path, description = "The image's name")),
    responses((status = 204, description = "It is not fetched any more"))
)]
pub async fn cancel(State(api): State<Api>, PathText(image): PathText) -> StatusCode {
    api.downloads.cancel(&image);
    StatusCode::NO_CONTENT
}

/// Removes an image that no instance needs. The disks of instances are their own.
#[utoipa::path(
    delete, path = "/v1/images/{name}",
    params(("name" = String, Path, description = "The image's name")),
    responses(
        (status = 204, description = "It is gone"),
        (status = 404, body = ApiError, description = "There is none"),
        (status = 409, body = ApiError, description = "Instances are started from it"),
    )
)]
pub async fn remove_image(State(api): State<Api>, PathText(name): PathText) -> Result<StatusCode, Failure> {
    let users = api.instances.with_image(&name).await;
    if !users.is_empty() {
        let instances = users.join(", ");
        let message = format!("{name} is needed to start {instances}; delete them first");
        let error = ApiError::new(ErrorCode::ImageInUse, message);
        return Err(error.with("image", name).with("instances", instances).into());
    }
    let images = api.images.clone();
    let image = name.clone();
    let removed = tokio::task::spawn_blocking(move || images.remove(&image)).await;
    removed.map_err(ImageError::Interrupted)??;
    // The image is gone either way, and the periodic pass frees the space later.
    if let Err(error) = api.copies.prune_images(|version| version.name() == name).await {
        tracing::warn!(image = name, %error, "cannot free the space of a removed image yet");
    }
    Ok(StatusCode::NO_CONTENT)
}
