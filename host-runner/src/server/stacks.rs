//! Endpoints for stacks: groups of related services, one per role.

use api::{SetStack, StackPlan};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText};
use super::name_claims::Namespace;

pub async fn set(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<SetStack>,
) -> Result<Json<StackPlan>, ErrorResponse> {
    let _claim = Namespace::Services.claim(&api).await?;
    let plan = api.services.set_stack(&name, &request).await;
    plan.map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn plan(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(request): JsonBody<SetStack>,
) -> Result<Json<StackPlan>, ErrorResponse> {
    let plan = api.services.plan_stack(&name, &request).await;
    plan.map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn delete(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    let result = api.services.delete_stack(&name);
    result.map_err(|error| ErrorResponse::from(error.to_api()))?;

    api.names.unpublish_deleted_services().await?;
    Ok(StatusCode::NO_CONTENT)
}
