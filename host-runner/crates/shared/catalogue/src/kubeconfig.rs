//! Issues administrator credentials for a Kubernetes stack.
//!
//! The cluster's CA key is derived from one of the stack's secrets, both here and in the template's script.
//! Whoever may read that secret can therefore make a kubeconfig, and nothing has to be fetched from a guest.

use std::time::Duration;

use api_types::{ApiError, ErrorCode, ServiceSpec, Timestamp};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use p256::pkcs8::EncodePrivateKey as _;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use sha2::{Digest as _, Sha256};

/// Name of the secret from which the CA key is derived. It marks the role that runs the API server.
pub const CA_SECRET: &str = "unshared-kubernetes-ca";
/// The CA's common name. It is also a name in every API server certificate, which lets a client verify the
/// server at any address of the load balancer.
const KUBERNETES: &str = "kubernetes";
const ADMIN_USER: &str = "millpond-admin";
/// kubeadm binds this group to `cluster-admin`. Unlike the rights of `system:masters`, that can be revoked.
const ADMIN_GROUP: &str = "kubeadm:cluster-admins";
const DAY_S: u64 = 86_400;
const LIFETIME: Duration = Duration::from_secs(365 * DAY_S);
/// Allows for a cluster whose clock is behind.
const BACKDATING: Duration = Duration::from_secs(DAY_S);

/// Why no kubeconfig could be made.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// No role has both a port and the CA secret, or the secrets are hidden from the caller.
    #[error("stack {stack} has no kubeconfig: it is not a Kubernetes stack, or you may not read its secrets")]
    Unavailable {
        /// Stack name.
        stack: String,
    },
    /// The server is not a host name or an IP address.
    #[error("invalid server {server:?}: expected a host name or an IP address, without a port")]
    InvalidServer {
        /// The rejected text.
        server: String,
    },
    /// A key or certificate could not be generated.
    #[error("cannot issue the client certificate")]
    Certificate(#[from] rcgen::Error),
}

impl KubeconfigError {
    /// Converts the error for a client, with a stable code.
    pub fn to_api(&self) -> ApiError {
        let code = match self {
            Self::Unavailable { .. } => ErrorCode::WrongState,
            Self::InvalidServer { .. } => ErrorCode::InvalidName,
            Self::Certificate(_) => ErrorCode::Internal,
        };
        ApiError::new(code, self.to_string()).with("why", "kubeconfig")
    }
}

/// Returns a kubeconfig with a new administrator certificate for `stack`, whose roles are among `services`.
/// `server` is an address of the pool's load balancer.
///
/// # Errors
/// Fails if the stack is not a Kubernetes stack, or `server` is invalid.
pub fn issue<'a>(
    stack: &str,
    services: impl IntoIterator<Item = &'a ServiceSpec>,
    server: &str,
    now: Timestamp,
) -> Result<String, KubeconfigError> {
    let control_plane = services.into_iter().find_map(|service| {
        let role = service.role.as_ref().filter(|role| role.stack == stack)?;
        Some((role.secrets.get(CA_SECRET)?, service.port?))
    });
    let (secret, port) = control_plane.ok_or_else(|| KubeconfigError::Unavailable {
        stack: stack.to_owned(),
    })?;
    let host = parse_host(server)?;

    let (ca, ca_key) = (ca_params(now), derive_ca_key(secret)?);
    let ca_certificate = BASE64.encode(ca.self_signed(&ca_key)?.pem());
    let key = KeyPair::generate()?;
    let certificate = admin_params(now).signed_by(&key, &Issuer::new(ca, ca_key))?;
    let certificate = BASE64.encode(certificate.pem());
    let key = BASE64.encode(key.serialize_pem());
    Ok(format!(
        r#"apiVersion: v1
kind: Config
clusters:
- name: "{stack}"
  cluster:
    server: "https://{host}:{port}"
    tls-server-name: {KUBERNETES}
    certificate-authority-data: {ca_certificate}
users:
- name: "{stack}-admin"
  user:
    client-certificate-data: {certificate}
    client-key-data: {key}
contexts:
- name: "{stack}"
  context:
    cluster: "{stack}"
    user: "{stack}-admin"
current-context: "{stack}"
"#
    ))
}

