//! Endpoints for incidents and for the history of instances.

use api::{ApiError, ErrorCode, Incident, IncidentQuery, InstanceHistory};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams, RawBody};

/// Registers the administrator's endpoints.
pub(super) fn endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(list_incidents))
        .routes(routes!(instance_history))
}

/// Registers the endpoints for other agents.
pub(super) fn peer_endpoints() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new()
        .routes(routes!(changed_incidents))
        .routes(routes!(receive_history))
}

/// Lists the host failures of the pool, newest first, each with its progress and timeline.
///
/// Incidents are recorded while HA is enabled. Every host has the pool's last 100.
#[utoipa::path(get, path = "/v1/incidents", params(IncidentQuery), responses((status = 200, body = [Incident])))]
async fn list_incidents(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<IncidentQuery>,
) -> Json<Vec<Incident>> {
    Json(api.incidents.list(query.open))
}

/// Lists the incidents, or none if the caller's digest shows that it has them.
#[utoipa::path(get, path = "/v1/incident-log/{id}", params(("id" = uuid::Uuid, Path)), responses((status = 200)))]
async fn changed_incidents(
    State(api): State<ApiState>,
    PathId(known): PathId,
) -> Result<Json<Vec<Incident>>, ErrorResponse> {
    let host_info = api.cluster_network.host_info();
    let pool = host_info.cluster_config()?;
    (api.incidents).follow_pool(pool.id, pool.is_alone(host_info.current().id));
    Ok(Json(if api.incidents.digest() == known {
        Vec::new()
    } else {
        api.incidents.list(false)
    }))
}

/// Returns an instance's events and finished tasks, from all hosts that have run it.
#[utoipa::path(
    get, path = "/v1/instances/{id}/history",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 200, body = InstanceHistory), (status = 404, body = ApiError))
)]
async fn instance_history(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<InstanceHistory>, ErrorResponse> {
    api.instances.get(id).await?;
    Ok(Json(api.history.history(id).await?))
}

/// Adds to this host's copy of an instance's history.
#[utoipa::path(
    put, path = "/v1/histories/{id}",
    params(("id" = uuid::Uuid, Path)), request_body = String, responses((status = 204))
)]
async fn receive_history(
    State(api): State<ApiState>,
    PathId(id): PathId,
    RawBody(body): RawBody,
) -> Result<StatusCode, ErrorResponse> {
    // Not parsed strictly: the tasks of a newer agent may have more members.
    let transfer = serde_json::from_slice(&body)
        .map_err(|error| ApiError::new(ErrorCode::MalformedRequest, format!("invalid history: {error}")))?;
    api.history.receive(id, transfer).await?;
    Ok(StatusCode::NO_CONTENT)
}
