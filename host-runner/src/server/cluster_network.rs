//! Endpoints for the cluster network (WireGuard): joining and leaving it, peer announcements, and the ingress
//! gateway role.

use api::{
    ClockReading, ClusterConfig, IngressConfig, IngressStatus, JoinClusterNetwork, PeerAnnouncement,
    PeerAnnouncementQuery, TombstoneSet,
};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::contract::JsonResponse;
use super::error::ErrorResponse;
use super::extract::{JsonBody, QueryParams};
use crate::sys::clock::now;
use crate::sys::steady_clock::untrusted_jump_ms;

pub async fn join(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<JoinClusterNetwork>,
) -> Result<JsonResponse<ClusterConfig>, ErrorResponse> {
    let config = api.cluster_network.join(request.hosts).await;
    config
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn leave(State(api): State<ApiState>) -> Result<JsonResponse<ClusterConfig>, ErrorResponse> {
    // The other hosts are about to lose contact with this one, and must not fail its instances over.
    api.ha.release_instances().await;
    let config = api.cluster_network.leave().await;
    config
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn enable_ingress(
    State(api): State<ApiState>,
    JsonBody(config): JsonBody<IngressConfig>,
) -> Result<JsonResponse<IngressStatus>, ErrorResponse> {
    let status = api.cluster_network.enable_ingress(config).await;
    status
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn disable_ingress(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    let result = api.cluster_network.disable_ingress().await;
    result.map_err(|error| ErrorResponse::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn announcement(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<PeerAnnouncementQuery>,
) -> Result<JsonResponse<PeerAnnouncement>, ErrorResponse> {
    Ok(JsonResponse(
        api.cluster_network
            .poll_announcement(query.known.as_deref())
            .await?,
    ))
}

pub async fn clock() -> Json<ClockReading> {
    Json(ClockReading {
        now: now(),
        is_steady: untrusted_jump_ms() == 0,
    })
}

pub async fn tombstones(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<PeerAnnouncementQuery>,
) -> Json<TombstoneSet> {
    let tombstones = api.cluster_network.host_info().tombstones();
    Json(tombstones.for_peer(query.known.as_deref()))
}
