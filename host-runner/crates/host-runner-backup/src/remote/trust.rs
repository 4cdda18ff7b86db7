//! TLS settings that trust only the certificates of an S3 target, as restic's `--cacert` does.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Returns the settings for a PEM bundle, or `None` unless it has at least one certificate and all are valid.
pub fn client_config(pem: &str) -> Option<ClientConfig> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let (certificates, mut roots) = (certificates.ok()?, RootCertStore::empty());
    for certificate in &certificates {
        roots.add(certificate.clone()).ok()?;
    }
    let provider = Arc::new(http_client::crypto_provider());
    let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let verifier = BundleVerifier {
        standard: standard.build().ok()?,
        certificates,
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Some(config.with_no_client_auth())
}

#[derive(Debug)]
struct BundleVerifier {
    standard: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for BundleVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_in_bundle = self.certificates.iter().any(|trusted| **trusted == **end_entity);
        match (self.standard).verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // `openssl req -x509` marks a self-signed certificate as a CA. restic accepts it from a server, but
            // rustls refuses it, after checking its dates and before checking its name.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if is_in_bundle => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
