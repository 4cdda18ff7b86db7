//! Endpoints for PCs that have booted from the USB stick, and for the stick's image.

use std::io::SeekFrom;
use std::path::PathBuf;
use std::sync::Arc;

use api::{
    ApiError, ErrorCode, OnboardHost, STICK_CHUNK_BYTES, StickChunk, StickImage, Task, WaitingHost,
    WaitingHostAccess, WaitingHostDetails,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use pairing::{PairedPc, PairingError};
use tokio::fs;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText, QueryParams};
use super::lan_networks::claim_pool_address;
use crate::operations::find_waiting_hosts;
use crate::state::tasks::requester;
use crate::sys::fs::file_error;

type JsonResult<T> = Result<Json<T>, ErrorResponse>;

impl From<PairingError> for ErrorResponse {
    fn from(error: PairingError) -> Self {
        ApiError::from(error).into()
    }
}

pub async fn list() -> JsonResult<Vec<WaitingHost>> {
    Ok(Json(Box::pin(find_waiting_hosts()).await?))
}

pub async fn show(PathText(address): PathText) -> JsonResult<WaitingHost> {
    Ok(Json(pairing::describe(pairing::parse_address(&address)?).await?))
}

pub async fn inspect(JsonBody(access): JsonBody<WaitingHostAccess>) -> JsonResult<WaitingHostDetails> {
    Ok(Json(PairedPc::new(&access)?.details().await?))
}

pub async fn check(JsonBody(access): JsonBody<WaitingHostAccess>) -> Result<StatusCode, ErrorResponse> {
    PairedPc::new(&access)?.check().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn onboard(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<OnboardHost>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    let installation = request.installation.as_ref();
    if let Some(fixed) = installation.and_then(|installation| installation.network.fixed_address.as_ref()) {
        claim_pool_address(&api, fixed.address).await?;
    }

    // Apart from the request, so that a PC that has accepted its order gets its task even if the client is gone.
    let onboarding = Arc::clone(&api.onboarding);
    let start = async move { Box::pin(onboarding.start(request)).await };
    let started = tokio::spawn(requester::scope(requester::current(), start)).await;

    let task = started.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))??;
    Ok((StatusCode::ACCEPTED, Json(task)))
}

pub async fn stick_image(State(api): State<ApiState>) -> Json<Option<StickImage>> {
    Json(find_stick_image(&api).await.map(|(_, image)| image))
}

pub async fn stick_chunk(
    State(api): State<ApiState>,
    QueryParams(chunk): QueryParams<StickChunk>,
) -> Result<Vec<u8>, ErrorResponse> {
    let (path, image) = find_stick_image(&api).await.ok_or_else(|| {
        ApiError::new(
            ErrorCode::ImageNotFound,
            "this host was not installed from the stick",
        )
        .with("image", "stick")
    })?;

    let read = async {
        let mut file = fs::File::open(&path).await?;
        file.seek(SeekFrom::Start(chunk.at.min(image.size_bytes))).await?;

        let mut bytes = Vec::with_capacity(STICK_CHUNK_BYTES);
        file.take(STICK_CHUNK_BYTES as u64)
            .read_to_end(&mut bytes)
            .await?;
        Ok(bytes)
    };
    Ok(read
        .await
        .map_err(|error| file_error("read", &path)(error).to_api())?)
}

/// The stick's installer leaves one file, `VERSION.iso`, in this directory.
async fn find_stick_image(api: &ApiState) -> Option<(PathBuf, StickImage)> {
    let entry = fs::read_dir(&api.onboarding.stick_dir)
        .await
        .ok()?
        .next_entry()
        .await
        .ok()??;

    let image = StickImage {
        version: entry.file_name().to_str()?.strip_suffix(".iso")?.to_owned(),
        size_bytes: entry.metadata().await.ok()?.len(),
    };
    Some((entry.path(), image))
}
