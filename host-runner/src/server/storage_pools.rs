//! Endpoints for storage pools: additional locations for instance disks.

use std::sync::Arc;

use api::{AddStorage, ApiError, AttachCeph, MountShare, ReplaceCephKey, Storage};
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText};
use super::handlers::run_write;
use crate::compute::manager::InstanceManager;

/// Lists the host's storage pools other than the default one, sorted by name.
#[utoipa::path(get, path = "/v1/storages", responses((status = 200, body = [Storage])))]
pub async fn list(State(api): State<ApiState>) -> JsonResponse<Vec<Storage>> {
    JsonResponse(api.instances.admission.storage_usage().await)
}

/// Adds a directory as a storage pool, such as the mount point of another disk or a network share.
///
/// Existing files in the directory are not touched. If another host already uses the directory, both share
/// one storage pool with the same name. Idempotent.
#[utoipa::path(
    post, path = "/v1/storages",
    request_body = AddStorage,
    responses(
        (status = 200, body = Storage),
        (status = 409, body = ApiError, description = "Another storage pool has this name"),
        (status = 422, body = ApiError, description = "The directory cannot hold disks, or the limit on storage pools is reached"),
    )
)]
pub async fn add(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AddStorage>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.add_storage(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

/// Mounts an NFS or SMB share and adds it as a storage pool. Requires an agent that runs as root.
///
/// The agent mounts the share again whenever it is not mounted. Repeating the request replaces the version and
/// the credentials.
#[utoipa::path(
    post, path = "/v1/share-storages",
    request_body = MountShare,
    responses(
        (status = 200, body = Storage),
        (status = 409, body = ApiError, description = "The share cannot be mounted"),
        (status = 422, body = ApiError, description = "The share cannot hold disks, or the limit on storage pools is reached"),
    )
)]
pub async fn mount_share(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<MountShare>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.mount_share(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

/// Adds an RBD pool of an existing Ceph cluster as a storage pool.
///
/// The agent first installs Ceph's client if necessary, and verifies that the user may create images and
/// blocklist clients. Repeating the request replaces the monitors, user and key.
#[utoipa::path(
    post, path = "/v1/ceph-storages",
    request_body = AttachCeph,
    responses(
        (status = 200, body = Storage),
        (status = 409, body = ApiError, description = "The host cannot use the pool"),
        (status = 422, body = ApiError, description = "The limit on storage pools is reached"),
    )
)]
pub async fn attach_ceph(
    State(api): State<ApiState>,
    JsonBody(body): JsonBody<AttachCeph>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.attach_ceph(body).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

/// Replaces the cephx key of a Ceph storage pool, after verifying the new one.
#[utoipa::path(
    put, path = "/v1/storages/{name}/key",
    params(("name" = String, Path, description = "Storage pool name")),
    request_body = ReplaceCephKey,
    responses(
        (status = 200, body = Storage),
        (status = 409, body = ApiError, description = "The new key does not work; the old one is kept"),
    )
)]
pub async fn replace_ceph_key(
    State(api): State<ApiState>,
    PathText(name): PathText,
    JsonBody(body): JsonBody<ReplaceCephKey>,
) -> Result<JsonResponse<Storage>, ErrorResponse> {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.replace_ceph_key(name, &body.key).await };
    Ok(JsonResponse(run_write(&api, work).await?))
}

/// Removes a storage pool from the host, and unmounts it if the agent mounted it. Succeeds if it is already gone.
///
/// Its data is not touched, and adding it again restores the same storage pool.
#[utoipa::path(
    delete, path = "/v1/storages/{name}",
    params(("name" = String, Path, description = "Storage pool name")),
    responses(
        (status = 204, description = "The storage pool is removed from this host"),
        (status = 409, body = ApiError, description = "Instances have disks in the storage pool"),
    )
)]
pub async fn remove(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.remove_storage(&name).await };
    run_write(&api, work).await?;
    Ok(StatusCode::NO_CONTENT)
}
