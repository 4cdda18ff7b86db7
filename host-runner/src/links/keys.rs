//! What a linked machine keeps to itself: the private halves of its keys.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use api::MemberLink;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curve25519_dalek::MontgomeryPoint;
use curve25519_dalek::scalar::clamp_integer;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::LinkError;
use super::tls::fingerprint;
use crate::files::remove_if_there;
use crate::state_file::{OnCorruption, StateFile};

/// The file in the state folder. It is there as long as the machine is to be linked.
const FILE: &str = "link.json";
/// The UDP ports that a machine may open; it takes the first that is free. They are below those that Linux gives to programs that ask for any.
const PORTS: std::ops::RangeInclusive<u16> = 7766..=7774;

/// A key of WireGuard's.
pub type Key = [u8; 32];

/// Keys, and where others find who has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    version: u32,
    /// The pool whose machines know them.
    pool: Uuid,
    /// WireGuard's private key in Base64.
    wireguard: String,
    /// The agent's certificate and its private key, both in DER and Base64.
    certificate: String,
    certificate_key: String,
    port: u16,
    hosts: Vec<String>,
    /// Absent until the machine has its address on the links.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    store: Option<StoreKeys>,
}

/// By what the pool's store knows a machine: etcd wants a certificate that names its address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreKeys {
    /// The machine's address on its links.
    pub address: Ipv4Addr,
    /// The certificate and its private key, both in DER and Base64.
    certificate: String,
    key: String,
}

impl StoreKeys {
    fn make(machine: Uuid, address: Ipv4Addr) -> Result<Self, LinkError> {
        let key = KeyPair::generate().map_err(unmade)?;
        let mut params =
            CertificateParams::new(vec![address.to_string(), machine.to_string()]).map_err(unmade)?;
        // Both: its gateway for HTTP calls its own server. Seen in etcd 3.4.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.self_signed(&key).map_err(unmade)?;
        Ok(Self {
            address,
            certificate: STANDARD.encode(certificate.der()),
            key: STANDARD.encode(key.serialize_der()),
        })
    }

    /// The certificate in DER.
    pub fn certificate(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    /// Its private key in DER.
    pub fn key(&self) -> Vec<u8> {
        STANDARD.decode(&self.key).unwrap_or_default()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is what `map_err` gives")]
fn unmade(error: rcgen::Error) -> LinkError {
    LinkError::Certificate {
        said: error.to_string(),
    }
}

impl Keys {
    /// Makes new ones.
    ///
    /// # Errors
    /// No port is free.
    pub fn make(machine: Uuid, pool: Uuid) -> Result<Self, LinkError> {
        let key = KeyPair::generate().map_err(unmade)?;
        let names = CertificateParams::new(vec![machine.to_string()]).map_err(unmade)?;
        let certificate = names.self_signed(&key).map_err(unmade)?;
        let is_free = |port: &u16| {
            let place = (Ipv4Addr::UNSPECIFIED, *port);
            UdpSocket::bind(place).is_ok() && TcpListener::bind(place).is_ok()
        };
        let port = PORTS.into_iter().find(is_free).ok_or(LinkError::NoPort {
            first: *PORTS.start(),
            last: *PORTS.end(),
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

    /// Those that the machine has; `None` where it is not linked.
    ///
    /// # Errors
    /// They are there, and cannot be read.
    pub fn read(state_dir: &Path) -> Result<Option<Self>, LinkError> {
        Ok(Self::file(state_dir).load()?)
    }

    fn file(state_dir: &Path) -> StateFile<Self> {
        let remedy = "link this host again to give it new keys";
        StateFile::new(path(state_dir), 1, OnCorruption::Fail { remedy })
    }

    /// Keeps them for root alone.
    pub fn write(&self, state_dir: &Path) -> Result<(), LinkError> {
        Ok(Self::file(state_dir).save(self)?)
    }

    /// Forgets them; none there is as good.
    pub fn remove(state_dir: &Path) -> Result<(), LinkError> {
        Ok(remove_if_there(&path(state_dir))?)
    }

    /// With other places where the machine is found.
    #[must_use]
    pub fn found_at(self, hosts: Vec<String>) -> Self {
        Self { hosts, ..self }
    }

    /// The public halves, for the other machines.
    pub fn public(&self) -> MemberLink {
        let point = MontgomeryPoint::mul_base_clamped(self.wireguard());
        MemberLink {
            key: STANDARD.encode(point.to_bytes()),
            certificate: fingerprint(&self.certificate()),
            port: self.port,
            hosts: self.hosts.clone(),
            store_certificate: self.store.as_ref().map(|store| store.certificate.clone()),
        }
    }

    /// With a certificate for the pool's store, at this address.
    ///
    /// # Errors
    /// None can be made.
    pub fn with_store(self, machine: Uuid, address: Ipv4Addr) -> Result<Self, LinkError> {
        Ok(Self {
            store: Some(StoreKeys::make(machine, address)?),
            ..self
        })
    }

    /// Without that: what the links need.
    #[must_use]
    pub fn of_links(self) -> Self {
        Self { store: None, ..self }
    }

    /// Whether there is one for this address.
    pub fn are_of_store(&self, address: Ipv4Addr) -> bool {
        self.store.as_ref().is_some_and(|store| store.address == address)
    }

    /// By what the pool's store knows the machine.
    pub fn store(self) -> Option<StoreKeys> {
        self.store
    }

    /// WireGuard's private key.
    pub fn wireguard(&self) -> Key {
        key(&self.wireguard).unwrap_or_default()
    }

    /// The agent's certificate in DER.
    pub fn certificate(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    /// Its private key in DER.
    pub fn certificate_key(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate_key).unwrap_or_default()
    }

    /// The pool whose machines know them.
    pub fn pool(&self) -> Uuid {
        self.pool
    }

    /// The UDP port that the machine opens.
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// Reads a key from Base64.
pub fn key(text: &str) -> Option<Key> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

fn path(state_dir: &Path) -> PathBuf {
    state_dir.join(FILE)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn what_is_public_tells_nothing_of_what_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let keys = Keys::make(Uuid::now_v7(), Uuid::nil()).unwrap();
        let keys = keys.found_at(vec!["atlas.example".to_owned()]);
        keys.write(folder.path()).unwrap();
        assert_eq!(Keys::read(folder.path()).unwrap(), Some(keys.clone()));
        let mode = std::fs::metadata(path(folder.path()))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        let public = serde_json::to_string(&keys.public()).unwrap();
        assert!(!public.contains(&keys.wireguard) && !public.contains(&keys.certificate_key));
        Keys::remove(folder.path()).unwrap();
        assert_eq!(Keys::read(folder.path()).unwrap(), None);
        std::fs::write(path(folder.path()), "{").unwrap();
        assert!(
            Keys::read(folder.path()).is_err(),
            "damaged keys are kept, and told"
        );
    }

    #[test]
    fn a_public_key_is_the_one_that_wireguard_derives() {
        // Source: RFC 7748, section 6.1, Alice's keys.
        let private = "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";
        let keys = Keys {
            wireguard: private.to_owned(),
            ..Keys::make(Uuid::nil(), Uuid::nil()).unwrap()
        };
        assert_eq!(keys.public().key, "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
    }
}
