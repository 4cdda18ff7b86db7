//! The installer's API, and the page with which a browser installs the first host.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use api::{ApiError, ConsoleInvitation, ErrorCode, WaitingHost, WaitingHostDetails};
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use pairing::{PairingError, Words, paths};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::pc::Pc;

/// The other end of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Caller {
    pub peer: IpAddr,
    /// The address at which it has reached the PC.
    pub local: IpAddr,
    pub is_paired: bool,
}

struct Refusal(ApiError);

impl<E: Into<ApiError>> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.code.http_status());
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), Json(self.0)).into_response()
    }
}

pub fn router(pc: &Arc<Pc>) -> Router {
    Router::new()
        .route(paths::DETAILS, get(details))
        .route(paths::CHECK, post(check))
        .route(paths::INSTALL, post(install))
        .route(paths::START_POOL, post(start_pool))
        .route(paths::FINISH, post(finish))
        // Applies to the routes above it.
        .route_layer(middleware::from_fn_with_state(Arc::clone(pc), require_words))
        .route(paths::SUMMARY, get(summary))
        .route("/", get(page))
        .with_state(Arc::clone(pc))
}

/// A browser sends the words themselves. A handshake would add nothing, since its script would come from the same server.
async fn require_words(
    State(pc): State<Arc<Pc>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    if !caller.is_paired {
        let authorization = request.headers().get(header::AUTHORIZATION);
        let typed = authorization.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let typed: Words = typed.unwrap_or_default().parse()?;

        if !pc.take_guess(caller.peer) {
            return Err(PairingError::TooManyGuesses.into());
        }
        if !typed.matches(&pc.identity.words) {
            return Err(PairingError::WrongWords.into());
        }
        pc.guesses().refund(caller.peer);
    }
    Ok(next.run(request).await)
}

async fn page(State(pc): State<Arc<Pc>>) -> Response {
    let headers = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_FRAME_OPTIONS, "DENY"),
    ];
    match tokio::fs::read(pc.home.join("index.html")).await {
        Ok(page) => (headers, Html(page)).into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn summary(State(pc): State<Arc<Pc>>, Extension(caller): Extension<Caller>) -> Json<WaitingHost> {
    Json(pc.summary(caller.local))
}

async fn details(
    State(pc): State<Arc<Pc>>,
    Extension(caller): Extension<Caller>,
) -> Json<WaitingHostDetails> {
    Json(pc.details(caller.local).await)
}

async fn check(State(pc): State<Arc<Pc>>, Extension(caller): Extension<Caller>) -> Result<Body, Refusal> {
    let load = ReceiverStream::new(pc.check(caller.local)?);
    Ok(Body::from_stream(load.map(Ok::<_, Infallible>)))
}

async fn install(
    State(pc): State<Arc<Pc>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<StatusCode, Refusal> {
    let order = serde_json::from_slice(&body);
    let order = order.map_err(|error| ApiError::new(ErrorCode::MalformedRequest, error.to_string()))?;

    pc.install(order, caller.local).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn start_pool(State(pc): State<Arc<Pc>>) -> Result<Json<ConsoleInvitation>, Refusal> {
    Ok(Json(pc.start_pool().await?))
}

async fn finish(State(pc): State<Arc<Pc>>) -> Result<StatusCode, Refusal> {
    pc.finish()?;
    Ok(StatusCode::NO_CONTENT)
}
