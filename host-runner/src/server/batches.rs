//! Endpoints for batches.

use api::{ApiError, Batch, ErrorCode, StartBatch};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};

pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(batch): JsonBody<StartBatch>,
) -> Result<(StatusCode, Json<Batch>), ErrorResponse> {
    Ok((StatusCode::ACCEPTED, Json(api.batches.start(id, batch)?)))
}

pub async fn show(State(api): State<ApiState>, PathId(id): PathId) -> Result<Json<Batch>, ErrorResponse> {
    api.batches.get(id).map(Json).ok_or_else(|| {
        let message = format!("batch {id} is not running on this host; its task says how it has ended");
        ApiError::new(ErrorCode::TaskNotFound, message)
            .with("id", id.to_string())
            .into()
    })
}
