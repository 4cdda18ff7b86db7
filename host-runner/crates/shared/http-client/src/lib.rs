//! HTTP client for servers outside the pool. Uses the host's proxy settings and CA certificates, and
//! classifies failures for error messages.

mod exchange;
mod failure;
mod proxy;
mod trust;

use std::time::Duration;

use reqwest::{Client, ClientBuilder};
use url::Url;

pub use exchange::Exchange;
pub use failure::RequestFailure;
#[doc(hidden)]
pub use proxy::FallbackProxy;
pub use proxy::proxy_environment;
pub use trust::ServerTrust;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a client builder with the host's current proxy settings and CA certificates.
pub fn builder() -> ClientBuilder {
    with_proxies(direct_builder())
}

/// Returns a client builder for servers on the local network. It ignores `/etc/environment`; call `no_proxy`
/// on it to also ignore proxies in the process environment.
pub fn direct_builder() -> ClientBuilder {
    // Fails harmlessly if a provider is already installed.
    let _already_installed = pki::crypto_provider().install_default();
    Client::builder()
        .user_agent(concat!("Millpond/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .referer(false)
}

fn with_proxies(client: ClientBuilder) -> ClientBuilder {
    proxy::system_proxies()
        .into_iter()
        .fold(client, ClientBuilder::proxy)
}

/// Returns the host part of a URL for use in messages, or the entire URL if it has none.
pub fn host_of(address: &Url) -> String {
    address.host_str().unwrap_or(address.as_str()).to_owned()
}
