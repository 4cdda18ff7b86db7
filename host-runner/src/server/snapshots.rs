//! Endpoints for disk snapshots: create, delete, roll back, clone and schedule.

use std::sync::Arc;

use api::{ApiError, CloneInstance, Instance, SnapshotPolicy, TakeSnapshot};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::caller::Caller;
use super::contract::JsonResponse;
use super::extract::{JsonBody, PathId, SnapshotPathIds};
use super::handlers::{InstanceResult, run_write};
use crate::compute::manager::{CreateOutcome, InstanceManager};

/// Takes a snapshot of an instance's disks, whether or not it is running.
///
/// The response can arrive before the snapshot is complete; the instance reports its status. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/snapshots/{snapshot}",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("snapshot" = uuid::Uuid, Path, description = "A UUID of any version, chosen by the client"),
    ),
    request_body = TakeSnapshot,
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The snapshot limit is reached, or the instance is being created or deleted"),
        (status = 422, body = ApiError, description = "The name is invalid"),
    )
)]
pub async fn take(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
    JsonBody(body): JsonBody<TakeSnapshot>,
) -> InstanceResult {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.take_snapshot(id, snapshot, body).await };
    Ok((StatusCode::ACCEPTED, JsonResponse(run_write(&api, work).await?)))
}

/// Deletes a snapshot without changing the disks' contents. Succeeds if it is already gone.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/snapshots/{snapshot}",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("snapshot" = uuid::Uuid, Path, description = "Snapshot ID"),
    ),
    responses((status = 202, body = Instance), (status = 404, body = ApiError))
)]
pub async fn delete(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.delete_snapshot(id, snapshot).await };
    Ok((StatusCode::ACCEPTED, JsonResponse(run_write(&api, work).await?)))
}

/// Rolls an instance's disks back to a snapshot.
///
/// Data written since the snapshot is discarded. A running instance is forced off and started again.
#[utoipa::path(
    post, path = "/v1/instances/{id}/snapshots/{snapshot}/revert",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("snapshot" = uuid::Uuid, Path, description = "Snapshot ID"),
    ),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError, description = "The instance or the snapshot does not exist"),
        (status = 409, body = ApiError, description = "The instance is being deleted"),
    )
)]
pub async fn revert(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.roll_back(id, snapshot).await };
    Ok((StatusCode::ACCEPTED, JsonResponse(run_write(&api, work).await?)))
}

/// Clones an instance from a snapshot.
///
/// The clone's disks start from the snapshot. It has the same configuration, except that its port forwards
/// use different host ports. Idempotent.
#[utoipa::path(
    post, path = "/v1/instances/{id}/snapshots/{snapshot}/clone",
    params(
        ("id" = uuid::Uuid, Path, description = "Instance ID"),
        ("snapshot" = uuid::Uuid, Path, description = "Snapshot ID"),
    ),
    request_body = CloneInstance,
    responses(
        (status = 201, body = Instance, description = "The clone was created"),
        (status = 200, body = Instance, description = "The clone already existed"),
        (status = 404, body = ApiError, description = "The instance or the snapshot does not exist"),
        (status = 409, body = ApiError, description = "The host cannot admit the clone, or the name is in use"),
        (status = 422, body = ApiError, description = "The name is invalid"),
    )
)]
pub async fn clone_instance(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
    JsonBody(body): JsonBody<CloneInstance>,
) -> InstanceResult {
    let login = caller.resolve_user().await;
    let work = |instances: Arc<InstanceManager>| async move {
        instances.clone_instance(id, snapshot, body, login).await
    };
    let (outcome, instance) = Box::pin(run_write(&api, work)).await?;
    let status = match outcome {
        CreateOutcome::Created => StatusCode::CREATED,
        CreateOutcome::Existing => StatusCode::OK,
    };
    Ok((status, JsonResponse(instance)))
}

/// Creates or replaces an instance's snapshot schedule.
///
/// A new schedule takes its first snapshot immediately. After each successful run, the oldest scheduled
/// snapshots beyond `keep` are deleted. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/snapshot-schedule",
    operation_id = "set_snapshot_schedule",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = SnapshotPolicy,
    responses(
        (status = 202, body = Instance),
        (status = 400, body = ApiError, description = "The schedule is invalid, or the instance has no disk"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance is being deleted or is completing a migration"),
        (status = 422, body = ApiError, description = "`keep` is out of range"),
    )
)]
pub async fn set_schedule(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(policy): JsonBody<SnapshotPolicy>,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move {
        Box::pin(instances.set_snapshot_schedule(id, policy)).await
    };
    Ok((StatusCode::ACCEPTED, JsonResponse(run_write(&api, work).await?)))
}

/// Disables an instance's snapshot schedule. Its snapshots are kept. Succeeds if there is no schedule.
#[utoipa::path(
    delete, path = "/v1/instances/{id}/snapshot-schedule",
    operation_id = "disable_snapshot_schedule",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses(
        (status = 202, body = Instance),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance is completing a migration"),
    )
)]
pub async fn disable_schedule(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.disable_snapshot_schedule(id).await };
    Ok((StatusCode::ACCEPTED, JsonResponse(run_write(&api, work).await?)))
}
