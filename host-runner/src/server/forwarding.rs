//! Administrator forwarding: a request to `/hosts/{id}/v1/...` on the agent's socket is served by the
//! administrator's router of that host.
//!
//! The request crosses the cluster network with its path unchanged, and a peer serves only paths with its own ID.
//! It is therefore never forwarded twice. The pool API's routers have neither of these middlewares, so tokens and
//! users cannot use them.

use std::time::Duration;

use api::client::{BoxedStream, Client};
use api::{ApiError, CONTRACT, CONTRACT_HEADER, ErrorCode, HOSTS_PREFIX, ON_BEHALF_HEADER, PeerState};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tower::ServiceExt as _;
use uuid::Uuid;

use super::caller::{Caller, OnBehalfOf};
use super::error::ErrorResponse;
use super::extract::parse_canonical_uuid;
use super::{ApiState, SLOW_REQUEST_TIMEOUT, upgrade};
use crate::cluster::mesh::PeerIdentity;

/// Response header by which a peer shows that it has served a forwarded request.
const FORWARDED_HEADER: &str = "millpond-forwarded";
/// Shorter than a client's timeout, so that the client learns which host is unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest silence of a peer, before its response or within it. The peer's own time limits are shorter, and its
/// event streams send keep-alives.
const SILENCE_TIMEOUT: Duration = SLOW_REQUEST_TIMEOUT.saturating_add(Duration::from_secs(10));

/// Splits `/hosts/{id}/v1/...` into the ID and the URI on that host. Returns `None` for any other path.
fn split_target(uri: &Uri) -> Option<(Uuid, Uri)> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(HOSTS_PREFIX)?;
    let rest = rest.strip_prefix('/')?;
    let (host, inner) = rest.split_at(rest.find('/')?);
    if !inner.starts_with("/v1/") {
        return None;
    }
    Some((parse_canonical_uuid(host).ok()?, inner.parse().ok()?))
}

/// Middleware of the agent's socket that sends a request for another host to that host.
pub async fn forward(State(api): State<ApiState>, mut request: Request, next: Next) -> Response {
    let Some((host, inner)) = split_target(request.uri()) else {
        return next.run(request).await;
    };
    if host == api.cluster_network.host_info().current().id {
        *request.uri_mut() = inner;
        return next.run(request).await;
    }
    let relayed = Box::pin(relay(&api, host, request)).await;
    relayed.unwrap_or_else(|error| refusal(error.with("machine", host.to_string())))
}

fn refusal(error: ApiError) -> Response {
    let mut response = ErrorResponse::from(error).into_response();
    // The routes' middleware, which adds this header to all other responses, has not run.
    (response.headers_mut()).insert(CONTRACT_HEADER, HeaderValue::from(CONTRACT));
    response
}

async fn relay(api: &ApiState, host: Uuid, request: Request) -> Result<Response, ApiError> {
    let peer = api.cluster_network.peer(host)?;
    if peer.state == PeerState::Silent {
        return Err(peer.unreachable("it has stopped responding"));
    }
    let (parts, body) = request.into_parts();
    let mut upstream = Request::new(body);
    *upstream.method_mut() = parts.method.clone();
    *upstream.uri_mut() = parts.uri.clone();
    *upstream.headers_mut() = parts.headers.clone();
    // The kernel names the caller, not the client.
    let login = match (
        parts.extensions.get::<OnBehalfOf>(),
        parts.extensions.get::<Caller>().copied(),
    ) {
        (Some(OnBehalfOf(both)), _) => both.clone(),
        (None, Some(caller)) => caller.login().await,
        (None, None) => String::new(),
    };
    let login = HeaderValue::from_str(&login).unwrap_or(HeaderValue::from_static("unknown"));
    upstream.headers_mut().insert(ON_BEHALF_HEADER, login);

    let sent = send(&peer.client, upstream).await;
    let mut response = sent.map_err(|cause| peer.unreachable(&cause))?;
    if response.headers_mut().remove(FORWARDED_HEADER).is_none() {
        return Err(peer.unreachable("it does not accept forwarded requests from this host"));
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgraded = hyper::upgrade::on(&mut response).await;
        let upgraded = upgraded.map_err(|error| peer.unreachable(&error.to_string()))?;
        let request = Request::from_parts(parts, Body::empty());
        upgrade::spawn_session(api, request, "forwarded", |downstream| {
            upgrade::proxy(TokioIo::new(downstream), TokioIo::new(upgraded))
        });
        return Ok(response.map(|_| Body::empty()));
    }
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if content_type.is_some_and(|kind| kind == "text/event-stream") {
        // An event stream has no end of its own, so it would delay this agent's shutdown.
        let stopped = api.cancel.clone().cancelled_owned();
        return Ok(response.map(|body| Body::from_stream(until_silent(body).take_until(stopped))));
    }
    Ok(response.map(|body| Body::from_stream(until_silent(body))))
}

