//! Endpoints for disk snapshots: create, delete, roll back, clone and schedule.

use std::sync::Arc;

use api::{CloneInstance, RollBack, SnapshotPolicy, TakeSnapshot};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::caller::Caller;
use super::changes::Changes;
use super::extract::{JsonBody, PathId, SnapshotPathIds};
use super::handlers::{InstanceResult, run_write};
use crate::compute::manager::{CreateOutcome, InstanceManager};

pub async fn take(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
    JsonBody(body): JsonBody<TakeSnapshot>,
) -> InstanceResult {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.take_snapshot(id, snapshot, body).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn delete(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.delete_snapshot(id, snapshot).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn revert(
    State(api): State<ApiState>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
    JsonBody(options): JsonBody<RollBack>,
) -> InstanceResult {
    let work =
        |instances: Arc<InstanceManager>| async move { instances.roll_back(id, snapshot, options).await };
    Ok((StatusCode::ACCEPTED, Json(Box::pin(run_write(&api, work)).await?)))
}

pub async fn clone_instance(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    SnapshotPathIds(id, snapshot): SnapshotPathIds,
    JsonBody(body): JsonBody<CloneInstance>,
) -> InstanceResult {
    super::quotas::check_recycle_bin_for(&api, id, body.id).await?;

    let login = caller.resolve_user().await;
    let work = |instances: Arc<InstanceManager>| async move {
        instances.clone_instance(id, snapshot, body, login).await
    };
    let (outcome, instance) = Box::pin(run_write(&api, work)).await?;
    let status = match outcome {
        CreateOutcome::Created => StatusCode::CREATED,
        CreateOutcome::Existing => StatusCode::OK,
    };
    Ok((status, Json(instance)))
}

pub async fn set_schedule(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SnapshotPolicy>,
) -> InstanceResult {
    let instance = api.instances.get(id).await.ok();
    let stored = instance.and_then(|instance| Some(instance.snapshot_schedule.as_ref()?.policy.clone()));
    let policy = changes.apply_to(stored)?;

    let work = |instances: Arc<InstanceManager>| async move {
        Box::pin(instances.set_snapshot_schedule(id, policy)).await
    };
    Ok((StatusCode::ACCEPTED, Json(run_write(&api, work).await?)))
}

pub async fn disable_schedule(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let work = |instances: Arc<InstanceManager>| async move { instances.disable_snapshot_schedule(id).await };
    Ok((StatusCode::ACCEPTED, Json(run_write(&api, work).await?)))
}
