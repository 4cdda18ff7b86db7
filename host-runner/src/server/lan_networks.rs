//! Endpoints for the pool's named LAN networks, and the claim of fixed addresses for the requests that give them out.

use std::net::Ipv4Addr;

use api::{ApiError, Instance, InstanceSpec, LanNetwork, NamedLanNetwork, SetLanNetwork};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use uuid::Uuid;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::PathText;
use super::name_claims::{Namespace, NamespaceClaim};

pub async fn list(State(api): State<ApiState>) -> Json<Vec<NamedLanNetwork>> {
    Json(api.cluster_network.lan_networks())
}

pub async fn set(
    State(api): State<ApiState>,
    PathText(name): PathText,
    changes: Changes<SetLanNetwork>,
) -> Result<StatusCode, ErrorResponse> {
    // Before the settings are read, which may change during the wait.
    let snapshots = Box::pin(api.pool_view.prompt_snapshots()).await;

    let stored = api.cluster_network.lan_network_settings(&name);
    let request = changes.apply_to(stored.map(|settings| SetLanNetwork {
        settings,
        force: false,
    }))?;

    Box::pin(api.cluster_network.set_lan_network(&name, request, &snapshots)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove(
    State(api): State<ApiState>,
    PathText(name): PathText,
) -> Result<StatusCode, ErrorResponse> {
    let snapshots = Box::pin(api.pool_view.prompt_snapshots()).await;

    Box::pin(api.cluster_network.remove_lan_network(&name, &snapshots)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Checks that the fixed addresses are free which `spec` adds to the `current` instance. The caller keeps the claim
/// until it has stored the spec, so that no other request takes them in between.
pub async fn claim_addresses(
    api: &ApiState,
    id: Uuid,
    spec: &InstanceSpec,
    current: Option<&Instance>,
) -> Result<Option<NamespaceClaim>, ApiError> {
    let held: Vec<&LanNetwork> = current
        .into_iter()
        .flat_map(Instance::present_and_pending_lans)
        .collect();
    let added: Vec<&LanNetwork> = spec
        .lans()
        .filter(|lan| lan.fixed_address.is_some() && !held.contains(lan))
        .collect();
    if added.is_empty() {
        return Ok(None);
    }

    // In this order: whoever had the claim before has stored their spec by the time that this one succeeds.
    let claim = Box::pin(Namespace::FixedAddresses.claim(api)).await?;
    let snapshots = Box::pin(api.pool_view.prompt_snapshots()).await;

    let survey = api.cluster_network.survey_lans(&snapshots)?;
    for lan in added {
        survey.check_address_free(id, lan)?;
    }
    Ok(Some(claim))
}

/// Like [`claim_addresses`], for an address that is not an instance's: the virtual IP, or that of a new host.
pub async fn claim_pool_address(api: &ApiState, address: Ipv4Addr) -> Result<NamespaceClaim, ApiError> {
    let claim = Box::pin(Namespace::FixedAddresses.claim(api)).await?;
    let snapshots = Box::pin(api.pool_view.prompt_snapshots()).await;

    let survey = api.cluster_network.survey_lans(&snapshots)?;
    survey.check_no_instance_has(address)?;
    Ok(claim)
}
