//! Endpoints for managing the pool's users, and for the hosts' exchange of them.

use api::{ApiError, HostCharges, SavedUser, SetUsers, UserSet, UserStatus};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, RawBody, parse_json};
use crate::sys::steady_clock::trusted_now;

/// Lists the pool's users with their usage, ordered by name.
#[utoipa::path(get, path = "/v1/users",
    operation_id = "list_users", responses((status = 200, body = [UserStatus])))]
pub async fn list(State(api): State<ApiState>) -> Json<Vec<UserStatus>> {
    let mut users = api.users.registry.filter(|_| true);
    users.sort_by(|user, other| user.spec.name.cmp(&other.spec.name));
    Json(api.users.with_usage(users).await)
}

/// Creates or updates users by name, all or none.
///
/// The response has the order of the request. The secret of a new user appears only in this response.
#[utoipa::path(
    post, path = "/v1/users",
    operation_id = "set_users",
    request_body = SetUsers,
    responses(
        (status = 200, body = [SavedUser]),
        (status = 409, body = ApiError, description = "A name is in use or appears twice"),
        (status = 422, body = ApiError, description = "A field is invalid, or there are too many users"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<SetUsers>,
) -> Result<Json<Vec<SavedUser>>, ErrorResponse> {
    // New users must not be mistaken for those of a pool that this host has just left.
    api.users.follow_pool();
    let saved = api.users.registry.save(request, trusted_now())?;
    api.users.announce().await;
    Ok(Json(saved))
}

/// Removes a user and ends their access. Their instances stay as they are. Idempotent.
#[utoipa::path(
    delete, path = "/v1/users/{id}",
    operation_id = "remove_user",
    params(("id" = uuid::Uuid, Path, description = "User ID")),
    responses((status = 204, description = "The user is removed"))
)]
pub async fn remove(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    api.users.registry.remove(id, trusted_now())?;
    api.users.announce().await;
    Ok(StatusCode::NO_CONTENT)
}

/// Issues a new personal secret, which replaces the previous one. It appears only in this response.
#[utoipa::path(
    post, path = "/v1/users/{id}/secret",
    operation_id = "issue_user_secret",
    params(("id" = uuid::Uuid, Path, description = "User ID")),
    responses((status = 200, body = SavedUser), (status = 404, body = ApiError))
)]
pub async fn issue_secret(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<SavedUser>, ErrorResponse> {
    let saved = api.users.registry.issue_secret(id, trusted_now())?;
    api.users.announce().await;
    Ok(Json(saved))
}

/// Returns this host's copy of the users, with the digests of their secrets.
#[utoipa::path(get, path = "/v1/user-set", responses((status = 200, body = UserSet)))]
pub async fn user_set(State(api): State<ApiState>) -> Json<UserSet> {
    Json(api.users.registry.user_set())
}

/// Merges another host's copy of the users into this one.
///
/// Hosts on the cluster network do this among themselves. The later settings and the later secret win, a removal
/// wins over both, and invalid users are ignored. Idempotent.
#[utoipa::path(patch, path = "/v1/user-set",
    operation_id = "merge_users", request_body = UserSet, responses((status = 204, description = "The users are merged")))]
pub async fn merge(State(api): State<ApiState>, body: RawBody) -> Result<StatusCode, ErrorResponse> {
    // A pool's users can exceed the size limit of an ordinary request.
    api.users.registry.merge(parse_json(&body.0)?)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns what this host contributes to the users' usage.
#[utoipa::path(get, path = "/v1/quota-charges", responses((status = 200, body = HostCharges)))]
pub async fn quota_charges(State(api): State<ApiState>) -> Json<HostCharges> {
    Json(api.users.host_charges().await)
}