fn parse_host(server: &str) -> Result<url::Host, KubeconfigError> {
    let host = server.parse().map(url::Host::Ipv6);
    let host = host.or_else(|_| url::Host::parse(server)).ok();
    // URLs allow quotes in a host name, which would end the YAML string.
    let host = host.filter(|host| !host.to_string().contains('"'));
    host.ok_or_else(|| KubeconfigError::InvalidServer {
        server: server.to_owned(),
    })
}

/// Returns the P-256 key whose scalar is the SHA-256 of `secret`.
fn derive_ca_key(secret: &str) -> Result<KeyPair, rcgen::Error> {
    let key = p256::SecretKey::from_slice(&Sha256::digest(secret)).ok();
    let der = key.and_then(|key| key.to_pkcs8_der().ok());
    KeyPair::try_from(der.ok_or(rcgen::Error::CouldNotParseKeyPair)?.as_bytes())
}

/// Describes a certificate that is interchangeable with the cluster's own CA certificate as a trust anchor,
/// because it has the same name, key and key identifier.
fn ca_params(now: Timestamp) -> CertificateParams {
    let mut params = params_for(KUBERNETES, now);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages.push(KeyUsagePurpose::KeyCertSign);
    params
}

fn admin_params(now: Timestamp) -> CertificateParams {
    let mut params = params_for(ADMIN_USER, now);
    params
        .distinguished_name
        .push(DnType::OrganizationName, ADMIN_GROUP);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
}

fn params_for(common_name: &str, now: Timestamp) -> CertificateParams {
    let since_epoch = Duration::from_secs(u64::try_from(now.unix_ms() / 1000).unwrap_or_default());
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    (params.not_before, params.not_after) = (now - BACKDATING, now + LIFETIME);
    params
}

#[cfg(test)]
mod tests {
    use api_types::{InstanceSpec, Mib, Role, ServiceScale};
    use rcgen::PublicKeyData as _;

    use super::*;

    fn service(stack: &str, secret_name: &str, port: u16) -> ServiceSpec {
        let member = InstanceSpec::new("control", "debian-13", 1, Mib(2048));
        ServiceSpec {
            port: Some(port),
            role: Some(Role {
                stack: stack.to_owned(),
                name: "control".to_owned(),
                after: Vec::new(),
                secrets: [(secret_name.to_owned(), "secret".to_owned())].into(),
                template_digest: String::new(),
            }),
            ..ServiceSpec::new("control", member, 6443, ServiceScale::of(1, 1))
        }
    }

    fn issue_for(stack: &str, server: &str) -> Result<String, KubeconfigError> {
        let services = [
            service("db", "password", 5432),
            service("shop", CA_SECRET, 6443),
            service("lab", CA_SECRET, 6444),
        ];
        issue(stack, &services, server, Timestamp::default())
    }

    /// Existing clusters depend on this derivation. The expected value is what the template's OpenSSL
    /// commands produce.
    #[test]
    fn ca_key_matches_that_of_the_cluster() {
        let public_key = derive_ca_key("secret").unwrap().subject_public_key_info();
        assert_eq!(
            BASE64.encode(public_key),
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEWTMNJvICyqzNe0784hqi9naPocTNEG6OgtKbWCRPt3PgQfDxwV/jRYg+QiZEn6Hvsngk0w+XkleUm02psm13gA=="
        );
    }

    #[test]
    fn server_has_the_port_of_the_named_stack() {
        for (server, url) in [
            ("atlas.example", "https://atlas.example:6444"),
            ("192.168.1.250", "https://192.168.1.250:6444"),
            ("fd00::1", "https://[fd00::1]:6444"),
        ] {
            let kubeconfig = issue_for("lab", server).unwrap();
            assert!(kubeconfig.contains(&format!("server: \"{url}\"")), "{server}");
        }
    }

    #[test]
    fn invalid_server_is_rejected() {
        for server in ["", "atlas:6443", "https://atlas", "a\"b", "a\nb"] {
            let error = issue_for("shop", server).unwrap_err();
            assert!(matches!(error, KubeconfigError::InvalidServer { .. }), "{server}");
        }
    }

    #[test]
    fn stack_without_the_secret_has_no_kubeconfig() {
        let error = issue_for("db", "atlas").unwrap_err();
        assert!(matches!(error, KubeconfigError::Unavailable { .. }));
    }
}
