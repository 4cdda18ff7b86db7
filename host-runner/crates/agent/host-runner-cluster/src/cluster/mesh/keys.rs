//! A host's private keys for the cluster network: its WireGuard key and its TLS certificates for the peer API
//! and etcd.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use api::PeerConfig;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curve25519_dalek::MontgomeryPoint;
use curve25519_dalek::scalar::clamp_integer;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, PKCS_ECDSA_P256_SHA256};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::ClusterNetworkError;
use crate::host::hex;
use crate::sys::fs::remove_file_if_exists;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// File in the state directory. Exists while the host is joined to the cluster network.
const KEY_FILE: &str = "link.json";
/// UDP ports for WireGuard; a host takes the first free one. They are below Linux's ephemeral port range.
const LISTEN_PORTS: std::ops::RangeInclusive<u16> = 7766..=7774;

/// A public or private Curve25519 key.
pub type WireGuardKey = [u8; 32];

/// A host's keys, with the port and host names at which peers reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshKeys {
    version: u32,
    /// The pool that the keys were generated for.
    pool: Uuid,
    /// The WireGuard private key, Base64-encoded.
    wireguard: String,
    /// The agent's certificate and, below, its private key, as Base64-encoded DER.
    certificate: String,
    certificate_key: String,
    port: u16,
    hosts: Vec<String>,
    /// Absent until the host has its cluster network address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    store: Option<EtcdCredentials>,
}

/// A host's TLS identity for etcd, which requires a certificate that names the host's address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdCredentials {
    /// The host's cluster network address.
    pub address: Ipv4Addr,
    /// The certificate and, below, its private key, as Base64-encoded DER.
    certificate: String,
    key: String,
}

impl EtcdCredentials {
    /// Generates a key and its self-signed certificate.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn generate(host: Uuid, address: Ipv4Addr) -> Result<Self, ClusterNetworkError> {
        let key = generate_tls_key()?;
        let mut params =
            CertificateParams::new(vec![address.to_string(), host.to_string()]).map_err(certificate_error)?;
        // Both usages are needed: etcd's HTTP gateway connects to its own server as a client. Observed in
        // etcd 3.4.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.self_signed(&key).map_err(certificate_error)?;
        Ok(Self {
            address,
            certificate: STANDARD.encode(certificate.der()),
            key: STANDARD.encode(key.serialize_der()),
        })
    }

    /// Returns the certificate in DER format.
    pub fn certificate(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    /// Returns the private key in DER format.
    pub fn key(&self) -> Vec<u8> {
        STANDARD.decode(&self.key).unwrap_or_default()
    }
}

/// After a power cut, all hosts connect to each other at once. A handshake with rcgen's default, P-384, takes several
/// times longer.
fn generate_tls_key() -> Result<KeyPair, ClusterNetworkError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(certificate_error)
}

#[expect(clippy::needless_pass_by_value, reason = "the signature must fit `map_err`")]
fn certificate_error(error: rcgen::Error) -> ClusterNetworkError {
    ClusterNetworkError::Certificate {
        reason: error.to_string(),
    }
}

impl MeshKeys {
    /// Generates new keys and picks a port.
    ///
    /// # Errors
    /// Fails if no port in [`LISTEN_PORTS`] is free.
    pub fn generate(host: Uuid, pool: Uuid) -> Result<Self, ClusterNetworkError> {
        let key = generate_tls_key()?;
        let params = CertificateParams::new(vec![host.to_string()]).map_err(certificate_error)?;
        let certificate = params.self_signed(&key).map_err(certificate_error)?;
        let is_free = |port: &u16| {
            let bind_address = (Ipv4Addr::UNSPECIFIED, *port);
            UdpSocket::bind(bind_address).is_ok() && TcpListener::bind(bind_address).is_ok()
        };
        let port = LISTEN_PORTS
            .into_iter()
            .find(is_free)
            .ok_or(ClusterNetworkError::NoFreePort {
                first: *LISTEN_PORTS.start(),
                last: *LISTEN_PORTS.end(),
            })?;
        Ok(Self {
            version: 1,
            pool,
            wireguard: STANDARD.encode(clamp_integer(rand::random())),
            certificate: STANDARD.encode(certificate.der()),
            certificate_key: STANDARD.encode(key.serialize_der()),
            port,
            hosts: Vec::new(),
            store: None,
        })
    }

    /// Loads the keys, or returns `None` if the host has not joined the cluster network.
    ///
    /// # Errors
    /// Fails if the file exists but is unreadable or corrupt.
    pub fn load(state_dir: &Path) -> Result<Option<Self>, ClusterNetworkError> {
        Ok(Self::state_file(state_dir).load()?)
    }

