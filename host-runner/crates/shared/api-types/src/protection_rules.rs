//! What backups and replicas depend on, as both the agents and the recovery report judge it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::HostInfo;

/// The hosts that a backup repository depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepositoryReach {
    /// It is on a server outside the pool.
    Remote,
    /// This host stores it for the others.
    Hosted(Uuid),
    /// It is in a folder that each of these hosts has.
    Folder(BTreeSet<Uuid>),
}

impl RepositoryReach {
    /// Returns whether the hosts that pass `is_available` suffice to open the repository.
    pub fn is_within(&self, is_available: impl Fn(Uuid) -> bool) -> bool {
        match self {
            Self::Remote => true,
            Self::Hosted(host) => is_available(*host),
            Self::Folder(hosts) => hosts.iter().copied().any(is_available),
        }
    }
}

/// What speaks against a host as the place of a replica. The members are in order of weight, so the best host has the
/// least value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaHostDrawbacks {
    /// It is about to go down.
    pub is_draining: bool,
    /// An instance that failed over to it would no longer be backed up.
    pub stores_backups: bool,
    /// It may be taken away.
    pub is_portable: bool,
}

impl ReplicaHostDrawbacks {
    /// Judges a host. `backup_targets` are the hosts that store the backups of the others.
    pub fn of(host: &HostInfo, backup_targets: &BTreeSet<Uuid>) -> Self {
        Self {
            is_draining: host.draining == Some(true),
            stores_backups: backup_targets.contains(&host.id),
            is_portable: host.portable,
        }
    }
}
