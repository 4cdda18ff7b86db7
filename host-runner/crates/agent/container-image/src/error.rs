//! Errors, with their remedies.

use std::io;

use api_types::{ApiError, ErrorCode};

/// A container image cannot be obtained or unpacked.
#[derive(Debug, thiserror::Error)]
pub enum ContainerImageError {
    #[error("cannot reach the registry {registry}: {cause}")]
    Unreachable { registry: String, cause: String },
    #[error(
        "cannot connect securely to {registry}: {cause}; for a private registry, run `millpondctl registry set {registry}` with --ca-file or --plain-http"
    )]
    Untrusted { registry: String, cause: String },
    #[error(
        "{0} denies access: the image does not exist, or needs a login; check its name, or run `millpondctl registry set {0} --user NAME`"
    )]
    Denied(String),
    /// The token service has failed without saying that it denies access.
    #[doc(hidden)]
    #[error(
        "the login service of {0} issues no token; try again later, or if the image needs a login, run `millpondctl registry set {0} --user NAME`"
    )]
    NoToken(String),
    #[error("{0} has no image with this name and tag; check their spelling")]
    NotFound(String),
    #[error(
        "this host has reached the pull rate limit of {0}; try again later, or run `millpondctl registry set {0}` with --user or --mirror"
    )]
    RateLimited(String),
    #[error("the image is built for {available}, but this host needs {needed}")]
    WrongPlatform { needed: String, available: String },
    #[error("the content of {0} does not match its digest; push or save the image again")]
    DigestMismatch(String),
    #[error("the image exceeds the limit of {0}")]
    TooLarge(&'static str),
    #[error("the image is malformed or not supported: {0}")]
    Malformed(String),
    /// A failure on this host, such as a full disk.
    #[error("cannot store the image: {0}")]
    Io(#[from] io::Error),
}

impl ContainerImageError {
    /// Returns the error for a cause that may quote the image or its registry.
    pub(crate) fn malformed(cause: impl std::fmt::Display) -> Self {
        Self::Malformed(printable(&cause.to_string()))
    }

    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Returns whether the cause often passes within seconds, although it can also last for hours.
    #[doc(hidden)]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::NoToken(_) | Self::RateLimited(_))
    }

    pub fn to_api(&self) -> ApiError {
        let (code, why) = match self {
            Self::Unreachable { .. } => (ErrorCode::PullFailed, "unreachable"),
            Self::Untrusted { .. } => (ErrorCode::PullFailed, "untrusted"),
            Self::Denied(_) => (ErrorCode::PullFailed, "denied"),
            Self::NoToken(_) => (ErrorCode::PullFailed, "no_token"),
            Self::NotFound(_) => (ErrorCode::PullFailed, "not_found"),
            Self::RateLimited(_) => (ErrorCode::PullFailed, "rate_limited"),
            Self::WrongPlatform { .. } => (ErrorCode::NoImage, "wrong_platform"),
            Self::TooLarge(_) => (ErrorCode::NoImage, "too_large"),
            Self::DigestMismatch(_) | Self::Malformed(_) => (ErrorCode::NoImage, "malformed"),
            Self::Io(error) if error.kind() == io::ErrorKind::StorageFull => (ErrorCode::DiskFull, "storage"),
            Self::Io(_) => (ErrorCode::Internal, "storage"),
        };
        ApiError::new(code, self.to_string()).with("why", why)
    }
}

pub(crate) fn printable(untrusted: &str) -> String {
    untrusted
        .chars()
        .filter(|character| !character.is_control())
        .take(300)
        .collect()
}
