//! Endpoints for the cluster network (WireGuard): joining and leaving it, peer announcements, and the ingress
//! gateway role.

use api::{
    AnnouncementChanges, AnnouncementDigest, ClockReading, ClusterConfig, GossipDigests, IngressConfig,
    IngressStatus, JoinClusterNetwork, NamedHost, PeerAnnouncement, PeerAnnouncementQuery, TombstoneSet,
};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathText, QueryParams};
use crate::cluster::mesh::PeerIdentity;
use crate::sys::clock::now;
use crate::sys::steady_clock::untrusted_jump_ms;

pub async fn join(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<JoinClusterNetwork>,
) -> Result<Json<ClusterConfig>, ErrorResponse> {
    let config = api.cluster_network.join(request.hosts).await;
    config
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn leave(State(api): State<ApiState>) -> Result<Json<ClusterConfig>, ErrorResponse> {
    // The other hosts are about to lose contact with this one, and must not fail its instances over.
    api.ha.release_instances().await;
    let config = api.cluster_network.leave().await;
    config
        .map(Json)
        .map_err(|error| ErrorResponse::from(error.to_api()))
}

pub async fn enable_ingress(
    State(api): State<ApiState>,
    JsonBody(config): JsonBody<IngressConfig>,
) -> Result<Json<IngressStatus>, ErrorResponse> {
    let status = api.cluster_network.enable_ingress(config).await;
    status
        .map(Json)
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
) -> Result<Json<PeerAnnouncement>, ErrorResponse> {
    Ok(Json(
        api.cluster_network
            .poll_announcement(query.known.as_deref())
            .await?,
    ))
}

pub async fn unresponsive_hosts(State(api): State<ApiState>) -> Json<Vec<NamedHost>> {
    Json(api.cluster_network.unresponsive_peers().await)
}

pub async fn watch_announcement(
    State(api): State<ApiState>,
    PathText(known): PathText,
) -> Json<AnnouncementDigest> {
    Json(api.cluster_network.watch_announcement(&known).await)
}

pub async fn announcement_changes(
    State(api): State<ApiState>,
    PathText(known): PathText,
) -> Json<Option<AnnouncementChanges>> {
    Json(api.cluster_network.announcement_changes(&known))
}

pub async fn clock() -> Json<ClockReading> {
    Json(read_clock())
}

fn read_clock() -> ClockReading {
    ClockReading {
        now: now(),
        is_steady: untrusted_jump_ms() == 0,
    }
}

pub async fn gossip_digests(State(api): State<ApiState>, PathText(digest): PathText) -> Json<GossipDigests> {
    Json(GossipDigests {
        clock: read_clock(),
        stores: api.cluster_network.gossip.digests_unless(&digest),
    })
}

pub async fn notify_of_gossip(
    State(api): State<ApiState>,
    Extension(caller): Extension<PeerIdentity>,
    PathText(digest): PathText,
) -> StatusCode {
    if let Some(peer) = api.cluster_network.caller_host(&caller) {
        api.cluster_network.gossip.note_change(peer, digest);
    }
    StatusCode::NO_CONTENT
}

pub async fn tombstones(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<PeerAnnouncementQuery>,
) -> Json<TombstoneSet> {
    let tombstones = api.cluster_network.host_info().tombstones();
    Json(tombstones.for_peer(query.known.as_deref()))
}
