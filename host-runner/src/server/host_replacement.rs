//! Endpoints that replace a host, and that recover from the permanent loss of quorum.

use api::{ApiError, RecoverQuorum, ReplaceHost, ReplacementPreview, Task};
use axum::extract::State;
use axum::http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::JsonBody;

type Accepted = Result<(StatusCode, JsonResponse<Task>), ErrorResponse>;

/// Registers the endpoints of the agent's socket.
pub fn endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(start))
        .routes(routes!(preview))
        .routes(routes!(recover_quorum))
}

/// Returns what it would do if this host replaced another, and what prevents it. Changes nothing.
#[utoipa::path(
    post, path = "/v1/host-replacement/preview",
    operation_id = "preview_host_replacement",
    request_body = ReplaceHost,
    responses(
        (status = 200, body = ReplacementPreview),
        (status = 404, body = ApiError, description = "The host has never been in the pool"),
    )
)]
pub async fn preview(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<ReplaceHost>,
) -> Result<JsonResponse<ReplacementPreview>, ErrorResponse> {
    Ok(JsonResponse(Box::pin(api.replacements.preview(request)).await?))
}

/// Makes this host replace a failed or retiring one.
///
/// The task moves that host's instances, vote, replicas and stored backups, waits until the instances are protected
/// again, and removes the host from the pool. Idempotent while the task runs.
#[utoipa::path(
    put, path = "/v1/host-replacement",
    operation_id = "replace_host",
    request_body = ReplaceHost,
    responses(
        (status = 202, body = Task),
        (status = 404, body = ApiError, description = "The host has never been in the pool"),
        (status = 409, body = ApiError, description = "The preview has an obstacle"),
    )
)]
pub async fn start(State(api): State<ApiState>, JsonBody(request): JsonBody<ReplaceHost>) -> Accepted {
    let task = Box::pin(api.replacements.replace(request)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(task)))
}

/// Recovers from the permanent loss of a majority of the voting hosts.
///
/// Removes the failed hosts from the pool and starts a new cluster store on the others. The task then starts their
/// instances from their replicas. If a failed host is in fact running, its instances run twice.
#[utoipa::path(
    post, path = "/v1/failover/recovery",
    operation_id = "recover_quorum",
    request_body = RecoverQuorum,
    responses(
        (status = 202, body = Task),
        (status = 404, body = ApiError, description = "A host has never been in the pool"),
        (status = 409, body = ApiError, description = "Refused. The detail `why` is `ha_disabled`, `has_quorum`, `host_responds`, `voter_unaccounted` or `busy`"),
    )
)]
pub async fn recover_quorum(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<RecoverQuorum>,
) -> Accepted {
    let task = Box::pin(api.replacements.recover_quorum(request.failed)).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(task)))
}
