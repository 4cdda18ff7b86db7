//! Endpoints for rolling updates, and for the update operations that a coordinator requests of each host.

use api::{
    AgentPackageFormat, ApiError, ErrorCode, HostUpdateStatus, RollingUpdate, RollingUpdateOptions,
    StartUpdateOperation, UpdatePreview,
};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathText};

pub async fn list(State(api): State<ApiState>) -> Json<Vec<RollingUpdate>> {
    Json(api.updates.latest().into_iter().collect())
}

pub async fn preview(
    State(api): State<ApiState>,
    JsonBody(options): JsonBody<RollingUpdateOptions>,
) -> Result<Json<UpdatePreview>, ErrorResponse> {
    Ok(Json(api.updates.preview(&options).await?))
}

pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(options): JsonBody<RollingUpdateOptions>,
) -> Result<(StatusCode, Json<RollingUpdate>), ErrorResponse> {
    let update = api.updates.start(id, options).await?;
    Ok((StatusCode::ACCEPTED, Json(update)))
}

pub async fn host_status(State(api): State<ApiState>) -> Json<HostUpdateStatus> {
    Json(api.updates.host_status())
}

pub async fn start_operation(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<StartUpdateOperation>,
) -> Result<(StatusCode, Json<HostUpdateStatus>), ErrorResponse> {
    api.updates.updater().start(request)?;
    Ok((StatusCode::ACCEPTED, Json(api.updates.host_status())))
}

pub async fn agent_package(
    State(api): State<ApiState>,
    PathText(format): PathText,
) -> Result<Body, ErrorResponse> {
    let format = match format.as_str() {
        "deb" => AgentPackageFormat::Deb,
        "archive" => AgentPackageFormat::Archive,
        _ => return Err(ApiError::new(ErrorCode::NoSuchEndpoint, "unknown package format").into()),
    };
    let package = api.updates.updater().package(format)?;
    Ok(Body::from_stream(futures::stream::once(package)))
}
