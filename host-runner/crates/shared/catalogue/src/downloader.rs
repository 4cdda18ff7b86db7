//! HTTP client for the distributions' download servers, with its HTTPS and redirect policy.

use std::time::Duration;

use reqwest::header::LOCATION;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, Response};
use url::Url;

use http_client::{FallbackProxy, host_of};

use crate::{FetchError, mirrors};

/// Maximum time that a server may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum total time for fetching an index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(600);
/// Three times the size of the largest known index, which is Ubuntu's.
const INDEX_BYTES_MAX: usize = 64 << 20;
const REDIRECTS_MAX: usize = 10;

/// Downloads indexes and images.
#[derive(Debug, Clone)]
pub struct Downloader {
    /// Client for content that is trusted without further verification.
    https_only: Client,
    /// Client for files that are verified by digest, and so may come from any mirror.
    any_mirror: Client,
}

impl Downloader {
    /// Creates a downloader with the host's current proxy settings and CA certificates.
    ///
    /// # Errors
    /// Fails if the host has no CA certificates.
    pub fn new() -> Result<Self, FetchError> {
        Self::with_certificates(&[], READ_TIMEOUT)
    }

    /// Like [`new`](Self::new), but through `proxy` if there is one.
    #[doc(hidden)]
    pub fn with_proxy(proxy: Option<&FallbackProxy>) -> Result<Self, FetchError> {
        Self::build(&[], READ_TIMEOUT, proxy)
    }

    /// Creates a downloader with additional trusted certificates and a custom read timeout.
    pub(crate) fn with_certificates(
        certificates: &[reqwest::Certificate],
        read_timeout: Duration,
    ) -> Result<Self, FetchError> {
        Self::build(certificates, read_timeout, None)
    }

    fn build(
        certificates: &[reqwest::Certificate],
        read_timeout: Duration,
        proxy: Option<&FallbackProxy>,
    ) -> Result<Self, FetchError> {
        let client = |https_only| {
            let mut client = http_client::builder()
                .read_timeout(read_timeout)
                .redirect(Policy::custom(redirect_policy))
                .https_only(https_only)
                .tls_certs_merge(certificates.iter().cloned());
            if let Some(proxy) = proxy {
                client = proxy.apply(client);
            }
            // Disable transparent decompression, so that byte counts match the stored file.
            if !https_only {
                client = client.no_gzip();
            }
            client.build().map_err(|error| {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot create the HTTP client"
                );
                FetchError::NoCertificates
            })
        };
        Ok(Self {
            https_only: client(true)?,
            any_mirror: client(false)?,
        })
    }

    /// Returns the client for an image file. Without a digest, only HTTPS is allowed.
    pub(crate) fn file_client(&self, has_digest: bool) -> &Client {
        if has_digest {
            &self.any_mirror
        } else {
            &self.https_only
        }
    }

    /// Fetches an index or checksum file, and returns its URL and text.
    pub async fn fetch_text(&self, address: &str) -> Result<(Url, String), FetchError> {
        let url = parse_url(address)?;
        let request = || self.https_only.get(url.clone()).timeout(INDEX_TIMEOUT);
        let mut response = check_status(mirrors::send(&url, request).await?)?;
        let mut bytes = Vec::new();
        loop {
            let chunk = response.chunk().await;
            let Some(chunk) = chunk.map_err(|err| FetchError::from_request(&err, &url))? else {
                break;
            };
            if bytes.len() + chunk.len() > INDEX_BYTES_MAX {
                return Err(FetchError::BuildNotFound {
                    address: url.to_string(),
                    reason: format!("the index is larger than {} MiB", INDEX_BYTES_MAX >> 20),
                });
            }
            bytes.extend_from_slice(&chunk);
        }
        // Indexes are ASCII. Anything else surfaces later as a missing entry.
        Ok((url, String::from_utf8_lossy(&bytes).into_owned()))
    }
}

/// Checks that a download URL is allowed. Plain HTTP requires a digest.
pub fn check_url(address: &str, has_digest: bool) -> Result<(), FetchError> {
    let reason = match parse_url(address)?.scheme() {
        "https" => return Ok(()),
        "http" if has_digest => return Ok(()),
        "http" => "a file sent over HTTP can be modified in transit; provide its digest or use an https URL",
        _ => "the URL must start with https://",
    };
    Err(FetchError::InvalidUrl {
        address: address.to_owned(),
        reason: reason.to_owned(),
    })
}

/// Parses a URL from a user or an index, ignoring surrounding whitespace.
pub(crate) fn parse_url(address: &str) -> Result<Url, FetchError> {
    Url::parse(address.trim()).map_err(|err| FetchError::InvalidUrl {
        address: address.chars().take(200).collect(),
        reason: err.to_string(),
    })
}

/// Turns an unsuccessful response into an error.
pub(crate) fn check_status(response: Response) -> Result<Response, FetchError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // A redirect that the client refused to follow.
    if let Some(location) = response
        .headers()
        .get(LOCATION)
        .filter(|_| status.is_redirection())
    {
        return Err(FetchError::InvalidUrl {
            address: response.url().to_string(),
            reason: format!(
                "refusing the redirect to {}",
                String::from_utf8_lossy(location.as_bytes())
            ),
        });
    }
    Err(FetchError::Status {
        address: response.url().to_string(),
        status: status.as_u16(),
    })
}

fn redirect_policy(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    if !matches!(attempt.url().scheme(), "http" | "https") {
        let reason = format!(
            "{} redirects to the unsupported scheme {}",
            previous_host(&attempt),
            attempt.url().scheme()
        );
        return attempt.error(reason);
    }
    if attempt.previous().len() > REDIRECTS_MAX {
        let reason = format!("too many redirects, the last from {}", previous_host(&attempt));
        return attempt.error(reason);
    }
    attempt.follow()
}

fn previous_host(attempt: &Attempt<'_>) -> String {
    attempt.previous().last().map(host_of).unwrap_or_default()
}
