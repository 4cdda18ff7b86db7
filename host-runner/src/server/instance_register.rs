//! Endpoints for the instance register and for lost instances.

use std::time::Duration;

use api::client::RequestContext;
use api::{
    ClusterConfig, LostInstance, NamedHost, Presence, RegisteredInstance, StoredReplica, SurvivingReplica,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use futures::future::join_all;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{PathId, PathText, RawBody};
use super::peer_json::parse_from_peer;
use crate::sys::clock::now;

const PEER_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn list(State(api): State<ApiState>) -> Json<Vec<RegisteredInstance>> {
    Json(api.cluster_network.registered_instances())
}

pub async fn list_lost(State(api): State<ApiState>) -> Result<Json<Vec<LostInstance>>, ErrorResponse> {
    let pool = api.cluster_network.host_info().cluster_config()?;
    let mut lost = api.cluster_network.instance_register.list(&pool);
    lost.retain(|entry| entry.presence == Presence::Lost);
    lost.sort_by(|left, right| left.name.cmp(&right.name));
    if lost.is_empty() {
        return Ok(Json(Vec::new()));
    }

    let points = api.backups.restore_points().await.points;
    let replicas = reachable_replicas(&api).await;
    let describe = |entry: RegisteredInstance| {
        let own_replicas = replicas.iter().filter(|(_, replica)| replica.id == entry.id);
        let newest_replica = own_replicas.max_by_key(|(_, replica)| replica.taken_at);

        let mut host = named(&pool, entry.host);
        if pool.members.iter().all(|member| member.machine != entry.host)
            && let Some(point) = points.iter().find(|point| point.info.machine == entry.host)
        {
            // After a restore into another pool, only its backups know the host's name.
            host.name.clone_from(&point.info.machine_name);
        }

        LostInstance {
            id: entry.id,
            host,
            last_backup: points
                .iter()
                .find(|point| point.info.instance == entry.id)
                .cloned(),
            replica: newest_replica.map(|(host, replica)| SurvivingReplica {
                host: named(&pool, *host),
                taken_at: replica.taken_at,
            }),
            name: entry.name,
        }
    };
    Ok(Json(lost.into_iter().map(describe).collect()))
}

/// Names a current or former member.
fn named(pool: &ClusterConfig, id: Uuid) -> NamedHost {
    let member = pool.members.iter().find(|member| member.machine == id);
    let name = member.map_or_else(|| id.to_string(), |member| member.name.clone());
    NamedHost { id, name }
}

/// Lists the replicas on the hosts that respond, each with its host.
async fn reachable_replicas(api: &ApiState) -> Vec<(Uuid, StoredReplica)> {
    let peers = api.cluster_network.reachable_peers().into_iter();
    let requests = peers.map(|(host, client)| async move {
        let client = client.for_host(host);
        let context = RequestContext::generate();
        let listed = tokio::time::timeout(PEER_TIMEOUT, client.replicas(&context)).await;
        Some((host, listed.ok()?.ok()?))
    });
    let mut by_host: Vec<_> = join_all(requests).await.into_iter().flatten().collect();

    let own = api.replication.list_replicas().await;
    by_host.push((api.replication.host_id(), own.unwrap_or_default()));

    by_host
        .into_iter()
        .flat_map(|(host, replicas)| replicas.into_iter().map(move |replica| (host, replica)))
        .collect()
}

pub async fn give_up(State(api): State<ApiState>, PathId(id): PathId) -> Result<StatusCode, ErrorResponse> {
    let network = &api.cluster_network;
    let pool = network.host_info().cluster_config()?;

    let entry = network.instance_register.entry_for_giving_up(id, &pool, now())?;
    network.register_instances(entry.as_slice()).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn changed_entries(
    State(api): State<ApiState>,
    PathText(digest): PathText,
) -> Result<Json<Vec<RegisteredInstance>>, ErrorResponse> {
    api.cluster_network.scope_register()?;

    let register = &api.cluster_network.instance_register;
    Ok(Json(if digest == register.digest() {
        Vec::new()
    } else {
        register.shared()
    }))
}

pub async fn merge(State(api): State<ApiState>, body: RawBody) -> Result<StatusCode, ErrorResponse> {
    api.cluster_network.merge_register(parse_from_peer(&body)?)?;
    Ok(StatusCode::NO_CONTENT)
}
