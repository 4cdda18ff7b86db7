//! Endpoints for services, including those through which a service's managing host adds and removes members
//! on this host.

use api::{CreateInstance, Instance, Service, ServiceScale, SetService};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use super::handlers::InstanceResult;

pub async fn list(State(api): State<ApiState>) -> JsonResponse<Vec<Service>> {
    JsonResponse(api.services.list())
}

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetService>,
) -> Result<JsonResponse<Service>, ErrorResponse> {
    let service = api.services.set(id, request).await;
    service
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn scale(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(scale): JsonBody<ServiceScale>,
) -> Result<JsonResponse<Service>, ErrorResponse> {
    let scaled = api.services.set_scale(id, scale);
    scaled
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    api.services
        .delete(id)
        .map_err(|error| ErrorResponse::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn add_member(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(member): JsonBody<CreateInstance>,
) -> InstanceResult {
    let added: Instance = Box::pin(api.services.add_member(id, member)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(added)))
}

pub async fn remove_member(State(api): State<ApiState>, PathId(id): PathId) -> StatusCode {
    api.services.remove_member(id).await;
    StatusCode::NO_CONTENT
}
