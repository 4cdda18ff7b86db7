//! Switching the machine itself.

use api::{ApiError, EventBody, SwitchHost};
use axum::http::StatusCode;

use super::Api;
use super::answer::Failure;
use super::extract::JsonBody;
use crate::power::switch;

/// Has the machine sleep, where nothing is meant to run on it: a plan of another machine has emptied it.
#[utoipa::path(post, path = "/v1/host/sleep", responses((status = 202)))]
pub async fn sleep(axum::extract::State(api): axum::extract::State<Api>) -> Result<StatusCode, Failure> {
    let slept = api.copies.sleep_if_unused().await;
    slept.map_err(Failure::from)?;
    Ok(StatusCode::ACCEPTED)
}

/// Switches the machine off, has it sleep, or restarts it. Its instances are shut down first, and start again with it as their `autostart` says; while it
/// sleeps they stand still.
#[utoipa::path(
    post, path = "/v1/host/power",
    request_body = SwitchHost,
    responses(
        (status = 202, description = "It is about to"),
        (status = 409, body = ApiError, description = "It cannot be switched so"),
    )
)]
pub async fn set_power(
    axum::extract::State(api): axum::extract::State<Api>,
    JsonBody(asked): JsonBody<SwitchHost>,
) -> Result<StatusCode, Failure> {
    // They are to stand still with it, and not to start elsewhere. Where it is switched off the agent sees to that.
    api.failover.release().await;
    let tell = |action| api.events.publish(&EventBody::HostSwitching { action });
    // First: connections may end before systemd has answered.
    tell(Some(asked.action));
    if let Err(error) = switch(asked.action).await {
        tell(None);
        return Err(error.to_api().into());
    }
    Ok(StatusCode::ACCEPTED)
}
