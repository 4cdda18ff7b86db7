//! Endpoints for the host's own NICs, bonds and bridges.

use api::{ApiError, ErrorCode, HostLink, InterfaceChange, Task};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;
use crate::network::host_config::Links;

pub async fn list() -> Result<Json<Vec<HostLink>>, ErrorResponse> {
    let links = Links::read().await;
    let links = links.map_err(|error| ApiError::new(ErrorCode::NoNetwork, error.to_string()))?;
    Ok(Json(links.to_api()))
}

pub async fn change(
    State(api): State<ApiState>,
    JsonBody(change): JsonBody<InterfaceChange>,
) -> Result<(StatusCode, Json<Task>), ErrorResponse> {
    let started = Box::pin(api.interfaces.start(&change)).await;
    let task = started.map_err(|error| error.to_api(change.name()))?;
    Ok((StatusCode::ACCEPTED, Json(task)))
}
