//! Endpoints for storage pools: additional locations for instance disks.

use std::sync::Arc;

use api::{
    AddStorage, ApiError, AttachCeph, ErrorCode, MountShare, ReplaceCephKey, SetDefaultStorage, Storage,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText};
use super::handlers::run_write;
use crate::compute::manager::InstanceManager;
use crate::storage::pools::StorageStatus;
use crate::sys::blocking::spawn_blocking_thread;

pub async fn list(State(api): State<ApiState>) -> Json<Vec<Storage>> {
    Json(api.instances.admission.storage_usage().await)
}

pub async fn add(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AddStorage>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.add_storage(body).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn mount_share(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<MountShare>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.mount_share(body).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn attach_ceph(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AttachCeph>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.attach_ceph(body).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn replace_ceph_key(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(body): JsonBody<ReplaceCephKey>,
) -> Result<Json<Storage>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.replace_ceph_key(name, &body.key).await };
    Ok(Json(run_write(&api, work).await?))
}

pub async fn set_default(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<SetDefaultStorage>,
) -> Result<Json<Vec<Storage>>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.set_default_storage(&body.storage).await };
    Ok(Json(run_write(&api, work).await?))
}

/// Fails if removing a storage would end the protection of other hosts' instances. One that is unavailable protects
/// nothing any more.
async fn check_holds_no_replica(api: &ApiState, name: &str) -> Result<(), ApiError> {
    let storages = api.instances.files.storages().list();
    let is_in_question =
        |storage: &StorageStatus| storage.name == name && storage.is_local && storage.problem.is_none();
    if !storages.iter().any(is_in_question) {
        return Ok(());
    }

    let store = api.replication.replicas.clone();
    let replicas = spawn_blocking_thread(move || store.list()).await;
    let mut replicas = replicas.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    replicas.retain(|replica| !replica.is_deleted && replica.storages.iter().any(|storage| storage == name));
    if replicas.is_empty() {
        return Ok(());
    }

    let instances: Vec<_> = replicas.into_iter().map(|replica| replica.spec.name).collect();
    let instances = instances.join(", ");
    let message = format!(
        "{name} holds the replicas of {instances}: choose another storage or host in their replication settings first"
    );
    Err(ApiError::new(ErrorCode::StorageInUse, message)
        .with("why", "replicas")
        .with("storage", name)
        .with("instances", instances))
}

pub async fn remove(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    check_holds_no_replica(&api, &name).await?;

    let work =
        |instances: Arc<InstanceManager>| async move { instances.remove_storage(&name).await.map(|()| name) };
    let name = run_write(&api, work).await?;
    api.instances
        .admission
        .facts
        .update_overcommit(|settings| _ = settings.thin.remove(&name))?;
    Ok(StatusCode::NO_CONTENT)
}
