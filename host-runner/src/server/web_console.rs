//! Endpoints for the web console's settings, and for its users' sessions and credentials.

use api::{
    ApiError, ErrorCode, LdapSettings, PoolRecord, RefusedIdentity, SessionOrigin, StartedSession,
    WebConsoleConfig, WebConsoleProxy, WebConsoleSettings, WebConsoleStatus, WebSession,
};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, parse_canonical_uuid};
use crate::sys::steady_clock::trusted_now;

pub async fn status(State(api): State<ApiState>) -> Json<WebConsoleStatus> {
    Json(api.web_console.status())
}

pub async fn config(State(api): State<ApiState>) -> Result<Json<WebConsoleConfig>, ErrorResponse> {
    let config = api.web_console.config();
    Ok(Json(config.ok_or_else(|| {
        ApiError::new(ErrorCode::WrongState, "the web console is disabled")
    })?))
}

pub async fn enable(
    State(api): State<ApiState>,
    changes: Changes<WebConsoleSettings>,
) -> Result<Json<WebConsoleStatus>, ErrorResponse> {
    let settings = changes.apply_to(api.web_console.status().settings)?;

    api.web_console.enable(settings).await?;
    Ok(Json(api.web_console.status()))
}

pub async fn disable(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.web_console.disable().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_proxy(
    State(api): State<ApiState>,
    changes: Changes<WebConsoleProxy>,
) -> Result<StatusCode, ErrorResponse> {
    let proxy = changes.apply_to(api.web_console.status().proxy)?;

    api.web_console.set_proxy(Some(proxy)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove_proxy(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.web_console.set_proxy(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_ldap(
    State(api): State<ApiState>,
    changes: Changes<LdapSettings>,
) -> Result<Json<LdapSettings>, ErrorResponse> {
    let settings = changes.apply_to(api.web_console.status().ldap)?;

    for snapshot in api.pool_view.prompt_snapshots().await {
        snapshot
            .host
            .check_ldap(&api.replication.host_name(snapshot.host.id))?;
    }
    Ok(Json(Box::pin(api.web_console.set_ldap(settings)).await?))
}

pub async fn remove_ldap(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.web_console.remove_ldap().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn refused_identities(State(api): State<ApiState>) -> Json<Vec<RefusedIdentity>> {
    Json(api.users.refused_identities())
}

pub async fn admit_identity(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<StatusCode, ErrorResponse> {
    api.users.admit_identity(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn sessions(State(api): State<ApiState>) -> Json<Vec<WebSession>> {
    Json(api.users.sessions(trusted_now()))
}

pub async fn start_session(
    State(api): State<ApiState>,
    PathId(user): PathId,
    JsonBody(origin): JsonBody<SessionOrigin>,
) -> Result<Json<StartedSession>, ErrorResponse> {
    let token = api.users.start_session(user, origin, trusted_now()).await?;
    Ok(Json(StartedSession { token }))
}

pub async fn end_session(
    State(api): State<ApiState>,
    Path((user, session)): Path<(String, String)>,
) -> Result<StatusCode, ErrorResponse> {
    api.users
        .end_session(parse_canonical_uuid(&user)?, parse_canonical_uuid(&session)?)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn set_credentials(
    State(api): State<ApiState>,
    PathId(user): PathId,
    JsonBody(record): JsonBody<PoolRecord>,
) -> Result<StatusCode, ErrorResponse> {
    if !record.key.starts_with(&format!("accounts/{user}/")) {
        return Err(
            ApiError::new(ErrorCode::MalformedRequest, "the record belongs to another user")
                .with("field", "key")
                .into(),
        );
    }
    api.cluster_network.publish(vec![record]).await?;
    Ok(StatusCode::NO_CONTENT)
}
