//! Classifies failed requests and extracts a readable cause.

use std::error::Error as _;
use std::io;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestFailure {
    /// This host does not trust the server's TLS certificate.
    Certificate(String),
    /// The URL is invalid, or redirects to a location that is not allowed.
    InvalidUrl(String),
    /// The server cannot be reached.
    Unreachable(String),
    /// The connection was interrupted or stalled.
    Interrupted(String),
}

impl RequestFailure {
    /// Classifies a `reqwest` error, taking the message from its innermost source.
    pub fn classify(err: &reqwest::Error) -> Self {
        let mut innermost = err.to_string();
        let mut next = err.source();
        while let Some(cause) = next {
            next = cause.source();
            innermost = cause.to_string();
            if let Some(rustls::Error::InvalidCertificate(problem)) = find_tls_error(cause) {
                return Self::Certificate(problem.to_string());
            }
        }
        if err.is_redirect() || err.is_builder() {
            return Self::InvalidUrl(innermost);
        }
        let reason = if err.is_timeout() {
            "timed out".to_owned()
        } else {
            innermost
        };
        if err.is_connect() {
            Self::Unreachable(reason)
        } else {
            Self::Interrupted(reason)
        }
    }
}

/// Finds a TLS error inside any number of nested `io::Error` wrappers.
fn find_tls_error<'a>(err: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    match err.downcast_ref::<io::Error>() {
        Some(outer) => find_tls_error(outer.get_ref()?),
        None => err.downcast_ref(),
    }
}
