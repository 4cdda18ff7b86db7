//! An HTTP Upgrade: from one request on a connection carries another protocol, raw bytes both ways.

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

use super::Api;
use super::answer::Failure;
use super::server::Stream;

/// Refuses a request that does not ask for `protocol`.
pub fn check(headers: &HeaderMap, protocol: &str, what: &str) -> Result<(), Failure> {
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
    let message = format!("{what} is an HTTP upgrade to {protocol}");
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
    api: &Api,
    mut request: Request,
    protocol: &'static str,
    session: impl FnOnce(Upgraded) -> F + Send + 'static,
) -> Response {
    let access_end = request.extensions_mut().remove::<AccessEnd>();
    let access_end = access_end.unwrap_or_else(|| AccessEnd::new(std::future::pending()));
    let (upgraded, cancel) = (hyper::upgrade::on(request), api.cancel.clone());
    api.tasks.spawn(async move {
        match upgraded.await {
            Ok(upgraded) => tokio::select! {
                () = cancel.cancelled() => {}
                () = access_end.0 => tracing::info!(protocol, "closing a session whose token is no longer valid"),
                () = session(upgraded) => {}
            },
            Err(error) => tracing::debug!(protocol, %error, "a connection was not upgraded"),
        }
    });
    switch_to(protocol)
}

/// The answer after which both sides speak `protocol`.
pub fn switch_to(protocol: &'static str) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(protocol));
    response
}

/// The connection itself, and what came through it before it was taken over. One that came over a link is led on through a socket of its own.
pub fn connection(upgraded: Upgraded) -> Option<(UnixStream, Bytes)> {
    let upgraded = match upgraded.downcast::<TokioIo<Stream>>() {
        Ok(parts) => return Some((parts.io.into_inner().into_inner(), parts.read_buf)),
        Err(upgraded) => upgraded,
    };
    match UnixStream::pair() {
        Ok((near, far)) => {
            tokio::spawn(join(TokioIo::new(upgraded), far));
            Some((near, Bytes::new()))
        }
        Err(error) => {
            tracing::warn!(%error, "an upgraded connection cannot be led on");
            None
        }
    }
}

/// Carries both directions until either end is gone.
pub async fn join(
    mut one: impl AsyncRead + AsyncWrite + Unpin,
    mut other: impl AsyncRead + AsyncWrite + Unpin,
) {
    if let Err(error) = copy_bidirectional(&mut one, &mut other).await {
        tracing::debug!(%error, "an upgraded connection was left");
    }
}
