//! Endpoints for storage pools: additional locations for instance disks.

use std::sync::Arc;

use api::{AddStorage, AttachCeph, MountShare, ReplaceCephKey, Storage};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText};
use super::handlers::run_write;
use crate::compute::manager::InstanceManager;

pub async fn list(State(api): State<ApiState>) -> JsonResponse<Vec<Storage>> {
    JsonResponse(api.instances.admission.storage_usage().await)
}

pub async fn add(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AddStorage>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.add_storage(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

pub async fn mount_share(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<MountShare>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.mount_share(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

pub async fn attach_ceph(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AttachCeph>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.attach_ceph(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

pub async fn replace_ceph_key(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(body): JsonBody<ReplaceCephKey>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.replace_ceph_key(name, &body.key).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

pub async fn remove(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.remove_storage(&name).await.map(|()| name) };
    let name = run_write(&api, work).await?;
    api.instances
        .admission
        .facts
        .update_overcommit(|settings| _ = settings.thin.remove(&name))?;
    Ok(StatusCode::NO_CONTENT)
}
