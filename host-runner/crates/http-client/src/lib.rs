//! HTTP client for servers outside the pool. Uses the host's proxy settings and CA certificates, and
//! classifies failures for error messages. Also has the TLS helpers that clients and servers share.

mod exchange;
mod failure;
pub mod pem;
pub mod pem_repair;
#[doc(hidden)]
pub mod private_authority;
mod proxy;
pub mod self_signed;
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
    let _already_installed = crypto_provider().install_default();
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

/// Returns the cryptography provider for all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but the providers that have them need a C compiler, and \
              the traffic holds no long-term secrets"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns the host part of a URL for use in messages, or the entire URL if it has none.
pub fn host_of(address: &Url) -> String {
    address.host_str().unwrap_or(address.as_str()).to_owned()
}
