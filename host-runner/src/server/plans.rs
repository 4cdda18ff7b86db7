//! Endpoints for executing migration plans on behalf of the pool.

use api::{ApiError, ErrorCode, ExecutePlan, PlanExecution, SetPlanPaused};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};

pub async fn execute(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<ExecutePlan>,
) -> Result<(StatusCode, Json<PlanExecution>), ErrorResponse> {
    Ok((
        StatusCode::ACCEPTED,
        Json(api.plan_executor.execute(id, request)?),
    ))
}

pub async fn list(State(api): State<ApiState>) -> Json<Vec<PlanExecution>> {
    Json(api.plan_executor.list())
}

pub async fn set_paused(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetPlanPaused>,
) -> Result<Json<PlanExecution>, ErrorResponse> {
    let plan = api.plan_executor.set_paused(id, request.paused);
    plan.map(Json)
        .ok_or_else(|| ApiError::new(ErrorCode::NoSuchEndpoint, "plan not found on this host").into())
}

pub async fn cancel(State(api): State<ApiState>, PathId(id): PathId) -> StatusCode {
    api.plan_executor.cancel_or_delete(id).await;
    StatusCode::NO_CONTENT
}
