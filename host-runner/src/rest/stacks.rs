//! Stacks: services that belong together, each in a role.

use api::{ApiError, SetStack, StackPlan};
use axum::extract::State;
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{JsonBody, PathText};

/// Makes a stack, or changes it: each role becomes the service `NAME-ROLE`, which `GET /v1/services` lists with its port and its passwords. Roles that are as before stay
/// untouched, and those end that the template lacks. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/stacks/{name}", operation_id = "set_stack",
    params(("name" = String, Path, description = "The stack's name, as an instance's")),
    request_body = SetStack,
    responses(
        (status = 200, body = StackPlan, description = "What has begun"),
        (status = 409, body = ApiError, description = "A name is taken, or the pool has no room for it; nothing has changed"),
        (status = 422, body = ApiError, description = "A name or a number breaks its rule"),
    )
)]
pub async fn set(
    State(api): State<Api>,
    PathText(name): PathText,
    JsonBody(asked): JsonBody<SetStack>,
) -> Result<Answer<StackPlan>, Failure> {
    let set = api.services.set_stack(&name, &asked).await;
    set.map(Answer).map_err(|error| Failure::from(error.to_api()))
}

/// Says what would come of making or changing a stack now, and changes nothing.
#[utoipa::path(
    post, path = "/v1/stacks/{name}/plan", operation_id = "plan_stack",
    params(("name" = String, Path, description = "The stack's name")),
    request_body = SetStack,
    responses(
        (status = 200, body = StackPlan),
        (status = 409, body = ApiError, description = "A name is taken, or the pool has no room for it"),
        (status = 422, body = ApiError, description = "A name or a number breaks its rule"),
    )
)]
pub async fn plan(
    State(api): State<Api>,
    PathText(name): PathText,
    JsonBody(asked): JsonBody<SetStack>,
) -> Result<Answer<StackPlan>, Failure> {
    let plan = api.services.plan_stack(&name, &asked).await;
    plan.map(Answer).map_err(|error| Failure::from(error.to_api()))
}

/// Ends all roles of a stack, and removes their members. Those that keep data can be brought back as any deleted instance. None there is no error.
#[utoipa::path(
    delete, path = "/v1/stacks/{name}", operation_id = "end_stack",
    params(("name" = String, Path, description = "The stack's name")),
    responses((status = 204, description = "Its members go"))
)]
pub async fn end(State(api): State<Api>, PathText(name): PathText) -> Result<StatusCode, Failure> {
    let ended = api.services.end_stack(&name);
    ended.map_err(|error| Failure::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}
