//! Endpoints for the host's UPS.

use api::{ApiError, SetUps, UpsStatus};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::JsonBody;

/// Returns the settings and the latest reading of the host's UPS.
#[utoipa::path(get, path = "/v1/ups", operation_id = "get_ups", responses((status = 200, body = UpsStatus)))]
pub async fn status(State(api): State<ApiState>) -> JsonResponse<UpsStatus> {
    JsonResponse(api.ups.status())
}

/// Monitors a UPS through a NUT server, and shuts the host down when its battery is low. Idempotent.
#[utoipa::path(
    put, path = "/v1/ups",
    operation_id = "set_ups",
    request_body = SetUps,
    responses(
        (status = 200, body = UpsStatus),
        (status = 409, body = ApiError, description = "The UPS cannot be read, or would shut the host down at once"),
        (status = 422, body = ApiError, description = "A setting is invalid"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<SetUps>,
) -> Result<JsonResponse<UpsStatus>, ErrorResponse> {
    Ok(JsonResponse(api.ups.set(request).await?))
}

/// Stops monitoring the UPS. Idempotent.
#[utoipa::path(delete, path = "/v1/ups", operation_id = "disable_ups",
    responses((status = 204, description = "The host monitors no UPS")))]
pub async fn disable(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.ups.disable()?;
    Ok(StatusCode::NO_CONTENT)
}
