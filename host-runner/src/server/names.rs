//! Endpoints for the pool's domain and its published names.

use api::{DomainSettings, DomainStatus, PublishedName};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::PathText;
use super::name_claims::Namespace;

type StatusResult = Result<Json<DomainStatus>, ErrorResponse>;

pub async fn domain(State(api): State<ApiState>) -> Json<DomainStatus> {
    Json(api.names.status())
}

pub async fn set_domain(State(api): State<ApiState>, changes: Changes<DomainSettings>) -> StatusResult {
    let settings = changes.apply_to(api.names.status().settings)?;

    Ok(Json(api.names.set_domain(settings).await?))
}

pub async fn remove_domain(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.names.remove_domain().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn publish(
    State(api): State<ApiState>,
    PathText(label): PathText,
    changes: Changes<PublishedName>,
) -> StatusResult {
    let stored = || {
        let stored = api
            .names
            .status()
            .names
            .into_iter()
            .find(|name| name.name == label)?;
        Some(PublishedName {
            target: stored.target,
            is_public: stored.is_public,
        })
    };
    // The name is in the path, so only a new one is claimed.
    let (name, _claim) = Namespace::PublishedNames
        .claim_for(&api, &changes, stored, |_| ())
        .await?;

    Ok(Json(api.names.publish(&label, name).await?))
}

pub async fn unpublish(
    State(api): State<ApiState>,
    PathText(label): PathText,
) -> Result<StatusCode, ErrorResponse> {
    api.names.unpublish(&label).await?;
    Ok(StatusCode::NO_CONTENT)
}
