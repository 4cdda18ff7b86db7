//! Endpoints for the cluster network (WireGuard): joining and leaving it, peer announcements, and the ingress
//! gateway role.

use api::{
    ApiError, ClockReading, ClusterConfig, IngressConfig, IngressStatus, JoinClusterNetwork,
    PeerAnnouncement, PeerAnnouncementQuery, TombstoneSet,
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

/// Joins the host to the cluster network.
///
/// Opens a UDP port for WireGuard and connects this host's instances with those of its peers. Returns the
/// updated cluster configuration; the peers find this host once they receive it. Idempotent.
#[utoipa::path(
    put, path = "/v1/link",
    operation_id = "link",
    request_body = JoinClusterNetwork,
    responses(
        (status = 200, body = ClusterConfig),
        (status = 409, body = ApiError, description = "The host does not meet the prerequisites"),
        (status = 422, body = ApiError, description = "One of the given addresses is invalid"),
    )
)]
pub async fn join(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<JoinClusterNetwork>,
) -> Result<JsonResponse<ClusterConfig>, ErrorResponse> {
    let config = api.cluster_network.join(request.hosts).await;
    config
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

/// Removes the host from the cluster network and deletes its keys. Idempotent.
#[utoipa::path(delete, path = "/v1/link",
    operation_id = "unlink", responses((status = 200, body = ClusterConfig)))]
pub async fn leave(State(api): State<ApiState>) -> Result<JsonResponse<ClusterConfig>, ErrorResponse> {
    // The other hosts are about to lose contact with this one, and must not fail its instances over.
    api.ha.release_instances().await;
    let config = api.cluster_network.leave().await;
    config
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

/// Makes the host an ingress gateway for a pool that it is not a member of.
///
/// Internet traffic that arrives at its ports is forwarded to the pool's hosts, which decide what to accept.
/// Idempotent.
#[utoipa::path(
    put, path = "/v1/door",
    operation_id = "open_door",
    request_body = IngressConfig,
    responses(
        (status = 200, body = IngressStatus),
        (status = 409, body = ApiError, description = "The host has instances, is on a cluster network, or does not meet the prerequisites"),
        (status = 422, body = ApiError, description = "The gateway configuration is invalid"),
    )
)]
pub async fn enable_ingress(
    State(api): State<ApiState>,
    JsonBody(config): JsonBody<IngressConfig>,
) -> Result<JsonResponse<IngressStatus>, ErrorResponse> {
    let status = api.cluster_network.enable_ingress(config).await;
    status
        .map(JsonResponse)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

/// Disables the ingress gateway. Idempotent.
#[utoipa::path(delete, path = "/v1/door",
    operation_id = "close_door", responses((status = 204, description = "The host is not an ingress gateway")))]
pub async fn disable_ingress(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    let result = api.cluster_network.disable_ingress().await;
    result.map_err(|error| ErrorResponse::from(error.to_api()))?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the state that the host announces to its peers on the cluster network.
#[utoipa::path(get, path = "/v1/neighbours",
    operation_id = "neighbours", params(PeerAnnouncementQuery), responses((status = 200, body = PeerAnnouncement)))]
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

/// Returns the host's clock, for a peer to compare with its own.
#[utoipa::path(get, path = "/v1/clock", responses((status = 200)))]
pub async fn clock() -> Json<ClockReading> {
    Json(ClockReading {
        now: now(),
        is_steady: untrusted_jump_ms() == 0,
    })
}

/// Returns the deletions that the host's gossiped stores no longer list.
#[utoipa::path(get, path = "/v1/tombstones", params(PeerAnnouncementQuery), responses((status = 200)))]
pub async fn tombstones(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<PeerAnnouncementQuery>,
) -> Json<TombstoneSet> {
    let tombstones = api.cluster_network.host_info().tombstones();
    Json(tombstones.for_peer(query.known.as_deref()))
}
