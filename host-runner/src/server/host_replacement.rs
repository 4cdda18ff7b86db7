//! Endpoints that replace a host, and that recover from the permanent loss of quorum.

use api::{RecoverQuorum, ReplaceHost, ReplacementPreview, Task};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;

type Accepted = Result<(StatusCode, Json<Task>), ErrorResponse>;

pub async fn preview(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<ReplaceHost>,
) -> Result<Json<ReplacementPreview>, ErrorResponse> {
    Ok(Json(Box::pin(api.replacements.preview(request)).await?))
}

pub async fn start(State(api): State<ApiState>, JsonBody(request): JsonBody<ReplaceHost>) -> Accepted {
    let task = Box::pin(api.replacements.replace(request)).await?;
    Ok((StatusCode::ACCEPTED, Json(task)))
}

pub async fn recover_quorum(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<RecoverQuorum>,
) -> Accepted {
    let task = Box::pin(api.replacements.recover_quorum(request.failed)).await?;
    Ok((StatusCode::ACCEPTED, Json(task)))
}
