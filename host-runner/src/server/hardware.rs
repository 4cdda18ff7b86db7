//! Endpoints that change an instance's virtual hardware.

use std::sync::Arc;

use api::{ApiError, HardwareConfig, Instance};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::extract::{JsonBody, PathId};
use super::handlers::{InstanceResult, run_write};
use crate::compute::manager::InstanceManager;

/// Sets an instance's hardware, whether or not it is running.
///
/// A running guest gets other CDs and NIC link states immediately. All other changes are reported as
/// `pending_hardware`, and apply once the guest has exited. The request replaces earlier pending changes.
/// Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/hardware",
    operation_id = "set_hardware",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = HardwareConfig,
    responses(
        (status = 200, body = Instance),
        (status = 400, body = ApiError, description = "The settings contradict each other"),
        (status = 404, body = ApiError, description = "The instance or an image does not exist"),
        (status = 409, body = ApiError, description = "The host cannot provide the hardware, or the instance is being migrated or deleted"),
        (status = 422, body = ApiError, description = "A value is out of range"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(config): JsonBody<HardwareConfig>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.set_hardware(id, config).await };
    Ok((
        StatusCode::OK,
        JsonResponse(Box::pin(run_write(&api, work)).await?),
    ))
}

/// Discards an instance's pending hardware changes. Succeeds if there are none.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/pending-hardware",
    operation_id = "discard_pending_hardware",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses(
        (status = 200, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance is being migrated or deleted"),
    )
)]
pub async fn discard_pending(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.discard_pending_hardware(id).await };
    Ok((StatusCode::OK, JsonResponse(run_write(&api, work).await?)))
}
