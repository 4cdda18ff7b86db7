//! Endpoints for the firewall rules of instances and groups.

use std::sync::Arc;

use api::{ApiError, FirewallStatus, GroupFirewall, SavedGroupFirewall, SetFirewall};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathText};
use super::handlers::run_write;
use crate::compute::manager::{InstanceError, InstanceManager};
use crate::sys::steady_clock::trusted_now;

/// Returns an instance's firewall rules, those of its group, whether they are in effect, and their hit counters.
#[utoipa::path(
    get, path = "/v1/instances/{id}/firewall",
    operation_id = "firewall",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    responses((status = 200, body = FirewallStatus), (status = 404, body = ApiError))
)]
pub async fn show(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<FirewallStatus>, ErrorResponse> {
    read_status(&api, id).await
}

/// Replaces an instance's firewall rules and policies.
///
/// They apply to new connections at once, without a restart. Idempotent.
#[utoipa::path(
    put, path = "/v1/instances/{id}/firewall",
    operation_id = "set_firewall",
    params(("id" = uuid::Uuid, Path, description = "Instance ID")),
    request_body = SetFirewall,
    responses(
        (status = 200, body = FirewallStatus),
        (status = 400, body = ApiError, description = "A rule is invalid"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The rules are not those in `replaces`, the instance has user-mode networking, or it is being migrated or deleted"),
    )
)]
pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    JsonBody(request): JsonBody<SetFirewall>,
) -> Result<Json<FirewallStatus>, ErrorResponse> {
    let work = |instances: Arc<InstanceManager>| async move { instances.set_firewall(id, request).await };
    Box::pin(run_write(&api, work)).await?;
    read_status(&api, id).await
}

async fn read_status(api: &ApiState, id: Uuid) -> Result<Json<FirewallStatus>, ErrorResponse> {
    let record = api.instances.registry.get(id).await;
    let record = (record.filter(|record| !record.is_incoming())).ok_or(InstanceError::NotFound { id })?;
    Ok(Json(
        Box::pin(api.cluster_network.network().firewall_status(&record)).await,
    ))
}

/// Lists this host's copy of the groups' firewall rules.
///
/// A group whose rules were removed is listed with none.
#[utoipa::path(
    get, path = "/v1/firewall-groups",
    operation_id = "group_firewalls",
    responses((status = 200, body = [GroupFirewall]))
)]
pub async fn list_groups(State(api): State<ApiState>) -> Result<Json<Vec<GroupFirewall>>, ErrorResponse> {
    api.cluster_network.scope_group_firewalls().await?;
    Ok(Json(api.cluster_network.group_firewalls.list()))
}

/// Replaces a group's firewall rules and policies, on this host and on its peers in the cluster network.
///
/// The group need not have instances yet. Idempotent.
#[utoipa::path(
    put, path = "/v1/firewall-groups/{group}",
    operation_id = "set_group_firewall",
    params(("group" = String, Path, description = "Name of the group")),
    request_body = SetFirewall,
    responses(
        (status = 200, body = SavedGroupFirewall),
        (status = 400, body = ApiError, description = "A rule is invalid, or too many groups have rules"),
        (status = 409, body = ApiError, description = "The rules are not those in `replaces`"),
    )
)]
pub async fn set_group(
    State(api): State<ApiState>,
    PathText(group): PathText,
    JsonBody(request): JsonBody<SetFirewall>,
) -> Result<Json<SavedGroupFirewall>, ErrorResponse> {
    let cluster = &api.cluster_network;
    cluster.scope_group_firewalls().await?;
    let saved = cluster.group_firewalls.set(&group, request, trusted_now())?;
    let (unconfirmed_hosts, ()) = tokio::join!(cluster.announce_group_firewall(&saved), apply_now(&api));
    Ok(Json(SavedGroupFirewall {
        saved,
        unconfirmed_hosts,
    }))
}

/// Merges another host's version of a group's firewall rules.
///
/// Hosts on the cluster network do this among themselves. The later version wins. Idempotent.
#[utoipa::path(
    patch, path = "/v1/firewall-groups",
    operation_id = "merge_group_firewall",
    request_body = GroupFirewall,
    responses(
        (status = 204, description = "The host has this version or a later one"),
        (status = 400, body = ApiError, description = "A rule is invalid"),
    )
)]
pub async fn merge_group(
    State(api): State<ApiState>,
    JsonBody(group): JsonBody<GroupFirewall>,
) -> Result<StatusCode, ErrorResponse> {
    api.cluster_network.scope_group_firewalls().await?;
    api.cluster_network.group_firewalls.merge(vec![group])?;
    apply_now(&api).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Loads changed rules before the response is sent. A failure is retried, and shown on each affected instance.
async fn apply_now(api: &ApiState) {
    if let Err(error) = Box::pin(api.cluster_network.network().apply_changes()).await {
        tracing::warn!(%error, "cannot apply the changed firewall rules");
    }
}
