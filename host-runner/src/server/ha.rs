//! Endpoints that enable and disable high availability (HA): automatic failover of instances when their host
//! fails.

use api::{ClusterConfig, EnableHa};
use axum::Json;
use axum::extract::State;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;
use crate::cluster::etcd::check_installed_etcd;

pub async fn enable(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<EnableHa>,
) -> Result<Json<ClusterConfig>, ErrorResponse> {
    // Only an etcd already installed on this host can be checked here. Otherwise an unsupported version
    // appears in the host's HA status.
    let host = api.instances.admission.facts.current();
    if request.machines.contains(&host.id) {
        let checked = check_installed_etcd(&host.hostname).await;
        checked.map_err(|error| ErrorResponse::from(error.to_api()))?;
    }
    let changed = api.ha.set_voting_hosts(request.machines);
    changed
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn disable(State(api): State<ApiState>) -> Result<Json<ClusterConfig>, ErrorResponse> {
    let changed = api.ha.set_voting_hosts(Vec::new());
    changed
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}
