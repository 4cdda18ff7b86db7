//! Endpoints for the host's UPS.

use api::{SetUps, UpsStatus};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::JsonBody;

pub async fn status(State(api): State<ApiState>) -> JsonResponse<UpsStatus> {
    JsonResponse(api.ups.status())
}

pub async fn set(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<SetUps>,
) -> Result<JsonResponse<UpsStatus>, ErrorResponse> {
    Ok(JsonResponse(api.ups.set(request).await?))
}

pub async fn disable(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.ups.disable()?;
    Ok(StatusCode::NO_CONTENT)
}
