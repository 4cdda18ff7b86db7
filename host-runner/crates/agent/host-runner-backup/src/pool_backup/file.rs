//! The format of `pool.age`.

use std::collections::BTreeMap;

use api::{BackupDestination, ClusterConfig, PoolBackupPart, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{BackupError, recovery_key};

const FORMAT_VERSION: u32 = 1;

/// The pool's settings as one host knew them.
#[derive(Clone, Serialize, Deserialize)]
pub struct PoolCopy {
    version: u32,
    pub written_at: Timestamp,
    /// The target that the host wrote this copy to. Absent up to 0.3.0.
    #[serde(default)]
    pub destination: Option<BackupDestination>,
    /// Each part is parsed when it is restored, so that an unreadable one does not cost the others.
    #[serde(flatten)]
    pub parts: BTreeMap<PoolBackupPart, Value>,
}

impl PoolCopy {
    pub fn new(
        parts: BTreeMap<PoolBackupPart, Value>,
        destination: BackupDestination,
        now: Timestamp,
    ) -> Self {
        Self {
            version: FORMAT_VERSION,
            written_at: now,
            destination: Some(destination),
            parts,
        }
    }

    pub fn encrypt(&self, public_key: &str) -> Result<Vec<u8>, BackupError> {
        let text = serde_json::to_vec(self).map_err(|error| BackupError::RecoveryKey(error.to_string()))?;
        recovery_key::encrypt(&text, &recovery_key::parse_public(public_key)?)
    }

    /// Returns `None` if the file is damaged, has a newer format, or is encrypted with another key.
    pub fn decrypt(encrypted: &[u8], private_key: &str) -> Option<Self> {
        let text = recovery_key::decrypt(encrypted, private_key).ok()?;
        let copy: Self = serde_json::from_slice(&text).ok()?;
        (copy.version <= FORMAT_VERSION && copy.config().is_some()).then_some(copy)
    }

    pub fn config(&self) -> Option<ClusterConfig> {
        ClusterConfig::deserialize(self.parts.get(&PoolBackupPart::Pool)?).ok()
    }
}
