//! Endpoints for containers' logs and for the settings of container registries.

use api::{ContainerLog, ContainerLogQuery, Registry};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{PathId, PathText, QueryParams};

pub async fn log(
    State(api): State<ApiState>,
    PathId(id): PathId,
    QueryParams(query): QueryParams<ContainerLogQuery>,
) -> Result<Json<ContainerLog>, ErrorResponse> {
    Ok(Json(
        api.instances.container_log(id, query.after.unwrap_or(0)).await?,
    ))
}

pub async fn list_registries(State(api): State<ApiState>) -> Result<Json<Vec<Registry>>, ErrorResponse> {
    Ok(Json(registries(&api).await?))
}

/// Returns the pool's registries without their passwords.
async fn registries(api: &ApiState) -> Result<Vec<Registry>, ErrorResponse> {
    api.pool_images.follow_sources().await?;
    let registries = api.images.registries().list()?.into_iter();
    let without_password = |registry| Registry {
        password: None,
        ..registry
    };
    Ok(registries.map(without_password).collect())
}

pub async fn set_registry(
    State(api): State<ApiState>,
    PathText(name): PathText,
    changes: Changes<Registry>,
) -> Result<StatusCode, ErrorResponse> {
    let stored = registries(&api)
        .await?
        .into_iter()
        .find(|registry| registry.name == name);
    let registry = changes.apply_to(stored)?;

    store(api, name, Some(registry)).await
}

pub async fn remove_registry(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    store(api, name, None).await
}

async fn store(api: ApiState, name: String, registry: Option<Registry>) -> Result<StatusCode, ErrorResponse> {
    api.pool_images.set_registry(&name, registry).await?;
    Ok(StatusCode::NO_CONTENT)
}
