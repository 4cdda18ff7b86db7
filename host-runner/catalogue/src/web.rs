//! The client that asks distributors.

use std::time::Duration;

use reqwest::header::LOCATION;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, Response};
use url::Url;

use http_client::host_of;

use crate::{FetchError, mirrors};

/// How long a host may send nothing.
const SILENCE: Duration = Duration::from_secs(30);
/// How long a list may take as a whole.
const PAGE: Duration = Duration::from_secs(600);
/// The most that a list may have, in bytes: three times the largest, which is Ubuntu's.
const PAGE_BYTES_MAX: usize = 64 << 20;
/// How often an address may lead to another one.
const REDIRECTS_MAX: usize = 10;

/// Fetches lists and images.
#[derive(Debug, Clone)]
pub struct Web {
    /// Asks over HTTPS alone: what is read so is believed.
    trusted: Client,
    /// Takes whatever has a digest to check it by from any mirror.
    any: Client,
}

impl Web {
    /// A client with the machine's proxy and certificates, as they are now.
    ///
    /// # Errors
    /// The machine trusts nobody.
    pub fn new() -> Result<Self, FetchError> {
        Self::trusting(&[], SILENCE)
    }

    /// The same, which also trusts these, and gives up on hosts that send nothing for so long.
    pub(crate) fn trusting(
        certificates: &[reqwest::Certificate],
        silence: Duration,
    ) -> Result<Self, FetchError> {
        let client = |https_only| {
            let mut client = http_client::client()
                .read_timeout(silence)
                .redirect(Policy::custom(follow))
                .https_only(https_only)
                .tls_certs_merge(certificates.iter().cloned());
            // An image's file is counted as it is stored.
            if !https_only {
                client = client.no_gzip();
            }
            client.build().map_err(|error| {
                tracing::warn!(error = &error as &dyn std::error::Error, "no client can be made");
                FetchError::NoCertificates
            })
        };
        Ok(Self {
            trusted: client(true)?,
            any: client(false)?,
        })
    }

    /// A client for a file: for one without a digest the one that believes what it reads.
    pub(crate) fn for_files(&self, has_digest: bool) -> &Client {
        if has_digest { &self.any } else { &self.trusted }
    }

    /// The text at an address.
    ///
    /// # Errors
    /// Nobody answers there, or with something else.
    pub async fn page(&self, address: &str) -> Result<(Url, String), FetchError> {
        let url = parse(address)?;
        let request = || self.trusted.get(url.clone()).timeout(PAGE);
        let mut answer = accepted(mirrors::send(&url, request).await?)?;
        let mut bytes = Vec::new();
        loop {
            let piece = answer.chunk().await;
            let Some(piece) = piece.map_err(|err| FetchError::of_request(&err, &url))? else {
                break;
            };
            if bytes.len() + piece.len() > PAGE_BYTES_MAX {
                return Err(FetchError::NoBuild {
                    address: url.to_string(),
                    why: format!("it is larger than {} MiB", PAGE_BYTES_MAX >> 20),
                });
            }
            bytes.extend_from_slice(&piece);
        }
        // Lists are ASCII; what is none is found to be missing in them.
        Ok((url, String::from_utf8_lossy(&bytes).into_owned()))
    }
}

/// Whether anything is fetched from an address: what has no digest comes over HTTPS.
///
/// # Errors
/// Why not.
pub fn check_address(address: &str, has_digest: bool) -> Result<(), FetchError> {
    let why = match parse(address)?.scheme() {
        "https" => return Ok(()),
        "http" if has_digest => return Ok(()),
        "http" => {
            "over HTTP anybody on the way can change a file; give its digest, too, or take its https address"
        }
        _ => "it must begin with https://",
    };
    Err(FetchError::Address {
        address: address.to_owned(),
        why: why.to_owned(),
    })
}

/// Reads an address as a person or a list gives it.
pub(crate) fn parse(address: &str) -> Result<Url, FetchError> {
    Url::parse(address.trim()).map_err(|err| FetchError::Address {
        address: address.chars().take(200).collect(),
        why: err.to_string(),
    })
}

/// An answer with what was asked for.
pub(crate) fn accepted(answer: Response) -> Result<Response, FetchError> {
    let status = answer.status();
    if status.is_success() {
        return Ok(answer);
    }
    // One that the client does not follow.
    if let Some(away) = answer.headers().get(LOCATION).filter(|_| status.is_redirection()) {
        return Err(FetchError::Address {
            address: answer.url().to_string(),
            why: format!("it leads to {}", String::from_utf8_lossy(away.as_bytes())),
        });
    }
    Err(FetchError::Status {
        address: answer.url().to_string(),
        status: status.as_u16(),
    })
}

fn follow(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    if !matches!(attempt.url().scheme(), "http" | "https") {
        let why = format!("{} leads to {}", last(&attempt), attempt.url().scheme());
        return attempt.error(why);
    }
    if attempt.previous().len() > REDIRECTS_MAX {
        let why = format!("{} leads from address to address", last(&attempt));
        return attempt.error(why);
    }
    attempt.follow()
}

fn last(attempt: &Attempt<'_>) -> String {
    attempt.previous().last().map(host_of).unwrap_or_default()
}
