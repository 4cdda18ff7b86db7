//! Plans that this machine carries out for the pool.

use api::{ApiError, CarriedPlan, CarryOut, ErrorCode, SteerPlan};
use axum::extract::State;
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{InstanceId, JsonBody};

/// Carries a plan out: the steps in their order, a few moves at a time, whether or not anybody looks. Safe to repeat. It stops at the first move that fails. A plan has
/// any UUID that nothing else has.
#[utoipa::path(
    put, path = "/v1/plans/{id}",
    params(("id" = uuid::Uuid, Path, description = "A UUID of any version, made by the caller")),
    request_body = CarryOut,
    responses(
        (status = 202, body = CarriedPlan),
        (status = 409, body = ApiError, description = "Another one is being carried out, or this machine is not linked with those of its moves"),
        (status = 422, body = ApiError, description = "It has too many moves"),
    )
)]
pub async fn begin(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(order): JsonBody<CarryOut>,
) -> Result<(StatusCode, Answer<CarriedPlan>), Failure> {
    Ok((StatusCode::ACCEPTED, Answer(api.controller.begin(id, order)?)))
}

/// The plans that this machine carries out, and those that it has carried out last.
#[utoipa::path(get, path = "/v1/plans", responses((status = 200, body = [CarriedPlan])))]
pub async fn list(State(api): State<Api>) -> Answer<Vec<CarriedPlan>> {
    Answer(api.controller.list())
}

/// Has a plan pause, or go on. Moves that are under way end all the same.
#[utoipa::path(
    patch, path = "/v1/plans/{id}",
    params(("id" = uuid::Uuid, Path, description = "The plan's id")),
    request_body = SteerPlan,
    responses((status = 200, body = CarriedPlan), (status = 404, body = ApiError))
)]
pub async fn steer(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(steer): JsonBody<SteerPlan>,
) -> Result<Answer<CarriedPlan>, Failure> {
    let steered = api.controller.steer(id, steer.paused);
    steered.map(Answer).ok_or_else(|| {
        ApiError::new(ErrorCode::NoSuchEndpoint, "this machine carries out no such plan").into()
    })
}

/// Calls a plan off, or forgets one that has ended. What is under way is taken back where it can be; what has moved stays where it is.
#[utoipa::path(
    delete, path = "/v1/plans/{id}",
    params(("id" = uuid::Uuid, Path, description = "The plan's id")),
    responses((status = 204, description = "Nothing more of it begins"))
)]
pub async fn end(State(api): State<Api>, InstanceId(id): InstanceId) -> StatusCode {
    api.controller.end(id).await;
    StatusCode::NO_CONTENT
}
