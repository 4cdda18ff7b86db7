//! Conditional requests (RFC 9110, section 13.1).
//!
//! The agent has no entity tags, so a client can only require that an instance does or does not exist. Other
//! preconditions are rejected, so that no client assumes they were enforced.

use api::{ApiError, ErrorCode};
use axum::extract::{FromRequestParts, Request};
use axum::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::error::ErrorResponse;
use crate::compute::manager::Precondition;

/// Headers that make a write conditional.
const PRECONDITION_HEADERS: [HeaderName; 3] = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];

/// The precondition of a request that creates or updates an instance.
pub struct RequestPrecondition(pub Precondition);

impl<S: Send + Sync> FromRequestParts<S> for RequestPrecondition {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ErrorResponse> {
        // The middleware has already rejected values other than `*`.
        let has = |condition| parts.headers.contains_key(condition);
        Ok(Self(match (has(IF_NONE_MATCH), has(IF_MATCH)) {
            (true, _) => Precondition::MustNotExist,
            (false, true) => Precondition::MustExist,
            (false, false) => Precondition::Unconditional,
        }))
    }
}

/// Middleware that rejects writes with an unsupported precondition.
pub async fn reject_unsupported(request: Request, next: Next) -> Response {
    match check(request.method(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(error) => ErrorResponse::from(error).into_response(),
    }
}

fn check(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    if method.is_safe() {
        return Ok(());
    }
    let unsupported = PRECONDITION_HEADERS.iter().find(|condition| {
        let values = headers.get_all(*condition);
        let is_supported = |value: &axum::http::HeaderValue| {
            method == Method::PUT && **condition != IF_UNMODIFIED_SINCE && value.as_bytes() == b"*"
        };
        values.iter().any(|value| !is_supported(value))
    });
    let Some(condition) = unsupported else {
        return Ok(());
    };
    let message = format!(
        "unsupported precondition {condition}: only PUT accepts `If-None-Match: *` (must not exist) and `If-Match: *` (must \
         exist); use `generation` to detect concurrent changes"
    );
    Err(ApiError::new(ErrorCode::MalformedRequest, message).with("field", condition.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn writes_accept_only_wildcard_preconditions_on_put() {
        let is_supported = |method: &Method, condition: &HeaderName, value: &'static str| {
            let headers = HeaderMap::from_iter([(condition.clone(), HeaderValue::from_static(value))]);
            check(method, &headers).is_ok()
        };
        assert!(is_supported(&Method::PUT, &IF_NONE_MATCH, "*"));
        assert!(is_supported(&Method::PUT, &IF_MATCH, "*"));
        assert!(is_supported(&Method::GET, &IF_NONE_MATCH, "\"abc\""));
        for (method, condition, value) in [
            (Method::PUT, IF_NONE_MATCH, "\"abc\""),
            (Method::PUT, IF_UNMODIFIED_SINCE, "*"),
            (Method::DELETE, IF_MATCH, "\"abc\""),
            (Method::POST, IF_UNMODIFIED_SINCE, "Sun, 20 Dec 2026 01:00:00 GMT"),
        ] {
            assert!(
                !is_supported(&method, &condition, value),
                "{method} {condition}: {value}"
            );
        }
        assert!(check(&Method::PUT, &HeaderMap::new()).is_ok());
    }
}
