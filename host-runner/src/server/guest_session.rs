//! Endpoint that runs a command in a guest, or copies a file to or from it.

use api::ApiError;
use api::guest_session::PROTOCOL;
use axum::extract::{Request, State};
use axum::response::Response;
use hyper_util::rt::TokioIo;

use super::error::ErrorResponse;
use super::extract::PathId;
use super::{ApiState, upgrade};
use crate::hypervisor::guest_agent::GuestSession;

pub async fn open(
    State(api): State<ApiState>,
    PathId(id): PathId,
    request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), PROTOCOL, "a guest session")?;
    let agent = api.instances.guest_agent(id).await?;
    let session = GuestSession::open(agent).await.map_err(ApiError::from)?;
    Ok(upgrade::accept(&api, request, PROTOCOL, |upgraded| {
        session.serve(Box::new(TokioIo::new(upgraded)))
    }))
}
