//! Endpoints that change an instance's virtual hardware.

use std::sync::Arc;

use api::{ApiError, HardwareConfig, Instance, MoveDisk};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use super::handlers::{InstanceResult, run_write};
use super::replication::run_detached;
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

/// Starts moving a disk to another storage pool of the same host, whether or not the instance is running.
///
/// A task of kind `disk_move` reports the progress and can cancel the move. Succeeds if the disk is already on
/// that storage pool or on its way there.
#[utoipa::path(
    post, path = "/v1/instances/{id}/disk-move",
    operation_id = "move_disk",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = MoveDisk,
    responses(
        (status = 202, body = Instance),
        (status = 400, body = ApiError, description = "The disk or the storage pool does not exist"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The target lacks space, snapshots would be lost, or another operation uses the disks"),
    )
)]
pub async fn move_disk(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<MoveDisk>,
) -> Result<(StatusCode, JsonResponse<Instance>), ErrorResponse> {
    let moving = run_detached(&api, |replication| async move {
        Box::pin(replication.move_disk(id, request)).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(moving.await?)))
}
