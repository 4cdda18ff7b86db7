//! Endpoints for the host's UPS.

use api::{SetUps, UpsStatus};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;

pub async fn status(State(api): State<ApiState>) -> Json<UpsStatus> {
    Json(api.ups.status())
}

pub async fn set(
    State(api): State<ApiState>,
    changes: Changes<SetUps>,
) -> Result<Json<UpsStatus>, ErrorResponse> {
    let stored = api.ups.status().settings;
    let request = changes.apply_to(stored.map(|settings| SetUps {
        settings,
        password: None,
    }))?;

    Ok(Json(api.ups.set(request).await?))
}

pub async fn disable(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.ups.disable()?;
    Ok(StatusCode::NO_CONTENT)
}
