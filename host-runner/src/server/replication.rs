//! Endpoints for replication and migration. Those from [`release`] onwards are called only by other hosts.

use std::sync::Arc;

use api::{
    ApiError, BODY_BYTES_MAX, ErrorCode, InstancePresence, MigrationRequest, MissingFiles,
    PromoteReplicaOptions, ReplicaChunk, ReplicaOffer, ReplicationRequest, StoredReplica, strict,
};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams, RawBody};
use super::handlers::InstanceResult;
use crate::replication::{ReplicationError, ReplicationManager};
use crate::state::tasks::requester;
use crate::sys::spawn::SpawnBoxed as _;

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
    let result = api.tasks.spawn_boxed(work).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    result.map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn enable(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<ReplicationRequest>,
) -> InstanceResult {
    let instance = api.instances.get(id).await.ok();
    let stored = instance.as_ref().and_then(|instance| instance.copy.as_ref());
    let stored = stored.map(|stored| ReplicationRequest {
        machine: stored.machine,
        every_minutes: stored.every_minutes,
        failover: stored.failover,
        storages: None,
    });
    let config = changes.apply_to(stored)?;

    let instance = run_detached(&api, |replication| async move {
        replication.enable_replication(id, config).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn disable(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.disable_replication(id).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn start_migration(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<MigrationRequest>,
) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.start_migration(id, request).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn cancel_migration(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.cancel_migration(id).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn list(State(api): State<ApiState>) -> Result<Json<Vec<StoredReplica>>, ErrorResponse> {
    let replicas = run_detached(
        &api,
        |replication| async move { replication.list_replicas().await },
    );
    Ok(Json(replicas.await?))
}

pub async fn promote(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<PromoteReplicaOptions>,
) -> InstanceResult {
    let instance = run_detached(&api, |replication| async move {
        replication.promote_replica(id, request).await
    });
    Ok((StatusCode::ACCEPTED, Json(instance.await?)))
}

pub async fn remove(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    run_detached(
        &api,
        |replication| async move { replication.delete_replica(id).await },
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn release(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    run_detached(&api, |replication| async move {
        replication.release_replica(id).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn handle_offer(
    State(api): State<ApiState>,
    PathId(id): PathId,
    body: RawBody,
) -> Result<Json<MissingFiles>, ErrorResponse> {
    let offer = parse_offer(&body)?;
    let missing = run_detached(&api, |replication| async move {
        replication.handle_offer(id, offer).await
    });
    Ok(Json(missing.await?))
}

pub(super) fn parse_offer(body: &RawBody) -> Result<ReplicaOffer, ErrorResponse> {
    let malformed = |reason: String| ErrorResponse::from(ApiError::new(ErrorCode::MalformedRequest, reason));
    if body.0.len() > OFFER_BYTES_MAX {
        return Err(malformed("the replica offer is too large".to_owned()));
    }
    strict::from_slice(&body.0).map_err(|error| malformed(error.reason))
}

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

pub async fn presence(State(api): State<ApiState>, PathId(id): PathId) -> Json<InstancePresence> {
    Json(api.replication.presence(id).await)
}
