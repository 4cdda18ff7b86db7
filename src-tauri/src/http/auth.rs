//! Signing in and out, and the middleware that guards every request.
//!
//! A browser keeps its session token in local storage and sends it explicitly. A cookie would be sent to
//! every port of the same host, including a guest's port forward on 127.0.0.1.

use std::sync::Arc;
use std::time::SystemTime;

use api::{ApiError, ErrorCode};
use axum::extract::rejection::JsonRejection;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::json;

use super::access::ServerAccess;
use super::origin;
use super::sessions::Session;
use crate::commands::malformed_request;

/// Mirrors the desktop window's policy (`tauri.conf.json`).
const CSP: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'";

/// A browser cannot set headers on a WebSocket, so it offers the token as a subprotocol with this prefix.
const TOKEN_PROTOCOL_PREFIX: &str = "bearer.";

/// Outer middleware, for both the UI's files and the API.
pub(super) async fn require_same_origin(
    State(access): State<Arc<ServerAccess>>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(reason) = origin::check(access.public_url.as_ref(), request.headers()) {
        tracing::warn!(reason, path = request.uri().path(), "rejected request");
        let remedy = "behind a reverse proxy, pass its address to `millpond serve --url`";
        return error_response(StatusCode::FORBIDDEN, reason, remedy);
    }
    let mut response = next.run(request).await;
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Inner middleware, for all commands, events and streams. Passes the [`Session`] on as an extension.
pub(super) async fn require_session(
    State(access): State<Arc<ServerAccess>>,
    mut request: Request,
    next: Next,
) -> Response {
    let token = bearer_token(request.headers());
    let Some(session) = token.and_then(|token| access.sessions.find(token, SystemTime::now())) else {
        return unauthorized("the session is missing or has expired");
    };
    request.extensions_mut().insert(session);
    next.run(request).await
}

#[derive(Deserialize)]
pub(super) struct LoginRequest {
    code: String,
}

/// `POST /api/login`: exchanges the code of a login link for a session token.
pub(super) async fn login(
    State(access): State<Arc<ServerAccess>>,
    request: Result<Json<LoginRequest>, JsonRejection>,
) -> Response {
    let Ok(Json(LoginRequest { code })) = request else {
        return unauthorized("the request contains no login code");
    };
    let signed_in = tokio::task::spawn_blocking(move || access.sign_in(&code, SystemTime::now())).await;
    let Ok(Some(token)) = signed_in else {
        tracing::warn!("rejected an invalid login link");
        return unauthorized("the login link has expired or was already used");
    };
    tracing::info!("a browser signed in");
    (
        [(header::CACHE_CONTROL, "no-store")],
        Json(json!({ "token": token })),
    )
        .into_response()
}

/// `POST /api/logout`: ends the session and closes its streams.
pub(super) async fn logout(Extension(session): Extension<Session>) -> StatusCode {
    session.sign_out();
    StatusCode::NO_CONTENT
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let header_text = |name| headers.get(name)?.to_str().ok();
    let in_header = header_text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    in_header.or_else(|| {
        let mut protocols = header_text(header::SEC_WEBSOCKET_PROTOCOL)?.split(',');
        protocols.find_map(|protocol| protocol.trim().strip_prefix(TOKEN_PROTOCOL_PREFIX))
    })
}

/// The `WWW-Authenticate` header tells the UI that its session has ended, rather than an SSH login failed.
fn unauthorized(reason: &str) -> Response {
    let remedy = "run `millpond login-link` and open the link that it prints";
    let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
    (
        challenge,
        error_response(StatusCode::UNAUTHORIZED, reason, remedy),
    )
        .into_response()
}

fn error_response(status: StatusCode, reason: &str, remedy: &str) -> Response {
    let mut error = malformed_request(reason);
    error.error =
        ApiError::new(ErrorCode::AuthenticationFailed, format!("{reason}: {remedy}")).with("remedy", remedy);
    (status, Json(error)).into_response()
}
