//! The responses to a request that is not let in.

use api::{ApiError, ErrorCode};
use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use millpond_backend::commands::malformed_request;

use super::throttle::FAILURE_WINDOW;
use super::user_pool::UserError;

/// Why a request is not let in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("{0}")]
    ForeignOrigin(&'static str),
    #[error("the session is missing or has expired")]
    NoSession,
    #[error("the request contains no login code or access key")]
    NoCredential,
    #[error("the login link has expired or was already used")]
    InvalidLink,
    #[error("the access key is unknown or has been replaced")]
    UnknownKey,
    #[error("the user's access has ended")]
    Expired,
    #[error("too many failed sign-ins came from this address")]
    Throttled,
    #[error("no host is reachable to check the access key")]
    PoolUnreachable,
}

impl From<UserError> for Rejection {
    fn from(error: UserError) -> Self {
        match error {
            UserError::Expired => Self::Expired,
            UserError::Unreachable => Self::PoolUnreachable,
            UserError::Refused(error) if error.code != ErrorCode::NotAllowed => Self::PoolUnreachable,
            UserError::UnknownKey | UserError::Refused(_) => Self::UnknownKey,
        }
    }
}

impl Rejection {
    /// Rewords the rejection of a session's token, which the agents take for an access key.
    #[cfg(feature = "web-console")]
    pub(super) fn for_session(self) -> Self {
        if self == Self::UnknownKey {
            Self::NoSession
        } else {
            self
        }
    }

    /// Returns the status, the detail `why` by which the UI chooses its text, and the remedy.
    fn describe(self) -> (StatusCode, &'static str, &'static str) {
        const NEW_LINK: &str =
            "open your personal link, or run `millpond login-link` and open the link that it prints";
        const PROXY: &str = "declare a reverse proxy with `millpondctl web-console proxy` for the pool's web \
            console, or with `millpond serve --url`";
        const ASK: &str = "ask an administrator of the pool";
        match self {
            Self::ForeignOrigin(_) => (StatusCode::FORBIDDEN, "foreign_origin", PROXY),
            Self::NoSession | Self::NoCredential => (StatusCode::UNAUTHORIZED, "no_session", NEW_LINK),
            Self::InvalidLink => (StatusCode::UNAUTHORIZED, "invalid_link", NEW_LINK),
            Self::UnknownKey => (StatusCode::UNAUTHORIZED, "unknown_key", ASK),
            Self::Expired => (StatusCode::UNAUTHORIZED, "expired", ASK),
            Self::Throttled => (
                StatusCode::TOO_MANY_REQUESTS,
                "throttled",
                "check the key for mistakes",
            ),
            Self::PoolUnreachable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "pool_unreachable",
                "try again in a minute",
            ),
        }
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let (status, why, remedy) = self.describe();
        let mut error = malformed_request(why);
        error.error = ApiError::new(ErrorCode::AuthenticationFailed, format!("{self}: {remedy}"))
            .with("why", why)
            .with("remedy", remedy);
        let mut response = (status, Json(error)).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            // Tells the UI that its session has ended, rather than an SSH login failed.
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else if self == Self::Throttled {
            headers.insert(header::RETRY_AFTER, FAILURE_WINDOW.as_secs().into());
        }
        response
    }
}
