//! HTTP Upgrade support for consoles, screens and migration streams, which turn a connection into a raw byte
//! stream.

use api::{ApiError, ErrorCode};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::UnixStream;

use super::ApiState;
use super::error::ErrorResponse;
use super::listener::ConnectionStream;
use crate::sys::spawn::SpawnBoxed as _;

/// Rejects a request that is not an upgrade to `protocol`. `endpoint` names the endpoint in the error.
pub fn require(headers: &HeaderMap, protocol: &str, endpoint: &str) -> Result<(), ErrorResponse> {
    let has = |name: header::HeaderName, wanted: &str| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| {
                value
                    .split(',')
                    .any(|part| part.trim().eq_ignore_ascii_case(wanted))
            })
    };
    if has(header::CONNECTION, "upgrade") && has(header::UPGRADE, protocol) {
        return Ok(());
    }
    let message = format!("{endpoint} requires an HTTP upgrade to {protocol}");
    Err(ApiError::new(ErrorCode::MalformedRequest, message)
        .with("field", "upgrade")
        .into())
}

/// Request extension that resolves when the caller's access ends. It closes the upgraded connection.
#[derive(Clone)]
pub struct AccessEnd(Shared<BoxFuture<'static, ()>>);

impl AccessEnd {
    /// The future is polled only while the connection is open.
    pub fn new(ended: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(ended.boxed().shared())
    }
}

/// Accepts the upgrade, and runs `session` until it returns, the agent stops, or the request's [`AccessEnd`] resolves.
pub fn accept<F: Future<Output = ()> + Send>(
    api: &ApiState,
    request: Request,
    protocol: &'static str,
    session: impl FnOnce(Upgraded) -> F + Send + 'static,
) -> Response {
    spawn_session(api, request, protocol, session);
    switching_protocols(protocol)
}

/// Like [`accept`], for a caller that has its own 101 response. `protocol` is only logged.
pub fn spawn_session<F: Future<Output = ()> + Send>(
    api: &ApiState,
    mut request: Request,
    protocol: &'static str,
    session: impl FnOnce(Upgraded) -> F + Send + 'static,
) {
    let access_end = request.extensions_mut().remove::<AccessEnd>();
    let access_end = access_end.unwrap_or_else(|| AccessEnd::new(std::future::pending()));
    let (upgraded, cancel) = (hyper::upgrade::on(request), api.cancel.clone());
    api.tasks.spawn_boxed(async move {
        match upgraded.await {
            Ok(upgraded) => tokio::select! {
                () = cancel.cancelled() => {}
                () = access_end.0 => tracing::info!(protocol, "closing a session whose caller's access has ended"),
                () = session(upgraded) => {}
            },
            Err(error) => tracing::debug!(protocol, %error, "connection upgrade failed"),
        }
    });
}

/// Returns the 101 response that switches to `protocol`.
pub fn switching_protocols(protocol: &'static str) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(protocol));
    response
}

/// Returns an upgraded connection as a Unix stream, with any bytes that were already read from it. A
/// connection from the cluster network is bridged through a socket pair.
pub fn into_unix_stream(upgraded: Upgraded) -> Option<(UnixStream, Bytes)> {
    let upgraded = match upgraded.downcast::<TokioIo<ConnectionStream>>() {
        Ok(parts) => return Some((parts.io.into_inner().into_inner(), parts.read_buf)),
        Err(upgraded) => upgraded,
    };
    match UnixStream::pair() {
        Ok((stream, bridge)) => {
            tokio::spawn(proxy(TokioIo::new(upgraded), bridge));
            Some((stream, Bytes::new()))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot create a socket pair for an upgraded connection");
            None
        }
    }
}

/// Copies in both directions until either side closes.
pub async fn proxy(
    mut left: impl AsyncRead + AsyncWrite + Unpin,
    mut right: impl AsyncRead + AsyncWrite + Unpin,
) {
    if let Err(error) = copy_bidirectional(&mut left, &mut right).await {
        tracing::debug!(%error, "upgraded connection closed with an error");
    }
}
