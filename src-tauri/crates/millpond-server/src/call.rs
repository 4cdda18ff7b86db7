//! Handler for `POST /api/call`, which runs one UI command.

use std::sync::Arc;

use api::client::RequestContext;
use api::{ApiError, ErrorCode};
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use millpond_backend::app::App;
use millpond_backend::commands::{
    CommandRequest, command_error, dispatch_for, malformed_request, needs_recent_sign_in, spans_pools,
};
use millpond_backend::contract::CommandError;
use millpond_backend::error::AppError;

use super::sessions::Session;

/// Marks a request to the web console whose user has not signed in recently.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(
    not(feature = "web-console"),
    allow(dead_code, reason = "only the web console has such a limit")
)]
pub(super) struct StaleSignIn;

pub(super) async fn call(
    Extension(app): Extension<Arc<App>>,
    Extension(session): Extension<Session>,
    stale: Option<Extension<StaleSignIn>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    // An HTML form cannot send this content type, so this stops a cross-site form that gets past the other
    // checks.
    let is_json = headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/json"));
    let Ok(body) = body else {
        let mut error = malformed_request("the request body is too large");
        error.error = ApiError::new(ErrorCode::BodyTooLarge, "the request is larger than 256 KiB").with(
            "limit_kib",
            u32::try_from(api::BODY_BYTES_MAX / 1024).unwrap_or(u32::MAX),
        );
        return error_response(error);
    };
    if !is_json {
        return error_response(malformed_request("the content type must be application/json"));
    }
    let request: CommandRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return error_response(malformed_request(&error.to_string())),
    };
    if session.belongs_to_user() && spans_pools(&request.command) {
        return refusal(&AppError::OtherPoolsNotAllowed);
    }
    if stale.is_some() && needs_recent_sign_in(&request.command) {
        return refusal(&AppError::StaleSession);
    }
    match dispatch_for(&app, request, session.user_name.as_deref()).await {
        Ok(result) => Json(result).into_response(),
        Err(error) => error_response(error),
    }
}

pub(super) async fn no_such_endpoint() -> Response {
    let mut error = malformed_request("no such endpoint");
    error.error.code = ErrorCode::NoSuchEndpoint;
    error_response(error)
}

/// Returns the response for an error of a request that is not a command.
pub(super) fn refusal(error: &AppError) -> Response {
    error_response(command_error(error, None, &RequestContext::generate()))
}

pub(super) fn error_response(error: CommandError) -> Response {
    (http_status(error.error.code), Json(error)).into_response()
}

fn http_status(code: ErrorCode) -> StatusCode {
    StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
