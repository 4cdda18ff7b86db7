//! Endpoints for a host's physical disks: listing, use as storage pools, and evacuation.

use std::sync::Arc;
use std::time::Duration;

use api::{
    AttachDiskStorage, CreateDiskStorage, DataLocations, EvacuationPlan, PhysicalDisk, ReplaceMirrorDisk,
    Storage,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText};
use super::handlers::run_write;
use crate::compute::manager::InstanceManager;

/// Whoever looks at the disks wants a current reading, but a page that polls must not keep them from sleeping at once.
const HEALTH_AGE_MAX: Duration = Duration::from_secs(60);

pub async fn list(State(api): State<ApiState>) -> Result<Json<Vec<PhysicalDisk>>, ErrorResponse> {
    let disks = api
        .instances
        .physical_disks(&api.disk_health, HEALTH_AGE_MAX)
        .await?;
    Ok(Json(disks))
}

pub async fn create_storage(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<CreateDiskStorage>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.create_disk_storage(body).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn attach_storage(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AttachDiskStorage>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.attach_disk_storage(body.disk).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn replace_mirror_disk(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(body): JsonBody<ReplaceMirrorDisk>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.replace_mirror_disk(name, body).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn data_locations(State(api): State<ApiState>) -> Result<Json<DataLocations>, ErrorResponse> {
    Ok(Json(api.evacuator.locate_data().await?))
}

pub async fn preview_evacuation(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<Json<EvacuationPlan>, ErrorResponse> {
    Ok(Json(Box::pin(api.evacuator.preview(&name)).await?))
}

pub async fn evacuate(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<(StatusCode, Json<EvacuationPlan>), ErrorResponse> {
    let plan = Box::pin(api.evacuator.start(&name)).await?;
    Ok((StatusCode::ACCEPTED, Json(plan)))
}

pub async fn reopen(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    api.evacuator.reopen(&name)?;
    Ok(StatusCode::NO_CONTENT)
}
