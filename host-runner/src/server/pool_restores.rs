//! Endpoints for restoring a whole pool, and for choosing the host of a restore.

use std::sync::Arc;

use api::{
    ApiError, BackupLocation, ErrorCode, PoolRestorePlan, PoolRestoreRequest, RestoreAllResponse,
    RestoreHost, RestoreRequest, StartedPoolRestore,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, RawBody};
use super::hosted_backups::{OptionalPeer, calling_host};
use super::peer_json::parse_from_peer;
use crate::backup::{BackupError, HostReadiness};
use crate::sys::spawn::SpawnBoxed as _;

type Accepted<T> = Result<(StatusCode, Json<T>), ErrorResponse>;

/// Runs `work` to its end, even if the client disconnects.
async fn complete<T: Send + 'static>(
    api: &ApiState,
    work: impl Future<Output = Result<T, BackupError>> + Send + 'static,
) -> Result<T, ApiError> {
    let result = api.tasks.spawn_boxed(work).await;
    result
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?
        .map_err(|error| error.to_api())
}

pub async fn choose_host(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<RestoreRequest>,
) -> Result<Json<RestoreHost>, ErrorResponse> {
    let host = Box::pin(api.backups.choose_restore_host(&request)).await;
    Ok(Json(host.map_err(|error| error.to_api())?))
}

pub async fn preview(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<PoolRestoreRequest>,
) -> Result<Json<PoolRestorePlan>, ErrorResponse> {
    let plan = api.backups.preview_pool_restore(request).await;
    Ok(Json(plan.map_err(|error| error.to_api())?))
}

pub async fn start(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<PoolRestoreRequest>,
) -> Accepted<StartedPoolRestore> {
    let backups = Arc::clone(&api.backups);
    let started = complete(&api, async move { backups.restore_pool(request).await }).await?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}

pub async fn start_here(
    State(api): State<ApiState>,
    JsonBody(location): JsonBody<BackupLocation>,
) -> Accepted<RestoreAllResponse> {
    let backups = Arc::clone(&api.backups);
    let started = complete(&api, async move { backups.restore_all(&location).await }).await?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}

pub async fn survey(
    State(api): State<ApiState>,
    caller: OptionalPeer,
    body: RawBody,
) -> Result<Json<HostReadiness>, ErrorResponse> {
    calling_host(&api, caller)?;
    Ok(Json(api.backups.restore_readiness(parse_from_peer(&body)?).await))
}

pub async fn accept_assignment(
    State(api): State<ApiState>,
    caller: OptionalPeer,
    body: RawBody,
) -> Result<Json<Vec<ApiError>>, ErrorResponse> {
    calling_host(&api, caller)?;
    let assignment = parse_from_peer(&body)?;

    let backups = Arc::clone(&api.backups);
    let problems = complete(&api, async move { backups.accept_assignment(assignment).await }).await?;
    Ok(Json(problems))
}
