//! Endpoints for the cluster configuration, and for adding hosts to the pool and removing them.

use std::collections::BTreeSet;

use api::client::RequestContext;
use api::membership::JoiningHost;
use api::{
    ApiError, BackupDestination, ClusterConfig, EnterPool, ErrorCode, JoinPool, NewMember, PoolMember,
    RemoveMemberQuery, RetentionReason,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, QueryParams};
use crate::cluster::removal::{RemovalFacts, refusal};
use crate::sys::clock::now;

type JsonResult<T> = Result<Json<T>, ErrorResponse>;

pub async fn pool(State(api): State<ApiState>) -> JsonResult<ClusterConfig> {
    Ok(Json(api.cluster_network.host_info().cluster_config()?))
}

pub async fn join_pool(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<JoinPool>,
) -> JsonResult<ClusterConfig> {
    merge(&api, &request.pool).map(Json)
}

fn merge(api: &ApiState, received: &ClusterConfig) -> Result<ClusterConfig, ErrorResponse> {
    let host_info = api.cluster_network.host_info();
    let previous = host_info.cluster_config()?;
    let config = host_info.merge_cluster_config(received)?;

    let is_other_pool = previous.id != config.id;
    if is_other_pool && previous.is_alone(host_info.current().id) {
        api.users.remove_setup_administrators()?;
    }
    follow_pool(api);
    Ok(config)
}

/// Updates the state that is scoped to a pool, after the membership has changed.
fn follow_pool(api: &ApiState) {
    api.backups.follow_pool();
    api.users.follow_pool();
    if let Err(error) = api.cluster_network.scope_register() {
        tracing::warn!(%error, "cannot record the pool of the instance register");
    }
}

pub async fn enter(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<EnterPool>,
) -> JsonResult<NewMember> {
    let network = &api.cluster_network;
    let host = network.host_info().current();
    let joins_network = request.cluster_network.unwrap_or(true);
    if joins_network {
        // Check first, so that a refusal leaves the host in its current pool.
        let checked = network.check_prerequisites(request.hosts.clone()).await;
        checked.map_err(|error| error.to_api())?;
        if request.pool.active_members().all(|member| member.link.is_none()) {
            let remedy = "join one of its hosts to the cluster network first";
            let message = format!("the pool has no cluster network; {remedy}");
            return Err(ApiError::new(ErrorCode::LinkFailed, message)
                .with("remedy", remedy)
                .into());
        }
    }
    let joining = JoiningHost {
        machine: host.id,
        name: request.name.unwrap_or_else(|| host.hostname.clone()),
        address: request.address,
    };
    let mut config = merge(&api, &request.pool.with_host(&joining, now()))?;
    if joins_network {
        config = network
            .join(request.hosts)
            .await
            .map_err(|error| error.to_api())?;
    }
    let member = config.member(host.id).filter(|_| config.id == request.pool.id);
    let member = member.cloned().ok_or_else(|| outdated_join(&joining.name))?;
    Ok(Json(NewMember {
        pool: config.id,
        member,
    }))
}

pub async fn add(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<NewMember>,
) -> JsonResult<ClusterConfig> {
    let member = request.member;
    if member.machine != id || member.left {
        let message = "the body must be the response of POST /v1/pool/join on the host that the path names";
        return Err(ApiError::new(ErrorCode::OutOfRange, message)
            .with("field", "member")
            .into());
    }
    let current = api.cluster_network.host_info().cluster_config()?;
    let name = member.name.clone();
    if request.pool != current.id {
        let message = format!("host {name} has joined another pool than {}", current.name);
        return Err(ApiError::new(ErrorCode::ConflictingSpec, message)
            .with("field", "pool")
            .into());
    }
    if current.enabled_gateways().any(|gateway| gateway.machine == id) {
        let message = format!("host {name} is an ingress gateway of this pool; disable the gateway first");
        return Err(ApiError::new(ErrorCode::WrongState, message)
            .with("action", "join")
            .into());
    }
    let config = merge(&api, &current.with_member(member))?;
    if config.member(id).is_none() {
        return Err(outdated_join(&name).into());
    }
    Ok(Json(config))
}

