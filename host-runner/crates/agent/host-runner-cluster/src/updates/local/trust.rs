//! The hosts whose agent this host may install.
//!
//! Installing an agent runs its code as root. Membership in the pool is not enough to allow that, because anyone
//! who can open the agent's socket can add a computer of their own to the pool. No API request writes this list:
//! root does, with `host-runner update trust`.

use std::collections::BTreeMap;
use std::path::Path;

use api::PoolMember;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "update-sources.json";
const FORMAT_VERSION: u32 = 1;

/// The trusted hosts, each pinned to the certificate that it had when root trusted it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TrustedSources {
    version: u32,
    /// Certificate fingerprints, by host ID.
    certificates: BTreeMap<Uuid, String>,
}

impl TrustedSources {
    /// Trusts exactly those of `members` that are on the cluster network.
    pub fn new<'a>(members: impl IntoIterator<Item = &'a PoolMember>) -> Self {
        let pin = |member: &PoolMember| Some((member.machine, member.link.as_ref()?.certificate.clone()));
        Self {
            version: FORMAT_VERSION,
            certificates: members.into_iter().filter_map(pin).collect(),
        }
    }

    fn file(state_dir: &Path) -> StateFile<Self> {
        StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::HostSpecific,
        )
    }

    /// Reads the list. A missing or unreadable file trusts nobody.
    pub(super) fn load(state_dir: &Path) -> Self {
        Self::file(state_dir).load().ok().flatten().unwrap_or_default()
    }

    /// Replaces the stored list.
    pub fn save(&self, state_dir: &Path) -> Result<(), FileError> {
        Self::file(state_dir).save(self)
    }

    /// Returns whether the member is trusted and still has the pinned certificate.
    pub(super) fn contains(&self, member: &PoolMember) -> bool {
        let pinned = self.certificates.get(&member.machine);
        (member.link.as_ref()).is_some_and(|link| pinned == Some(&link.certificate))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn member(id: u128, certificate: &str) -> PoolMember {
        serde_json::from_value(json!({
            "machine": Uuid::from_u128(id), "generation": 1, "number": 1, "name": "atlas",
            "joined_at": "2026-01-01T00:00:00Z", "link": {"key": "", "certificate": certificate, "port": 7766},
        }))
        .unwrap()
    }

    #[test]
    fn trust_covers_neither_new_members_nor_replaced_certificates() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!TrustedSources::load(dir.path()).contains(&member(1, "aa")));
        TrustedSources::new([&member(1, "aa")]).save(dir.path()).unwrap();
        let sources = TrustedSources::load(dir.path());
        assert!(sources.contains(&member(1, "aa")));
        assert!(!sources.contains(&member(1, "bb")));
        assert!(!sources.contains(&member(2, "aa")));
    }
}
