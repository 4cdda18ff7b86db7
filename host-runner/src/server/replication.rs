//! Endpoints for replication and migration. Those from [`release`] onwards are called only by other hosts.

use std::sync::Arc;

use api::{
    ApiError, BODY_BYTES_MAX, ErrorCode, Instance, InstancePresence, MigrateInstance, MissingFiles,
    PromoteReplicaOptions, ReplicaChunk, ReplicaOffer, ReplicationConfig, StoredReplica, strict,
};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody};
use super::handlers::InstanceResult;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::state::tasks::requester;

/// An offer lists up to a thousand files and contains a complete instance spec.
const OFFER_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

/// Runs a replication operation in its own task, so that it completes even if the client disconnects.
pub async fn run_detached<T: Send + 'static, Work>(
    api: &ApiState,
    work: impl FnOnce(Arc<ReplicationManager>) -> Work,
) -> Result<T, ErrorResponse>
where
    Work: Future<Output = Result<T, ReplicationError>> + Send + 'static,
{
    let work = requester::scope(requester::current(), work(Arc::clone(&api.replication)));
    let result = api.tasks.spawn(work).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| ErrorResponse::from(error.to_api()))
}

/// Enables replication of an instance's disks to another host.
///
/// The host must be on the cluster network. The first replica is made immediately, whether or not the
/// instance is running. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/copy",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = ReplicationConfig,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The host is not a peer on the cluster network, or the instance is migrating"),
        (status = 422, body = ApiError, description = "The replication interval is out of range"),
    )
)]
pub async fn enable(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(config): JsonBody<ReplicationConfig>,
) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.enable_replication(id, config).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Disables replication. The existing replica is deleted if its host is reachable.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/copy",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 202, body = Instance), (status = 404, body = ApiError))
)]
pub async fn disable(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.disable_replication(id).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Migrates an instance to another host, with its disks and addresses.
///
/// The destination must be on the cluster network. A running instance is migrated live if possible; otherwise
/// it is shut down for the final transfer and started on the destination.
#[utoipa::path(
    put, path = "/v1/instances/{id}/move",
    operation_id = "begin_move",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = MigrateInstance,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The destination is not a peer on the cluster network, or the instance is already migrating"),
    )
)]
pub async fn start_migration(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<MigrateInstance>,
) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.start_migration(id, request).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Cancels a migration, or clears a failed one.
///
/// An instance that was shut down for the migration is started again.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/move",
    operation_id = "cancel_move",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The destination is already taking over the instance"),
    )
)]
pub async fn cancel_migration(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.cancel_migration(id).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Lists the replicas that this host stores for other hosts.
#[utoipa::path(get, path = "/v1/copies", responses((status = 200, body = [StoredReplica])))]
pub async fn list(State(api): State<ApiState>) -> Result<JsonResponse<Vec<StoredReplica>>, ErrorResponse> {
    let replicas = run_detached(&api, |replication| async move {
        let list = move || {
            let mut replicas = replication.replicas.list();
            replicas.retain(|replica| !replication.is_arriving(replica.id));
            replicas
        };
        Ok(crate::sys::blocking::spawn_blocking_thread(list).await?)
    });
    Ok(JsonResponse(replicas.await?))
}

/// Promotes a replica and starts it on this host, after the instance's own host has failed.
///
/// The instance retains its name and addresses. If the previous host only lost its network, it stops its
/// guest as soon as it learns of the promotion, and preserves the data on its disks. Idempotent.
///
/// Requires `force` if the owner is known to be up, or if another host has a newer replica.
#[utoipa::path(
    post, path = "/v1/copies/{id}/start",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = PromoteReplicaOptions,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError, description = "This host has no replica of the instance"),
        (status = 409, body = ApiError, description = "The host cannot admit the instance, the name is in use, or `force` is required (`may_run_elsewhere`)"),
    )
)]
pub async fn promote(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<PromoteReplicaOptions>,
) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.promote_replica(id, request).await
    });
    Ok((StatusCode::ACCEPTED, JsonResponse(instance.await?)))
}

/// Deletes a replica. Succeeds if there is none.
///
/// The instance is not affected. While it is configured to replicate to this host, a new replica is made.
#[utoipa::path(
    delete, path = "/v1/copies/{id}",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 204, description = "The replica is deleted"))
)]
pub async fn remove(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    run_detached(
        &api,
        |replication| async move { replication.delete_replica(id).await },
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Releases this host's replica at another host's request. The replica is deleted only if the instance's
/// current owner has its data and does not need it.
#[utoipa::path(delete, path = "/v1/copies/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 204)))]
pub async fn release(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.release_replica(id).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Accepts a replica offer from another host, and returns the files that are missing here.
#[utoipa::path(put, path = "/v1/copies/{id}",
    operation_id = "offer", params(("id" = uuid::Uuid, Path)), responses((status = 200)))]
pub async fn handle_offer(
    State(api): State<ApiState>,
    PathId(id): PathId,
    body: RawBody,
) -> Result<JsonResponse<MissingFiles>, ErrorResponse> {
    let offer = parse_offer(&body)?;
    let missing = run_detached(&api, |replication| async move {
        replication.handle_offer(id, offer).await
    });
    Ok(JsonResponse(missing.await?))
}

pub(super) fn parse_offer(body: &RawBody) -> Result<ReplicaOffer, ErrorResponse> {
    let malformed = |reason: String| ErrorResponse::from(ApiError::new(ErrorCode::MalformedRequest, reason));
    if body.0.len() > OFFER_BYTES_MAX {
        return Err(malformed("the replica offer is too large".to_owned()));
    }
    strict::from_slice(&body.0).map_err(|error| malformed(error.reason))
}

/// Writes one chunk of a replica's file.
#[utoipa::path(
    post, path = "/v1/copies/{id}/files/{file}",
    params(("id" = uuid::Uuid, Path), ("file" = String, Path), ReplicaChunk),
    responses((status = 204))
)]
pub async fn write_chunk(
    State(api): State<ApiState>,
    Path((id, file)): Path<(Uuid, String)>,
    QueryParams(chunk): QueryParams<ReplicaChunk>,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.replicas.write_chunk(id, &file, chunk, body.0).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Reports whether this host owns the instance or stores a replica of it.
#[utoipa::path(get, path = "/v1/copies/{id}",
    operation_id = "here", params(("id" = uuid::Uuid, Path)), responses((status = 200)))]
pub async fn presence(State(api): State<ApiState>, PathId(id): PathId) -> JsonResponse<InstancePresence> {
    JsonResponse(api.replication.presence(id).await)
}
