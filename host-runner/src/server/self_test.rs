//! Endpoints of the pool self-test.

use api::{ApiError, ErrorCode, LinkProbe, SelfTest, StartSelfTest};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::{JsonBody, PathId};
use crate::self_test::link_probe;

pub async fn latest(State(api): State<ApiState>) -> Json<Vec<SelfTest>> {
    Json(api.self_tester.latest().into_iter().collect())
}

pub async fn start(
    State(api): State<ApiState>,
    JsonBody(request): JsonBody<StartSelfTest>,
) -> Result<(StatusCode, Json<SelfTest>), ErrorResponse> {
    let test = Box::pin(api.self_tester.start(request)).await?;
    Ok((StatusCode::ACCEPTED, Json(test)))
}

pub async fn probe_link(
    State(api): State<ApiState>,
    PathId(host): PathId,
) -> Result<Json<LinkProbe>, ErrorResponse> {
    let peer = api.replication.cluster_network().peer(host)?;
    let probe = Box::pin(link_probe::probe(peer.address, &peer.client)).await;
    let failure = |error| {
        ApiError::new(
            ErrorCode::Internal,
            format!("cannot probe host {}: {error}", peer.name),
        )
    };
    Ok(Json(probe.map_err(failure)?))
}

pub async fn probe_payload() -> Vec<u8> {
    vec![0; link_probe::PAYLOAD_BYTES]
}

pub async fn start_drill(State(api): State<ApiState>) -> Result<StatusCode, ErrorResponse> {
    Box::pin(api.self_tester.check_local_drill()).await?;
    api.ha.start_drill();
    Ok(StatusCode::NO_CONTENT)
}
