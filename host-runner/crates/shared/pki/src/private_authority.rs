//! A certificate authority that can vouch for one domain only, so that trusting it endangers no other site.

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};

use crate::self_signed::{DAY_S, set_validity};

/// Every device has to be told of a new authority.
const AUTHORITY_LIFETIME_S: i64 = 20 * 365 * DAY_S;
/// The pool renews it, and a short life limits the use of a key that a removed host has kept.
const CERTIFICATE_LIFETIME_S: i64 = 90 * DAY_S;

/// An authority for the names below a domain.
#[derive(Clone)]
pub struct PrivateAuthority {
    pub domain: String,
    /// In PEM format.
    pub certificate: String,
    /// In PEM format.
    pub key: String,
}

impl PrivateAuthority {
    pub fn generate(domain: &str, now_unix_s: i64) -> Result<Self, rcgen::Error> {
        let mut params = authority_params(domain);
        set_validity(&mut params, now_unix_s, AUTHORITY_LIFETIME_S);

        let key = KeyPair::generate()?;
        Ok(Self {
            domain: domain.to_owned(),
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Returns a certificate for a DNS name, followed by its key, in PEM format.
    pub fn issue(&self, name: &str, now_unix_s: i64) -> Result<String, rcgen::Error> {
        let mut params = CertificateParams::new([name.to_owned()])?;
        params.distinguished_name = common_name(name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now_unix_s, CERTIFICATE_LIFETIME_S);

        let issuer = Issuer::new(authority_params(&self.domain), KeyPair::from_pem(&self.key)?);
        let key = KeyPair::generate()?;
        Ok(params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
    }
}

impl std::fmt::Debug for PrivateAuthority {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("PrivateAuthority")
            .field("domain", &self.domain)
            .finish_non_exhaustive()
    }
}

/// Certificates name their issuer by these, so they must not change for an existing authority.
fn authority_params(domain: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    // X.520 limits a common name to 64 characters.
    params.distinguished_name = common_name(&format!("Millpond {domain:.55}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    // A kind of name that has no constraint is not restricted at all. Source: RFC 5280, 4.2.1.10.
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain.to_owned())],
        excluded_subtrees: vec![
            GeneralSubtree::IpAddress(CidrSubnet::V4([0; 4], [0; 4])),
            GeneralSubtree::IpAddress(CidrSubnet::V6([0; 16], [0; 16])),
        ],
    });
    params
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, format!("{text:.64}"));
    name
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    fn authority_vouches_only_for_its_domain() {
        if prerequisites::lacks_program("openssl") {
            return;
        }
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs()
            .cast_signed();
        let authority = PrivateAuthority::generate("home.internal", now).unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("root"), &authority.certificate).unwrap();

        for (name, is_trusted) in [
            ("*.home.internal", true),
            ("bank.example", false),
            ("myhome.internal", false),
            ("192.0.2.1", false),
        ] {
            std::fs::write(dir.path().join("leaf"), authority.issue(name, now).unwrap()).unwrap();
            let mut verify = Command::new("openssl");
            verify.args([
                "verify",
                "-x509_strict",
                "-purpose",
                "sslserver",
                "-CAfile",
                "root",
                "leaf",
            ]);

            let output = verify.current_dir(&dir).output().unwrap();
            assert_eq!(output.status.success(), is_trusted, "{name}: {output:?}");
        }
    }
}