/// Sends a request on a new connection. The error describes the cause.
async fn send(client: &Client, request: Request) -> Result<hyper::Response<Incoming>, String> {
    let stream: BoxedStream = match timeout(CONNECT_TIMEOUT, client.open()).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(_)) => return Err("its agent does not accept the connection".to_owned()),
        Err(_) => return Err(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs())),
    };
    let lost = |error: hyper::Error| format!("{error}; the request may have taken effect");
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
    // The task ends with the response, and its errors surface there.
    tokio::spawn(connection.with_upgrades());
    let response = timeout(SILENCE_TIMEOUT, sender.send_request(request)).await;
    response
        .map_err(|_| "no response; the request may have taken effect".to_owned())?
        .map_err(lost)
}

/// Streams a response body, and fails if the peer stays silent for [`SILENCE_TIMEOUT`].
fn until_silent(body: Incoming) -> impl futures::Stream<Item = Result<bytes::Bytes, axum::Error>> + Send {
    futures::stream::try_unfold(Body::new(body).into_data_stream(), |mut chunks| async move {
        let chunk = timeout(SILENCE_TIMEOUT, chunks.next()).await;
        let chunk = chunk.map_err(axum::Error::new)?.transpose()?;
        Ok::<_, axum::Error>(chunk.map(|chunk| (chunk, chunks)))
    })
}

/// State of [`serve_forwarded`].
#[derive(Clone)]
pub struct ForwardingTarget {
    pub api: ApiState,
    /// The administrator's routes, or `None` on the connections of removed hosts.
    pub admin_router: Option<Router>,
}

/// Middleware of the peer routers that serves a member's forwarded request.
pub async fn serve_forwarded(
    State(target): State<ForwardingTarget>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some((host, inner)) = split_target(request.uri()) else {
        return next.run(request).await;
    };
    let authorized = authorize(target, host, &request);
    let mut response = match authorized {
        Ok((router, caller)) => {
            *request.uri_mut() = inner;
            request.extensions_mut().insert(caller);
            request.extensions_mut().insert(Caller::forwarded());
            let Ok(response) = router.oneshot(request).await;
            response
        }
        Err(error) => refusal(error),
    };
    (response.headers_mut()).insert(FORWARDED_HEADER, HeaderValue::from_static("1"));
    response
}

/// Returns the router for a forwarded request, and its caller as `user@host`.
fn authorize(
    target: ForwardingTarget,
    host: Uuid,
    request: &Request,
) -> Result<(Router, OnBehalfOf), ApiError> {
    let network = &target.api.cluster_network;
    let identity = request.extensions().get::<PeerIdentity>();
    let sender = identity.and_then(|identity| network.caller_host(identity));
    let sender = sender.and_then(|sender| {
        let pool = network.host_info().cluster_config().ok()?;
        Some(pool.member(sender)?.name.clone())
    });
    let (Some(router), Some(sender)) = (target.admin_router, sender) else {
        let message = "the forwarding host has been removed from the pool; connect to one of its members";
        return Err(ApiError::new(ErrorCode::NotAllowed, message));
    };
    if host != network.host_info().current().id {
        let message = "a request from another host is not forwarded again";
        return Err(ApiError::new(ErrorCode::MachineNotFound, message).with("id", host.to_string()));
    }
    let login = request.headers().get(ON_BEHALF_HEADER);
    let login = login.map_or("agent".into(), |login| String::from_utf8_lossy(login.as_bytes()));
    Ok((router, OnBehalfOf(format!("{login}@{sender}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versioned_paths_below_a_host_id_are_forwarded() {
        let id = Uuid::from_u128(7);
        let split = |path: String| split_target(&path.parse().unwrap());
        assert_eq!(
            split(format!("/hosts/{id}/v1/log?after=3")),
            Some((id, Uri::from_static("/v1/log?after=3")))
        );
        for path in [
            format!("/hosts/{id}"),
            format!("/hosts/{id}/hosts/{id}/v1/host"),
            format!("/hosts/{id}/pool-api/v1/instances"),
            format!("/pool-api/hosts/{id}/v1/host"),
            "/hosts/atlas/v1/host".to_owned(),
        ] {
            assert_eq!(split(path.clone()), None, "{path}");
        }
    }
}