fn outdated_join(name: &str) -> ApiError {
    let message = format!(
        "host {name} has been removed from the pool; join it again with the pool's current configuration"
    );
    ApiError::new(ErrorCode::ConflictingSpec, message).with("field", "pool")
}

pub async fn remove(
    State(api): State<ApiState>,
    PathId(id): PathId,
    QueryParams(query): QueryParams<RemoveMemberQuery>,
) -> Result<StatusCode, ErrorResponse> {
    let host_info = api.cluster_network.host_info();
    let config = host_info.cluster_config()?;
    let Some(member) = config.member(id).filter(|_| !config.is_alone(id)) else {
        return Ok(StatusCode::NO_CONTENT);
    };
    let facts = removal_facts(&api, member).await;
    let force = query.force.unwrap_or_default();
    if id == host_info.current().id {
        leave(&api, &config, member, &facts, force).await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    facts.check(&config, member, force)?;
    let departed = config.with_member(PoolMember {
        left: true,
        generation: member.generation.saturating_add(1),
        ..member.clone()
    });
    // The host is told first, because recording its removal closes the connections to it.
    if facts.is_reachable(id) {
        notify_removed(&api, id, departed.clone()).await;
    }
    merge(&api, &departed)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn removal_facts(api: &ApiState, member: &PoolMember) -> RemovalFacts {
    let host = member.machine;
    let is_host = |target: &BackupDestination| target.machine == Some(host);

    let mut jobs = api.backups.status().await.jobs.unwrap_or_default();
    jobs.retain(|status| {
        is_host(&status.job.spec.target)
            || status
                .offsite
                .as_ref()
                .is_some_and(|offsite| is_host(&offsite.copy.target))
    });
    let jobs = jobs.into_iter().map(|status| status.job.spec.name).collect();
    let snapshots = api.pool_view.snapshots().await;
    let mut facts = RemovalFacts::new(host, &snapshots, jobs);
    facts.last_images = api.pool_images.last_copies_on(host, &snapshots);

    // The host may know of a pin or a backup that gossip has not spread yet.
    if facts.is_reachable(host) {
        Box::pin(api.backups.fetch_catalogs(&[host])).await;
    }

    // A replacement has copied the backups.
    if member.replaced_at.is_none() {
        let mut points = api.backups.restore_points().await.points;
        points.retain(|point| point.retention == RetentionReason::Pinned && is_host(&point.target));
        let names: BTreeSet<String> = points.into_iter().map(|point| point.info.name).collect();
        facts.pinned_backups = names.into_iter().collect();
    }
    facts
}

async fn notify_removed(api: &ApiState, host: Uuid, config: ClusterConfig) {
    let Ok(client) = api.cluster_network.admin_client(host) else {
        return;
    };
    // The host may take its network down before it responds.
    if let Err(error) = client.join_pool(&RequestContext::generate(), config).await {
        tracing::info!(%host, %error, "the removed host did not confirm its removal");
    }
}

/// Removes this host. Another member has to record that, because the pool stops listening to this one.
async fn leave(
    api: &ApiState,
    config: &ClusterConfig,
    member: &PoolMember,
    facts: &RemovalFacts,
    force: bool,
) -> Result<(), ErrorResponse> {
    let (network, id) = (&api.cluster_network, member.machine);
    let other = (config.active_members().map(|other| other.machine))
        .find(|other| *other != id && facts.is_reachable(*other));
    let Some(other) = other else {
        if !force {
            let cause = "no other member can be reached over the cluster network";
            let remedy = "reconnect the host, or force the removal both here and on another member";
            return Err(refusal(member, "unreachable", cause, remedy).into());
        }
        network.host_info().leave_pool()?;
        follow_pool(api);
        return Ok(());
    };
    facts.check(config, member, false)?;
    let (client, context) = (network.admin_client(other)?, RequestContext::generate());
    let removed = client.remove_pool_member(&context, id, false).await;
    // The response is lost if this host's network goes down first.
    if network.host_info().cluster_config()?.id != config.id {
        return Ok(());
    }
    removed.map_err(|error| error.to_api())?;
    network.host_info().leave_pool()?;
    follow_pool(api);
    Ok(())
}
