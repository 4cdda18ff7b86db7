//! Errors of image lookups and downloads.

use std::io;
use std::path::PathBuf;

use api_types::{ApiError, ErrorCode};
use http_client::{RequestFailure, host_of};
use url::Url;

/// Failure to look up or download an image.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The server cannot be reached.
    #[error("cannot reach {host}: {reason}")]
    Unreachable {
        /// Server name.
        host: String,
        /// The underlying error.
        reason: String,
    },
    /// The connection was interrupted or stalled.
    #[error("the connection to {host} was interrupted: {reason}")]
    Interrupted {
        /// Server name.
        host: String,
        /// The underlying error.
        reason: String,
    },
    /// This host does not trust the server's TLS certificate.
    #[error(
        "the certificate of {host} is not trusted: {reason}; if a proxy inspects TLS traffic, install its CA \
         certificate on this host"
    )]
    Certificate {
        /// Server name.
        host: String,
        /// Why the certificate was rejected.
        reason: String,
    },
    /// This host has no trusted CA certificates.
    #[error("this host has no CA certificates; install the package ca-certificates")]
    NoCertificates,
    /// The server returned an unexpected HTTP status.
    #[error("{address} returned HTTP status {status}")]
    Status {
        /// The requested URL.
        address: String,
        /// The HTTP status.
        status: u16,
    },
    /// A captive portal or proxy returned a web page instead of the file.
    #[error("{address} returned a web page, not the file; check for a login portal or a blocking proxy")]
    WebPage {
        /// The requested URL.
        address: String,
    },
    /// The distribution's index has an unexpected format or does not list the image.
    #[error("cannot find the newest image at {address}: {reason}")]
    BuildNotFound {
        /// URL of the index.
        address: String,
        /// What is missing or malformed.
        reason: String,
    },
    /// The file does not match its published digest.
    #[error("checksum mismatch in the file from {host}: expected {expected}, got {actual}")]
    DigestMismatch {
        /// Server name.
        host: String,
        /// The published digest.
        expected: String,
        /// The digest of the downloaded file.
        actual: String,
    },
    /// The URL is invalid or not allowed.
    #[error("cannot download from {address}: {reason}")]
    InvalidUrl {
        /// The rejected URL.
        address: String,
        /// Why it was rejected.
        reason: String,
    },
    /// The local file cannot be read or written.
    #[error("cannot access {}: {err}", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        err: io::Error,
    },
}

impl FetchError {
    /// Returns whether the network or server is at fault, so that the download may succeed later or through
    /// another host.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Interrupted { .. }
            | Self::Certificate { .. }
            | Self::NoCertificates
            | Self::WebPage { .. } => true,
            Self::Status { status, .. } => matches!(status, 403 | 407 | 408 | 425 | 429 | 500..=599),
            Self::BuildNotFound { .. }
            | Self::DigestMismatch { .. }
            | Self::InvalidUrl { .. }
            | Self::File { .. } => false,
        }
    }

    /// Converts the error to its API form.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        let failed = ApiError::new(ErrorCode::DownloadFailed, message.clone());
        match self {
            Self::Unreachable { host, .. }
            | Self::Interrupted { host, .. }
            | Self::Certificate { host, .. }
            | Self::DigestMismatch { host, .. } => failed.with("address", host.as_str()),
            Self::Status { address, .. }
            | Self::WebPage { address }
            | Self::BuildNotFound { address, .. }
            | Self::InvalidUrl { address, .. } => failed.with("address", address.as_str()),
            Self::NoCertificates => failed,
            Self::File { path, err } if err.kind() == io::ErrorKind::StorageFull => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            Self::File { .. } => ApiError::new(ErrorCode::Internal, message),
        }
    }

    /// Classifies a failed request for `address`.
    pub(crate) fn from_request(err: &reqwest::Error, address: &Url) -> Self {
        let address = err.url().unwrap_or(address);
        let host = host_of(address);
        match RequestFailure::classify(err) {
            RequestFailure::Certificate(reason) => Self::Certificate { host, reason },
            RequestFailure::InvalidUrl(reason) => Self::InvalidUrl {
                address: address.to_string(),
                reason,
            },
            RequestFailure::Unreachable(reason) => Self::Unreachable { host, reason },
            RequestFailure::Interrupted(reason) => Self::Interrupted { host, reason },
        }
    }
}
