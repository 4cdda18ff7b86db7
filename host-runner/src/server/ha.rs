//! Endpoints that enable and disable high availability (HA): automatic failover of instances when their host
//! fails. Also those of the witness container.

use api::{
    ApiError, ClusterConfig, EnableHa, ErrorCode, InviteWitness, PoolMember, WitnessInvitation, WitnessStatus,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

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
    if host
        .joined_witness()
        .is_some_and(|witness| request.machines.contains(&witness))
    {
        check_agents_support_witness(&api).await?;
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

pub async fn witness(State(api): State<ApiState>) -> Result<Json<Option<WitnessStatus>>, ErrorResponse> {
    let status = api.ha.store().witness_status();
    Ok(Json(status.map_err(|error| error.to_api())?))
}

pub async fn invite_witness(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<InviteWitness>,
) -> Result<Json<WitnessInvitation>, ErrorResponse> {
    check_agents_support_witness(&api).await?;

    let invitation = api
        .ha
        .store()
        .invite_witness(&request.address, Uuid::now_v7(), rand::random());
    Ok(Json(invitation.map_err(|error| error.to_api())?))
}

pub async fn remove_witness(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    api.ha.store().remove_witness().map_err(|error| error.to_api())?;
    Ok(StatusCode::NO_CONTENT)
}

async fn check_agents_support_witness(api: &ApiState) -> Result<(), ApiError> {
    let snapshots = api.pool_view.prompt_snapshots().await;
    for snapshot in &snapshots {
        let name = api.replication.host_name(snapshot.host.id);
        snapshot.host.check_witness_container(&name)?;
    }

    // A host that is off may have an older agent, unless it was checked for the present witness or when it joined.
    let pool = api.cluster_network.host_info().cluster_config();
    let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    let is_silent = |member: &&PoolMember| {
        member.link.is_some()
            && snapshots
                .iter()
                .all(|snapshot| snapshot.host.id != member.machine)
    };
    match pool.active_members().find(is_silent) {
        Some(member) if pool.witness_container().is_none() => {
            let message = format!(
                "cannot add a witness container: {} does not respond; turn it on, or remove it from the pool",
                member.name
            );
            Err(ApiError::new(ErrorCode::Unreachable, message).with("machine", member.name.as_str()))
        }
        _ => Ok(()),
    }
}
