//! HA state in the cluster store. The serialized form is what agents of every version read from etcd.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The owner of an HA-protected instance: a host under one of its epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaOwner {
    /// The host's ID.
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// The host's epoch, which is distinct from an instance's ownership epoch.
    pub epoch: u64,
}

/// The cluster store entry of an HA-protected instance. `T` is the caller's type for a point in time, which the
/// rules only pass on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaInstance<T> {
    /// The instance's name.
    pub name: String,
    /// The only host that may run the instance.
    pub owner: HaOwner,
    /// The host that stores its replica.
    #[serde(rename = "copy")]
    pub replica_host: Uuid,
    /// The time of the replica's checkpoint.
    #[serde(rename = "copied_at")]
    pub replicated_at: T,
    /// The replication interval. 0 means synchronous.
    pub every_minutes: u32,
    /// The mirror through which a synchronous replica has received every acknowledged write. `None` while the
    /// replica is stale. An older agent that rewrites the entry drops this member, which errs on the safe side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_sync: Option<Uuid>,
    /// The ownership epoch, as recorded by the owner. A host with a higher one takes precedence.
    #[serde(rename = "moves", default)]
    pub ownership_epoch: u32,
    /// The host that failed, while the instance is waiting to start from its replica.
    #[serde(rename = "lost", default, skip_serializing_if = "Option::is_none")]
    pub failed_host: Option<Uuid>,
    /// Whether `failed_host` is up, and has given the instance up because its storage has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_storage_failed: bool,
    /// The hosts that can start the instance from its own disks on shared storage, without a replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_hosts: Vec<Uuid>,
}

impl<T> HaInstance<T> {
    /// Returns whether a failover must keep every acknowledged write.
    pub fn is_synchronous(&self) -> bool {
        self.every_minutes == 0
    }

    /// Returns whether the replica is synchronous but may lack acknowledged writes. Only a person may start it.
    pub fn is_replica_stale(&self) -> bool {
        self.is_synchronous() && self.in_sync.is_none()
    }
}

/// A value in the cluster store, with its etcd revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<V> {
    /// The parsed value.
    pub value: V,
    /// The revision of its last modification.
    pub revision: i64,
}

/// The HA state at one revision of the cluster store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterState<T> {
    /// Each host's epoch.
    pub epochs: BTreeMap<Uuid, u64>,
    /// The revision of each host's latest heartbeat.
    pub heartbeats: BTreeMap<Uuid, i64>,
    /// The failover delay that each host has announced last.
    pub failover_delays: BTreeMap<Uuid, Versioned<std::time::Duration>>,
    /// Hosts that cannot be voting members.
    pub client_only_hosts: BTreeSet<Uuid>,
    /// The HA-protected instances.
    pub instances: BTreeMap<Uuid, Versioned<HaInstance<T>>>,
    /// Instances whose entries this version cannot parse. This host must not run them.
    pub unparsable: BTreeSet<Uuid>,
}
