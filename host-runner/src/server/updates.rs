//! Endpoints for rolling updates, and for the update operations that a coordinator requests of each host.

use api::{
    AgentPackageFormat, ApiError, ErrorCode, HostUpdateStatus, RollingUpdate, RollingUpdateOptions,
    StartUpdateOperation, UpdatePreview,
};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathText};

/// Registers the endpoints of the agent's socket.
pub fn endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(preview))
        .routes(routes!(start))
        .routes(routes!(host_status, start_operation))
}

/// Lists the latest rolling update that this host has coordinated, if any.
#[utoipa::path(get, path = "/v1/rolling-updates", operation_id = "list_rolling_updates",
    responses((status = 200, body = [RollingUpdate])))]
pub async fn list(State(api): State<ApiState>) -> JsonResponse<Vec<RollingUpdate>> {
    JsonResponse(api.updates.latest().into_iter().collect())
}

/// Returns what a rolling update would do, and what prevents it. Changes nothing.
#[utoipa::path(
    post, path = "/v1/rolling-updates/preview",
    operation_id = "preview_rolling_update",
    request_body = RollingUpdateOptions,
    responses(
        (status = 200, body = UpdatePreview),
        (status = 404, body = ApiError, description = "A host is not in the pool"),
    )
)]
pub async fn preview(
    State(api): State<ApiState>,
    JsonBody(options): JsonBody<RollingUpdateOptions>,
) -> Result<JsonResponse<UpdatePreview>, ErrorResponse> {
    Ok(JsonResponse(api.updates.preview(&options).await?))
}

/// Starts a rolling update, which drains, updates, reboots and refills each host in turn.
///
/// This host coordinates the update, even if no client stays connected, and updates itself last. The update stops at
/// the first failure. Cancel or retry it through its task. Idempotent.
#[utoipa::path(
    put, path = "/v1/rolling-updates/{id}",
    operation_id = "start_rolling_update",
    params(("id" = uuid::Uuid, Path, description = "A UUID of any version, chosen by the client")),
    request_body = RollingUpdateOptions,
    responses(
        (status = 202, body = RollingUpdate),
        (status = 404, body = ApiError, description = "A host is not in the pool"),
        (status = 409, body = ApiError, description = "The preview has an obstacle"),
    )
)]
pub async fn start(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(options): JsonBody<RollingUpdateOptions>,
) -> Result<(StatusCode, JsonResponse<RollingUpdate>), ErrorResponse> {
    let update = api.updates.start(id, options).await?;
    Ok((StatusCode::ACCEPTED, JsonResponse(update)))
}

/// Returns what this host can update, and its latest update operation.
#[utoipa::path(get, path = "/v1/host/update", operation_id = "get_host_update",
    responses((status = 200, body = HostUpdateStatus)))]
pub async fn host_status(State(api): State<ApiState>) -> JsonResponse<HostUpdateStatus> {
    JsonResponse(api.updates.host_status())
}

/// Upgrades this host's packages, installs a trusted host's newer agent, or reboots.
///
/// The coordinator of a rolling update sends this; it neither drains the host nor checks the pool. Repeating the
/// request restarts an interrupted operation, and otherwise changes nothing.
#[utoipa::path(
    put, path = "/v1/host/update",
    operation_id = "start_host_update",
    request_body = StartUpdateOperation,
    responses(
        (status = 202, body = HostUpdateStatus),
        (status = 409, body = ApiError, description = "Another operation is running"),
    )
)]
pub async fn start_operation(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<StartUpdateOperation>,
) -> Result<(StatusCode, JsonResponse<HostUpdateStatus>), ErrorResponse> {
    api.updates.updater().start(request)?;
    Ok((StatusCode::ACCEPTED, JsonResponse(api.updates.host_status())))
}

/// Returns this host's installed agent as a package, for another host.
#[utoipa::path(
    get, path = "/v1/agent-packages/{format}",
    params(("format" = String, Path, description = "`deb` or `archive`")),
    responses((status = 200), (status = 409, body = ApiError))
)]
pub async fn agent_package(
    State(api): State<ApiState>,
    PathText(format): PathText,
) -> Result<Body, ErrorResponse> {
    let format = match format.as_str() {
        "deb" => AgentPackageFormat::Deb,
        "archive" => AgentPackageFormat::Archive,
        _ => return Err(ApiError::new(ErrorCode::NoSuchEndpoint, "unknown package format").into()),
    };
    let package = api.updates.updater().package(format)?;
    Ok(Body::from_stream(futures::stream::once(package)))
}
