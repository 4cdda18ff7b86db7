//! Endpoints for the Compose project of an app.

use api::{AppContainer, AppDefinition, AppProject, AppResources, AppSettings};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::PathId;
use super::handlers::{InstanceResult, run_write};
use crate::apps;
use crate::state::tasks::requester;

pub async fn project(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<AppProject>, ErrorResponse> {
    Ok(Json(apps::definition(&api.instances, id).await?.project))
}

pub async fn definition(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<AppDefinition>, ErrorResponse> {
    Ok(Json(apps::definition(&api.instances, id).await?))
}

pub async fn containers(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<Vec<AppContainer>>, ErrorResponse> {
    Ok(Json(apps::containers(&api.instances, id).await?))
}

pub async fn deploy(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<AppProject>,
) -> InstanceResult {
    let stored = apps::definition(&api.instances, id).await.ok();
    let project = changes.apply_to(stored.map(|definition| definition.project))?;

    start_deployment(&api, id, project, None).await
}

pub async fn deploy_definition(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<AppDefinition>,
) -> InstanceResult {
    let definition = changes.apply_to(apps::definition(&api.instances, id).await.ok())?;

    start_deployment(&api, id, definition.project, Some(definition.resources)).await
}

async fn start_deployment(
    api: &ApiState,
    id: Uuid,
    project: AppProject,
    resources: Option<AppResources>,
) -> InstanceResult {
    let deployed = run_write(api, |instances| {
        requester::scope(requester::current(), async move {
            Ok(apps::deploy(&instances, id, project, resources).await)
        })
    });
    Ok((StatusCode::ACCEPTED, Json(deployed.await??)))
}

pub async fn update(State(api): State<ApiState>, PathId(id): PathId) -> InstanceResult {
    let updated = run_write(&api, |instances| {
        requester::scope(requester::current(), async move {
            Ok(apps::update(&instances, id).await)
        })
    });
    Ok((StatusCode::ACCEPTED, Json(updated.await??)))
}

pub async fn configure(
    State(api): State<ApiState>,
    PathId(id): PathId,
    changes: Changes<AppSettings>,
) -> InstanceResult {
    let instance = api.instances.get(id).await.ok();
    let settings =
        changes.apply_to(instance.and_then(|instance| Some(instance.app.as_ref()?.settings.clone())))?;

    let configured = run_write(&api, |instances| async move {
        Ok(apps::configure(&instances, id, settings).await)
    });
    Ok((StatusCode::OK, Json(configured.await??)))
}
