//! Mutual TLS between agents. Each presents a self-signed certificate, pinned by its SHA-256 fingerprint in
//! the cluster configuration.
//!
//! There is no certificate authority, and certificates do not expire.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};

use super::ClusterNetworkError;
use super::keys::{MeshKeys, fingerprint};

/// Accepts a peer that presents one of the pinned certificates and proves that it has the private key.
#[derive(Debug)]
pub struct PinnedCertificates {
    fingerprints: RwLock<BTreeSet<String>>,
    provider: Arc<CryptoProvider>,
}

impl PinnedCertificates {
    /// Pins the certificates with these fingerprints.
    pub fn new(fingerprints: BTreeSet<String>) -> Arc<Self> {
        Arc::new(Self {
            fingerprints: RwLock::new(fingerprints),
            provider: Arc::new(pki::crypto_provider()),
        })
    }

    /// Replaces the set of pinned fingerprints.
    pub fn set(&self, fingerprints: BTreeSet<String>) {
        *self.fingerprints.write().unwrap_or_else(PoisonError::into_inner) = fingerprints;
    }

    /// Returns whether `fingerprint` is pinned.
    pub fn contains(&self, fingerprint: &str) -> bool {
        let pinned = self.fingerprints.read().unwrap_or_else(PoisonError::into_inner);
        pinned.contains(fingerprint)
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        if self.contains(&fingerprint(certificate)) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }
}

impl ServerCertVerifier for PinnedCertificates {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("agents support only TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

impl ClientCertVerifier for PinnedCertificates {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("agents support only TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}

/// Builds a server configuration that accepts only `pinned` clients.
///
/// # Errors
/// Fails if this host's keys are corrupt.
pub fn server_config(
    keys: &MeshKeys,
    pinned: Arc<PinnedCertificates>,
) -> Result<Arc<ServerConfig>, ClusterNetworkError> {
    server_config_from_der(keys.certificate(), keys.certificate_key(), pinned)
}

/// Builds a server configuration from any certificate and private key, both in DER format.
///
/// # Errors
/// Fails if the key does not match the certificate.
pub fn server_config_from_der(
    certificate: Vec<u8>,
    key: Vec<u8>,
    pinned: Arc<PinnedCertificates>,
) -> Result<Arc<ServerConfig>, ClusterNetworkError> {
    let provider = Arc::clone(&pinned.provider);
    let chain = vec![CertificateDer::from(certificate)];
    let private = PrivatePkcs8KeyDer::from(key);
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map(|config| config.with_client_cert_verifier(pinned))
        .and_then(|config| config.with_single_cert(chain, private.into()));
    config.map(Arc::new).map_err(certificate_error)
}

/// Builds a client configuration that accepts only `pinned` servers.
///
/// # Errors
/// Fails if this host's keys are corrupt.
pub fn client_config(
    keys: &MeshKeys,
    pinned: Arc<PinnedCertificates>,
) -> Result<Arc<ClientConfig>, ClusterNetworkError> {
    client_config_from_der(keys.certificate(), keys.certificate_key(), pinned).map(Arc::new)
}

/// Builds a client configuration from any certificate and private key, both in DER format.
///
/// # Errors
/// Fails if the key does not match the certificate.
pub fn client_config_from_der(
    certificate: Vec<u8>,
    key: Vec<u8>,
    pinned: Arc<PinnedCertificates>,
) -> Result<ClientConfig, ClusterNetworkError> {
    let provider = Arc::clone(&pinned.provider);
    let (chain, private) = (
        vec![CertificateDer::from(certificate)],
        PrivatePkcs8KeyDer::from(key),
    );
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map(|config| config.dangerous().with_custom_certificate_verifier(pinned))
        .and_then(|config| config.with_client_auth_cert(chain, private.into()));
    config.map_err(certificate_error)
}

#[expect(clippy::needless_pass_by_value, reason = "the signature must fit `map_err`")]
fn certificate_error(error: Error) -> ClusterNetworkError {
    ClusterNetworkError::Certificate {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::{TlsAcceptor, TlsConnector};
    use uuid::Uuid;

    use super::*;

    /// Returns whether a handshake succeeds when each side pins the given certificate.
    async fn handshake_succeeds(
        pinned_by_server: &MeshKeys,
        pinned_by_client: &MeshKeys,
        [server_keys, client_keys]: [&MeshKeys; 2],
    ) -> bool {
        let pin = |keys: &MeshKeys| PinnedCertificates::new(BTreeSet::from([keys.peer_config().certificate]));
        let acceptor = TlsAcceptor::from(server_config(server_keys, pin(pinned_by_server)).unwrap());
        let connector = TlsConnector::from(client_config(client_keys, pin(pinned_by_client)).unwrap());
        let (near, far) = tokio::io::duplex(64 * 1024);
        let name = ServerName::try_from("10.77.255.1").unwrap();
        let (accepted, connected) = tokio::join!(acceptor.accept(far), connector.connect(name, near));
        accepted.is_ok() && connected.is_ok()
    }

    #[tokio::test]
    async fn handshake_requires_pinned_certificates_on_both_sides() {
        let [atlas, borea, stranger] =
            [1, 2, 3].map(|id| MeshKeys::generate(Uuid::from_u128(id), Uuid::nil()).unwrap());
        let pair = [&atlas, &borea];
        assert!(handshake_succeeds(&borea, &atlas, pair).await);
        assert!(
            !handshake_succeeds(&stranger, &atlas, pair).await,
            "the client is not pinned"
        );
        assert!(
            !handshake_succeeds(&borea, &stranger, pair).await,
            "the server is not pinned"
        );
    }
}
