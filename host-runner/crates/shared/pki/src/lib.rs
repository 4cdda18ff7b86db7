//! Certificates and their keys: reading them as users paste them, and issuing them. Nothing here uses the network.

pub mod pem;
pub mod pem_repair;
pub mod private_authority;
pub mod self_signed;

/// Returns the cryptography provider for all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but the providers that have them need a C compiler, and \
              the traffic holds no long-term secrets"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
