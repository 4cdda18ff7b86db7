//! The screen: an HTTP Upgrade to the guest's picture, keyboard and pointer.

use api::{ApiError, SCREEN_PROTOCOL};
use axum::extract::{Request, State};
use axum::response::Response;
use hyper::upgrade::Upgraded;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional};
use tokio::net::UnixStream;

use super::Api;
use super::answer::Failure;
use super::extract::InstanceId;
use super::upgrade;

/// The guest's screen, where it has one: `has_screen` of the instance says so. It speaks RFB 3.8, the protocol of VNC, without a password.
#[utoipa::path(
    get, path = "/v1/instances/{id}/screen",
    params(
        ("id" = uuid::Uuid, Path, description = "The instance's id"),
        ("Upgrade" = String, Header, description = "`millpond-screen`"),
    ),
    responses(
        (status = 101, description = "RFB from here on; the machine speaks first"),
        (status = 400, body = ApiError, description = "Not an upgrade to `millpond-screen`"),
        (status = 404, body = ApiError),
        (status = 409, body = ApiError, description = "The instance does not run, or has no screen"),
    )
)]
pub async fn open(
    State(api): State<Api>,
    InstanceId(id): InstanceId,
    request: Request,
) -> Result<Response, Failure> {
    upgrade::check(request.headers(), SCREEN_PROTOCOL, "a screen")?;
    let screen = api.instances.screen(id).await?;
    Ok(upgrade::accept(&api, request, SCREEN_PROTOCOL, |upgraded| {
        join(upgraded, screen)
    }))
}

/// Carries both directions until either end is gone: the guest's engine and the viewer hold each other back.
async fn join(upgraded: Upgraded, mut screen: UnixStream) {
    let Some((mut viewer, early)) = upgrade::connection(upgraded) else {
        return;
    };
    let carried = async {
        screen.write_all(&early).await?;
        copy_bidirectional(&mut viewer, &mut screen).await
    };
    if let Err(error) = carried.await {
        tracing::debug!(%error, "a screen was left");
    }
}
