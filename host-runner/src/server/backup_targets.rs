//! Endpoints for the pool's remote backup targets, and for the off-site copies of jobs.

use std::sync::Arc;

use api::{
    ApiError, BackupStatus, ErrorCode, LockPointList, OffsiteCopy, RemoteTargetKey, RemoteTargetList,
    RemoteTargetSet, RemoteTargetTest, SetRemoteTarget, SetTargetLock,
};
use axum::Json;
use axum::extract::State;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use super::name_claims::Namespace;
use crate::backup::{BackupError, BackupManager};
use crate::sys::blocking::spawn_blocking_thread;

type Reply<T> = Result<Json<T>, ErrorResponse>;

/// Runs an operation that may write the state file.
async fn run<T: Send + 'static>(
    api: &ApiState,
    operation: impl FnOnce(&BackupManager) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, ErrorResponse> {
    let backups = Arc::clone(&api.backups);
    let result = spawn_blocking_thread(move || operation(&backups)).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(result.map_err(|error| error.to_api())?)
}

pub async fn list(State(api): State<ApiState>) -> Json<RemoteTargetList> {
    Json(api.backups.remote_targets())
}

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<SetRemoteTarget>,
) -> Reply<BackupStatus> {
    let stored = || {
        let mut targets = api.backups.remote_targets().targets.into_iter();
        Some(SetRemoteTarget {
            spec: targets.find(|target| target.id == id)?.spec,
            secret_access_key: None,
        })
    };
    let name = |request: &SetRemoteTarget| request.spec.name.clone();
    let (request, _claim) = Namespace::BackupTargets
        .claim_for(&api, &changes, stored, name)
        .await?;

    run(&api, move |backups| backups.set_remote_target(id, request)).await?;
    Ok(Json(api.backups.status().await))
}

pub async fn delete(State(api): State<ApiState>, PathId(id): PathId) -> Reply<BackupStatus> {
    let spared = Box::pin(api.backups.ensure_hosts_can_spare(id)).await;
    spared.map_err(|error| error.to_api())?;

    run(&api, move |backups| backups.delete_remote_target(id)).await?;
    Ok(Json(api.backups.status().await))
}

pub async fn lock(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetTargetLock>,
) -> Reply<BackupStatus> {
    let locked = Box::pin(api.backups.lock_target(id, request.days)).await;
    locked.map_err(|error| error.to_api())?;
    Ok(Json(api.backups.status().await))
}

pub async fn unlock(State(api): State<ApiState>, PathId(id): PathId) -> Reply<BackupStatus> {
    let unlocked = api.backups.unlock_target(id).await;
    unlocked.map_err(|error| error.to_api())?;
    Ok(Json(api.backups.status().await))
}

pub async fn lock_points(State(api): State<ApiState>, PathId(id): PathId) -> Reply<LockPointList> {
    let points = api.backups.lock_points(id).await;
    Ok(Json(points.map_err(|error| error.to_api())?))
}

pub async fn test(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetRemoteTarget>,
) -> Reply<RemoteTargetTest> {
    let result = api.backups.test_remote_target(id, &request).await;
    Ok(Json(result.map_err(|error| error.to_api())?))
}

pub async fn key(State(api): State<ApiState>, PathId(id): PathId) -> Reply<RemoteTargetKey> {
    (run(&api, move |backups| backups.remote_target_key(id)).await).map(Json)
}

pub async fn exchange(State(api): State<ApiState>, body: RawBody) -> Reply<RemoteTargetSet> {
    // Several targets with certificates exceed the size limit of an ordinary request.
    let incoming: RemoteTargetSet = parse_json(&body.0)?;
    (run(&api, move |backups| backups.exchange_remote_targets(incoming)).await).map(Json)
}

pub async fn set_offsite_copy(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<OffsiteCopy>,
) -> Reply<BackupStatus> {
    let jobs = api.backups.status().await.jobs.unwrap_or_default();
    let job = jobs.into_iter().find(|status| status.job.id == id);
    let copy = changes.apply_to(job.and_then(|status| Some(status.offsite?.copy)))?;
    let applied = Box::pin(api.backups.ensure_hosts_apply(copy.retention)).await;
    applied.map_err(|error| error.to_api())?;

    run(&api, move |backups| backups.set_offsite_copy(id, Some(copy))).await?;
    Ok(Json(api.backups.status().await))
}

pub async fn disable_offsite_copy(State(api): State<ApiState>, PathId(id): PathId) -> Reply<BackupStatus> {
    run(&api, move |backups| backups.set_offsite_copy(id, None)).await?;
    Ok(Json(api.backups.status().await))
}
