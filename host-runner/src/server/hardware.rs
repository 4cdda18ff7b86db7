//! Endpoints that change an instance's virtual hardware.

use std::sync::Arc;

use api::{DeleteDisk, HardwareConfig, Instance, MoveDisk};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use super::handlers::{InstanceResult, run_write};
use super::instance_change::edit_hardware;
use super::lan_networks::claim_addresses;
use super::replication::run_detached;
use crate::compute::manager::InstanceManager;

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<HardwareConfig>,
) -> InstanceResult {
    let current = api.instances.get(id).await?;
    let config = edit_hardware(&changes, Some(&current))?;

    let spec = current.spec.with_hardware_config(config.clone());
    let _addresses = claim_addresses(&api, id, &spec, Some(&current)).await?;

    let work = |instances: Arc<InstanceManager>| async move { instances.set_hardware(id, config).await };
    Ok((StatusCode::OK, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn connect_nics(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.connect_nics(id).await };
    Ok((StatusCode::OK, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn discard_pending(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.discard_pending_hardware(id).await };
    Ok((StatusCode::OK, Json(run_write(&api, work).await?)))
}

pub async fn move_disk(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<MoveDisk>,
) -> Result<(StatusCode, Json<Instance>), ErrorResponse> {
    let moving = run_detached(&api, |replication| async move {
        Box::pin(replication.move_disk(id, request)).await
    });
    Ok((StatusCode::ACCEPTED, Json(moving.await?)))
}

pub async fn delete_disk(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<DeleteDisk>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.delete_disk(id, request.disk).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}
