//! Retries and fallback servers for when a download mirror fails.

use reqwest::{RequestBuilder, Response};
use url::Url;

use crate::FetchError;

/// Number of requests to a redirector before a mirror's failure is final.
const REDIRECTOR_ATTEMPTS: usize = 5;

/// URL prefixes, each with another server that carries the same tree.
pub(crate) const FALLBACKS: [(&str, &str); 4] = [
    (
        "https://download.fedoraproject.org/pub/",
        "https://dl.fedoraproject.org/pub/",
    ),
    (
        "https://cloud.debian.org/images/cloud/",
        "https://cdimage.debian.org/images/cloud/",
    ),
    (
        "https://dl-cdn.alpinelinux.org/alpine/",
        "https://mirrors.edge.kernel.org/alpine/",
    ),
    (
        "https://dl.rockylinux.org/pub/rocky/",
        "https://download.rockylinux.org/pub/rocky/",
    ),
];

/// Returns the fallback URLs of the file at `address`.
pub(crate) fn fallbacks(address: &Url, table: &[(&str, &str)]) -> Vec<Url> {
    let rewrite = |(prefix, other): &(&str, &str)| {
        let path = address.as_str().strip_prefix(prefix)?;
        Url::parse(&format!("{other}{path}")).ok()
    };
    table.iter().filter_map(rewrite).collect()
}

/// Sends a request, and repeats it while it is redirected to a mirror that returns an error.
///
/// Redirectors choose a mirror per request, and mirrors lag behind a release by hours.
pub(crate) async fn send(
    address: &Url,
    request: impl Fn() -> RequestBuilder,
) -> Result<Response, FetchError> {
    let mut attempt = 1;
    loop {
        let response = request().send().await;
        let response = response.map_err(|err| FetchError::from_request(&err, address))?;
        let mirror_failed = response.url() != address && response.error_for_status_ref().is_err();
        if !mirror_failed || attempt == REDIRECTOR_ATTEMPTS {
            return Ok(response);
        }
        tracing::info!(mirror = %response.url(), status = %response.status(), "mirror failed; trying another");
        attempt += 1;
    }
}
