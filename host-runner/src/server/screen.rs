//! Graphical console endpoint: upgrades the HTTP connection to VNC for the guest's display, keyboard and
//! pointer.

use api::SCREEN_PROTOCOL;
use axum::extract::{Request, State};
use axum::response::Response;
use hyper::upgrade::Upgraded;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional};
use tokio::net::UnixStream;

use super::ApiState;
use super::error::ErrorResponse;
use super::extract::PathId;
use super::upgrade;

pub async fn open(
    State(api): State<ApiState>,
    PathId(id): PathId,
    request: Request,
) -> Result<Response, ErrorResponse> {
    upgrade::require(request.headers(), SCREEN_PROTOCOL, "the screen")?;
    let screen = api.instances.connect_screen(id).await?;
    Ok(upgrade::accept(&api, request, SCREEN_PROTOCOL, |upgraded| {
        run_session(upgraded, screen)
    }))
}

/// Copies in both directions until either side closes. Backpressure propagates between the hypervisor and the
/// viewer.
async fn run_session(upgraded: Upgraded, mut screen: UnixStream) {
    let Some((mut viewer, buffered)) = upgrade::into_unix_stream(upgraded) else {
        return;
    };
    let proxy = async {
        screen.write_all(&buffered).await?;
        copy_bidirectional(&mut viewer, &mut screen).await
    };
    if let Err(error) = proxy.await {
        tracing::debug!(%error, "screen session closed with an error");
    }
}
