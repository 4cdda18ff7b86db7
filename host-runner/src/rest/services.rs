//! Services, and their members on this machine, which the machine that sees to them has it start and remove.

use api::{ApiError, CreateInstance, Instance, Service, ServiceScale, SetService};
use axum::extract::State;
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::contract::Answer;
use super::extract::{InstanceId, JsonBody};
use super::handlers::Accepted;

/// The pool's services.
#[utoipa::path(get, path = "/v1/services", responses((status = 200, body = [Service])))]
pub async fn list(State(api): State<Api>) -> Answer<Vec<Service>> {
    Answer(api.services.list())
}

/// Makes a service, or changes it to a newer generation: instances that are alike, and share what arrives at its port on any linked machine. Its members follow, on the
/// machines that have room. Safe to repeat.
#[utoipa::path(
    put, path = "/v1/services/{id}",
    params(("id" = uuid::Uuid, Path, description = "A UUID of any version, made by the caller")),
    request_body = SetService,
    responses(
        (status = 200, body = Service),
        (status = 409, body = ApiError, description = "Its port is taken, or somebody else has changed it"),
        (status = 422, body = ApiError, description = "A name or a number breaks its rule"),
    )
)]
pub async fn set(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(asked): JsonBody<SetService>,
) -> Result<Answer<Service>, Failure> {
    let set = api.services.set(id, asked).await;
    set.map(Answer).map_err(|error| Failure::from(error.to_api()))
}

/// Changes how many members a service has.
#[utoipa::path(
    patch, path = "/v1/services/{id}",
    params(("id" = uuid::Uuid, Path, description = "The service's id")),
    request_body = ServiceScale,
    responses(
        (status = 200, body = Service),
        (status = 404, body = ApiError),
        (status = 422, body = ApiError, description = "A number breaks its rule"),
    )
)]
pub async fn scale(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(scale): JsonBody<ServiceScale>,
) -> Result<Answer<Service>, Failure> {
    let scaled = api.services.scale(id, scale);
    scaled.map(Answer).map_err(|error| Failure::from(error.to_api()))
}

/// Ends a service, and removes its members. None there is no error.
#[utoipa::path(
    delete, path = "/v1/services/{id}",
    params(("id" = uuid::Uuid, Path, description = "The service's id")),
    responses((status = 204, description = "Its members go"))
)]
pub async fn end(State(api): State<Api>, InstanceId(id): InstanceId) -> Result<StatusCode, Failure> {
    api.services
        .end(id)
        .map_err(|error| Failure::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}

/// Starts a member of a service.
#[utoipa::path(put, path = "/v1/members/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 202)))]
pub async fn add_member(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    JsonBody(member): JsonBody<CreateInstance>,
) -> Accepted {
    let added: Instance = Box::pin(api.services.add_member(id, member)).await?;
    Ok((StatusCode::ACCEPTED, Answer(added)))
}

/// Removes one, once it has ended what it has begun.
#[utoipa::path(delete, path = "/v1/members/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 204)))]
pub async fn remove_member(State(api): State<Api>, InstanceId(id): InstanceId) -> StatusCode {
    api.services.remove_member(id).await;
    StatusCode::NO_CONTENT
}
