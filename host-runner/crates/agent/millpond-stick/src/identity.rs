//! What a PC is known by while it waits. It is made at boot, so the image has no secret, and it survives the installation.

use std::error::Error;
use std::path::Path;

use host_runner_base::sys::clock::now;
use host_runner_base::sys::fs::write_private;
use pairing::Words;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Only the program that has written it reads it, so it has no version.
const FILE_NAME: &str = "identity.json";

pub struct Identity {
    pub id: Uuid,
    pub words: Words,
    pub certificate: CertificateDer<'static>,
    pub key: PrivateKeyDer<'static>,
}

#[derive(Serialize, Deserialize)]
struct StoredIdentity {
    id: Uuid,
    words: String,
    /// The certificate and its key.
    pem: String,
}

impl Identity {
    pub fn load_or_create(home: &Path) -> Result<Self, Box<dyn Error>> {
        let path = home.join(FILE_NAME);
        if !path.exists() {
            let new = StoredIdentity {
                id: random_uuid(),
                words: Words::from_random(rand::random()).to_string(),
                pem: pki::self_signed::generate(vec!["millpond".to_owned()], now().0.as_second())?,
            };
            write_private(&path, &serde_json::to_vec(&new)?)?;
        }

        let stored: StoredIdentity = serde_json::from_slice(&std::fs::read(&path)?)?;
        Ok(Self {
            id: stored.id,
            words: stored.words.parse()?,
            certificate: CertificateDer::from_pem_slice(stored.pem.as_bytes())?,
            key: PrivateKeyDer::from_pem_slice(stored.pem.as_bytes())?,
        })
    }
}

/// Does not depend on the PC's clock, which may be wrong.
pub fn random_uuid() -> Uuid {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid()
}
