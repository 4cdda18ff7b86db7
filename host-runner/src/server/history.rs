//! Endpoints for incidents and for the history of instances.

use api::{Incident, IncidentQuery, InstanceHistory};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams, RawBody};
use super::peer_json::parse_from_peer;

pub async fn list_incidents(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<IncidentQuery>,
) -> Json<Vec<Incident>> {
    Json(api.incidents.list(query.open))
}

pub async fn changed_incidents(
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

pub async fn instance_history(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<InstanceHistory>, ErrorResponse> {
    api.instances.get(id).await?;
    Ok(Json(api.history.history(id).await?))
}

pub async fn receive_history(
    State(api): State<ApiState>,
    PathId(id): PathId,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    api.history.receive(id, parse_from_peer(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
