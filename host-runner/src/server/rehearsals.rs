//! Endpoints for rehearsals. Their copies are otherwise instances, and deleting one discards it.

use std::sync::Arc;

use api::{AcceptedRehearsalCopy, ExtendRehearsal, RehearsalSource, RehearseInstance};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::caller::Caller;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use super::handlers::run_write;
use crate::compute::manager::InstanceManager;
use crate::compute::rehearsal::CopyOrder;

pub async fn add_copy(
    State(api): State<ApiState>,
    Extension(caller): Extension<Caller>,
    PathId(rehearsal): PathId,
    JsonBody(request): JsonBody<RehearseInstance>,
) -> Result<(StatusCode, Json<AcceptedRehearsalCopy>), ErrorResponse> {
    let order = CopyOrder::new(rehearsal, request)?;
    let id = order.copy_id();
    let accepted = (StatusCode::ACCEPTED, Json(AcceptedRehearsalCopy { id }));
    if api.instances.get(id).await.is_ok() {
        return Ok(accepted);
    }

    match order.request.source.clone() {
        RehearsalSource::Snapshot(snapshot) => {
            let login = caller.resolve_user().await;
            let work = |instances: Arc<InstanceManager>| async move {
                instances.rehearse_snapshot(&order, snapshot, login).await
            };
            Box::pin(run_write(&api, work)).await?;
        }
        RehearsalSource::Backup { backup, machine } => {
            let queued = Box::pin(api.backups.rehearse_backup(order, backup, machine)).await;
            queued.map_err(|error| error.to_api())?;
        }
    }
    Ok(accepted)
}

pub async fn extend(
    State(api): State<ApiState>,
    PathId(rehearsal): PathId,
    JsonBody(ExtendRehearsal { lifetime_s }): JsonBody<ExtendRehearsal>,
) -> Result<StatusCode, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move {
        instances.extend_rehearsal(rehearsal, lifetime_s).await
    };
    Box::pin(run_write(&api, work)).await?;
    Ok(StatusCode::NO_CONTENT)
}
