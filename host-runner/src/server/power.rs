//! Endpoints that power off, suspend or reboot the host.

use api::{EventBody, SetHostPower};
use axum::http::StatusCode;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::JsonBody;
use crate::sys::power::request_action;

pub async fn suspend(
    axum::extract::State(api): axum::extract::State<ApiState>,
) -> Result<StatusCode, ErrorResponse> {
    let result = api.replication.suspend_if_idle().await;
    result.map_err(ErrorResponse::from)?;
    Ok(StatusCode::ACCEPTED)
}

pub async fn set_power(
    axum::extract::State(api): axum::extract::State<ApiState>,
    JsonBody(request): JsonBody<SetHostPower>,
) -> Result<StatusCode, ErrorResponse> {
    // Instances must pause with a suspended host, not fail over. On power-off, the agent's shutdown releases
    // them too.
    api.ha.release_instances().await;
    let announce = |action| api.events.publish(&EventBody::HostSwitching { action });
    // Announce first: connections can drop before systemd replies.
    announce(Some(request.action));
    if let Err(error) = request_action(request.action).await {
        announce(None);
        return Err(error.to_api().into());
    }
    Ok(StatusCode::ACCEPTED)
}
