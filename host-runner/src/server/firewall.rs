//! Endpoints for the firewall rules of instances and groups.

use std::sync::Arc;

use api::{FirewallStatus, GroupFirewall, SavedGroupFirewall, SetFirewall};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use uuid::Uuid;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId, PathText};
use super::handlers::{apply_firewall, run_write};
use super::instance_change::edit_firewall;
use crate::compute::manager::{InstanceError, InstanceManager};
use crate::firewall_authors::{Author, restore_marks};

pub async fn show(
    State(api): State<ApiState>,
    PathId(id): PathId,
) -> Result<Json<FirewallStatus>, ErrorResponse> {
    read_status(&api, id).await
}

pub async fn set(
    State(api): State<ApiState>,
    PathId(id): PathId,
    headers: HeaderMap,
    changes: Changes<SetFirewall>,
) -> Result<Json<FirewallStatus>, ErrorResponse> {
    let current = api.instances.get(id).await?.spec.firewall().clone();
    let mut request = edit_firewall(&changes, Some(&current))?;
    if !request.may_replace(&current) {
        return Err(InstanceError::FirewallChanged.into());
    }

    if request.replaces.as_ref() == Some(&current.without_authors()) {
        restore_marks(&mut request.firewall, &current);
    }

    // The request fails if the rules change between here and the write.
    let attributed = Author::of(&headers).attribute(&request.firewall, &current);
    let request = SetFirewall {
        firewall: attributed.map_err(|denial| denial.to_api())?,
        replaces: Some(current),
    };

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

pub async fn list_groups(State(api): State<ApiState>) -> Result<Json<Vec<GroupFirewall>>, ErrorResponse> {
    api.cluster_network.scope_group_firewalls().await?;
    Ok(Json(api.cluster_network.group_firewalls.list()))
}

pub async fn set_group(
    State(api): State<ApiState>,
    PathText(group): PathText,
    changes: Changes<SetFirewall>,
) -> Result<Json<SavedGroupFirewall>, ErrorResponse> {
    let cluster = &api.cluster_network;
    cluster.scope_group_firewalls().await?;
    let stored = cluster.group_firewalls.get(&group);
    let request = edit_firewall(&changes, stored.as_ref().map(|stored| &stored.firewall))?;

    let saved = cluster
        .group_firewalls
        .set(&group, request, cluster.host_info().person())?;
    let (unconfirmed_hosts, ()) = tokio::join!(cluster.announce_group_firewall(&saved), apply_firewall(&api));
    Ok(Json(SavedGroupFirewall {
        saved,
        unconfirmed_hosts,
    }))
}

pub async fn merge_group(
    State(api): State<ApiState>,
    JsonBody(group): JsonBody<GroupFirewall>,
) -> Result<StatusCode, ErrorResponse> {
    api.cluster_network.scope_group_firewalls().await?;
    api.cluster_network.group_firewalls.merge(vec![group])?;
    apply_firewall(&api).await;
    Ok(StatusCode::NO_CONTENT)
}
