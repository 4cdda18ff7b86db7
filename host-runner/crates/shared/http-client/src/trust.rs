//! Verifies a server by the certificates that an administrator has given for it: its authority's, or its own.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The certificates that a client trusts.
#[derive(Debug)]
pub struct ServerTrust {
    standard: Arc<dyn ServerCertVerifier>,
    given: Vec<CertificateDer<'static>>,
}

impl ServerTrust {
    /// Trusts only a bundle in strict PEM, as restic's `--cacert` does. Returns `None` unless it has at least one
    /// certificate and all are valid.
    pub fn only(pem: &str) -> Option<Self> {
        let given: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let given = given.ok()?;

        let mut roots = RootCertStore::empty();
        for certificate in &given {
            roots.add(certificate.clone()).ok()?;
        }

        let provider = Arc::new(pki::crypto_provider());
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        let standard = standard.build().ok()?;
        Some(Self { standard, given })
    }

    /// Trusts the host's authorities, and the certificates in `pem`.
    pub fn with_host_roots(pem: Option<&str>) -> Result<Self, Error> {
        let given = pem.map(pki::pem::certificates).transpose();
        let given = given.map_err(|error| Error::General(error.to_string()))?;
        let given: Vec<_> = given.into_iter().flatten().map(CertificateDer::from).collect();

        let provider = Arc::new(pki::crypto_provider());
        let standard = rustls_platform_verifier::Verifier::new_with_extra_roots(given.clone(), provider)?;
        Ok(Self {
            standard: Arc::new(standard),
            given,
        })
    }

    /// Returns the settings of a TLS client.
    pub fn into_client_config(self) -> Result<ClientConfig, Error> {
        let config = ClientConfig::builder_with_provider(Arc::new(pki::crypto_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));
        Ok(config.with_no_client_auth())
    }

    /// Verifies the chain that `host` has presented in a handshake, for a library that takes no TLS settings.
    pub fn verify_chain(&self, chain: &[Vec<u8>], host: &str, now: UnixTime) -> Result<(), Error> {
        let chain: Vec<_> = chain
            .iter()
            .map(|der| CertificateDer::from(der.as_slice()))
            .collect();
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let name = ServerName::try_from(host).map_err(|_| Error::UnsupportedNameType)?;

        self.verify_server_cert(leaf, intermediates, &name, &[], now)
            .map(drop)
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_given = self.given.iter().any(|trusted| **trusted == **end_entity);
        match (self.standard).verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // `openssl req -x509` marks a self-signed certificate as a CA. restic accepts it from a server, but
            // rustls refuses it, as it does one that is given without its issuer: after checking its dates, and
            // before checking its name.
            Err(Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::UnknownIssuer))
                if is_given =>
            {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    const HOST: &str = "mail.example.org";
    const ISSUED_AT_S: u32 = 1_800_000_000;
    const LIFETIME_S: u32 = 1_000_000;
    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    fn params(subject: &str, is_ca: IsCa) -> CertificateParams {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, subject);
        params.is_ca = is_ca;
        pki::self_signed::set_validity(&mut params, ISSUED_AT_S.into(), LIFETIME_S.into());
        params
    }

    fn self_signed(is_ca: IsCa) -> Certificate {
        params("server", is_ca)
            .self_signed(&KeyPair::generate().unwrap())
            .unwrap()
    }

    #[test]
    fn given_certificate_is_trusted_only_for_its_name_and_lifetime() {
        let key = KeyPair::generate().unwrap();
        let authority = params("authority", CA).self_signed(&key).unwrap();
        let issuer = Issuer::new(params("authority", CA), key);
        let signed = params("server", IsCa::ExplicitNoCa).signed_by(&KeyPair::generate().unwrap(), &issuer);
        let signed = signed.unwrap();

        let marked_as_ca = self_signed(CA);
        let unmarked = self_signed(IsCa::ExplicitNoCa);
        let impostor = self_signed(CA);

        for (case, given, presented) in [
            ("authority", &authority, &signed),
            ("without its issuer", &signed, &signed),
            ("openssl req -x509", &marked_as_ca, &marked_as_ca),
            ("self-signed", &unmarked, &unmarked),
        ] {
            let pem = given.pem();
            for trust in [
                ServerTrust::only(&pem).unwrap(),
                ServerTrust::with_host_roots(Some(&pem)).unwrap(),
            ] {
                let accepts = |certificate: &Certificate, host: &str, age_s: u32| {
                    let now = UnixTime::since_unix_epoch(Duration::from_secs((ISSUED_AT_S + age_s).into()));
                    trust
                        .verify_chain(&[certificate.der().to_vec()], host, now)
                        .is_ok()
                };

                assert!(accepts(presented, HOST, 0), "{case}");
                assert!(!accepts(presented, "other.example.org", 0), "{case}");
                assert!(!accepts(presented, HOST, LIFETIME_S + 1), "{case}");
                assert!(!accepts(&impostor, HOST, 0), "{case}");
            }
        }
    }
}
