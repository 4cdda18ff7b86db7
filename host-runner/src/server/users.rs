//! Endpoints for managing the pool's users, and for the hosts' exchange of them.

use std::collections::BTreeSet;

use api::{SavedUser, SetUsers, UserSet, UserSpec, UserStatus};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{PathId, RawBody, parse_json};
use super::name_claims::Namespace;
use crate::sys::steady_clock::trusted_now;

pub async fn list(State(api): State<ApiState>) -> Json<Vec<UserStatus>> {
    let mut users = api.users.registry.filter(|_| true);
    users.sort_by(|user, other| user.spec.name.cmp(&other.spec.name));
    Json(api.users.with_usage(users).await)
}

pub async fn set(
    State(api): State<ApiState>,
    changes: Changes<SetUsers>,
) -> Result<Json<Vec<SavedUser>>, ErrorResponse> {
    let changes = changes.parse()?;

    // New users must not be mistaken for those of a pool that this host has just left.
    api.users.follow_pool();
    let stored = || -> Vec<UserSpec> {
        let users = api.users.registry.filter(|_| true);
        users.into_iter().map(|user| user.spec).collect()
    };

    // A change of existing users, such as a demotion, waits for no other host.
    let known: BTreeSet<String> = stored().into_iter().map(|spec| spec.name).collect();
    let _claim = if changes.names().all(|name| known.contains(name)) {
        None
    } else {
        Some(Namespace::Users.claim(&api).await?)
    };

    let request = changes.apply_to(&stored())?;
    let saved = api
        .users
        .registry
        .save(request, api.cluster_network.host_info().person())?;
    let ids = saved.iter().map(|saved| saved.user.id).collect();
    api.users.announce(&ids).await;
    Ok(Json(saved))
}

pub async fn remove(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    api.users.registry.remove(id, trusted_now())?;
    api.users.announce(&[id].into()).await;
    api.users.delete_credentials(id).await;
    api.users.delete_ldap_account(id).await;
    api.labs.forget_user(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn issue_secret(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<SavedUser>, ErrorResponse> {
    let mut saved = api.users.registry.issue_secret(id, trusted_now())?;
    api.users.announce(&[id].into()).await;
    api.users.delete_credentials(id).await;

    // Replacing the secret has voided their second factor and their sessions. Nobody learns the new one.
    if api.users.is_ldap_user(id) {
        saved.secret = None;
    }
    Ok(Json(saved))
}

pub async fn user_set(State(api): State<ApiState>) -> Json<UserSet> {
    Json(api.users.registry.user_set())
}

pub async fn merge(State(api): State<ApiState>, body: RawBody) -> Result<StatusCode, ErrorResponse> {
    // A pool's users can exceed the size limit of an ordinary request.
    api.users.registry.merge(parse_json(&body.0)?)?;
    Ok(StatusCode::NO_CONTENT)
}