    fn state_file(state_dir: &Path) -> StateFile<Self> {
        let remedy = "join this host to the cluster network again to generate new keys";
        StateFile::declare(
            key_file_path(state_dir),
            1,
            OnCorruption::Fail { remedy },
            BackupClass::HostSpecific,
        )
    }

    /// Saves the keys in a file that only root can read.
    pub fn save(&self, state_dir: &Path) -> Result<(), ClusterNetworkError> {
        Ok(Self::state_file(state_dir).save(self)?)
    }

    /// Deletes the key file if it exists.
    pub fn remove(state_dir: &Path) -> Result<(), ClusterNetworkError> {
        Ok(remove_file_if_exists(&key_file_path(state_dir))?)
    }

    /// Sets the additional names or addresses at which peers can reach the host.
    #[must_use]
    pub fn with_hostnames(self, hosts: Vec<String>) -> Self {
        Self { hosts, ..self }
    }

    /// Returns the public parts, which are shared with peers.
    pub fn peer_config(&self) -> PeerConfig {
        let point = MontgomeryPoint::mul_base_clamped(self.wireguard_key());
        PeerConfig {
            key: STANDARD.encode(point.to_bytes()),
            certificate: fingerprint(&self.certificate()),
            port: self.port,
            hosts: self.hosts.clone(),
            store_certificate: self
                .store
                .as_ref()
                .map(|credentials| credentials.certificate.clone()),
        }
    }

    /// Generates etcd credentials for `address`.
    pub fn with_etcd_credentials(self, host: Uuid, address: Ipv4Addr) -> Result<Self, ClusterNetworkError> {
        Ok(Self {
            store: Some(EtcdCredentials::generate(host, address)?),
            ..self
        })
    }

    /// Strips the etcd credentials, leaving what the cluster network itself needs.
    #[must_use]
    pub fn without_etcd_credentials(self) -> Self {
        Self { store: None, ..self }
    }

    /// Returns whether there are etcd credentials for `address`.
    pub fn has_etcd_credentials_for(&self, address: Ipv4Addr) -> bool {
        self.store
            .as_ref()
            .is_some_and(|credentials| credentials.address == address)
    }

    pub fn into_etcd_credentials(self) -> Option<EtcdCredentials> {
        self.store
    }

    /// Returns the WireGuard private key.
    pub fn wireguard_key(&self) -> WireGuardKey {
        decode_key(&self.wireguard).unwrap_or_default()
    }

    /// Returns the agent's certificate in DER format.
    pub fn certificate(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    /// Returns the certificate's private key in DER format.
    pub fn certificate_key(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate_key).unwrap_or_default()
    }

    /// Returns the ID of the pool that the keys were generated for.
    pub fn pool(&self) -> Uuid {
        self.pool
    }

    /// Returns the port for WireGuard (UDP) and the peer API (TCP).
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// Decodes a Base64-encoded WireGuard key.
pub fn decode_key(text: &str) -> Option<WireGuardKey> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

fn key_file_path(state_dir: &Path) -> PathBuf {
    state_dir.join(KEY_FILE)
}

/// Returns a certificate's SHA-256 digest in hexadecimal.
pub fn fingerprint(certificate: &[u8]) -> String {
    hex(&Sha256::digest(certificate))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn keys_are_stored_privately_and_never_published() {
        let dir = tempfile::tempdir().unwrap();
        let keys = MeshKeys::generate(Uuid::now_v7(), Uuid::nil()).unwrap();
        let keys = keys.with_hostnames(vec!["atlas.example".to_owned()]);
        keys.save(dir.path()).unwrap();
        assert_eq!(MeshKeys::load(dir.path()).unwrap(), Some(keys.clone()));
        let mode = std::fs::metadata(key_file_path(dir.path()))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        let public = serde_json::to_string(&keys.peer_config()).unwrap();
        assert!(!public.contains(&keys.wireguard) && !public.contains(&keys.certificate_key));
        MeshKeys::remove(dir.path()).unwrap();
        assert_eq!(MeshKeys::load(dir.path()).unwrap(), None);
        std::fs::write(key_file_path(dir.path()), "{").unwrap();
        assert!(
            MeshKeys::load(dir.path()).is_err(),
            "a corrupt key file must be reported, not discarded"
        );
    }

    #[test]
    fn public_key_matches_rfc_7748_vector() {
        // Source: RFC 7748, section 6.1, Alice's keys.
        let private = "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";
        let keys = MeshKeys {
            wireguard: private.to_owned(),
            ..MeshKeys::generate(Uuid::nil(), Uuid::nil()).unwrap()
        };
        assert_eq!(
            keys.peer_config().key,
            "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo="
        );
    }
}
