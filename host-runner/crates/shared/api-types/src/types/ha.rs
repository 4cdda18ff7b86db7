//! High availability (HA): automatic failover of instances when their host fails.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;

/// Body of `PUT /v1/failover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BeginFailover)]
pub struct EnableHa {
    /// IDs of the three, five or seven hosts that run the cluster store (etcd). They must be on the cluster
    /// network; one may be the witness container instead. HA works while a majority of them is reachable.
    pub machines: Vec<Uuid>,
}

/// HA status of the pool, as seen by one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HostFailover)]
pub struct HaStatus {
    /// State of HA on this host.
    pub state: HaState,
    /// IDs of the hosts that run the cluster store (etcd), and of the witness container if it does.
    pub machines: Vec<Uuid>,
    /// IDs of those among them whose etcd this host can reach, and which currently vote. Absent until checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub voting: Option<Vec<Uuid>>,
    /// ID of the cluster leader. Absent while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub decides: Option<Uuid>,
    /// IDs of the pool's unreachable hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub silent: Vec<Uuid>,
    /// Why HA is not working. Absent if it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
    /// Why this host cannot start the instances that failed over to it, by instance ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<BTreeMap<Uuid, String>>", optional)]
    #[schema(required = false)]
    pub start_failures: BTreeMap<Uuid, String>,
}

/// State of HA on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = FailoverState)]
pub enum HaState {
    /// The cluster store is being set up.
    Preparing,
    /// HA is active.
    Ready,
    /// This host has no quorum. It fences the instances that another host may restart.
    CutOff,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Why HA could not restart an instance now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HaObstacle {
    /// HA is not enabled for the pool.
    NotEnabled,
    /// The host cannot reach a majority of the cluster store.
    NoQuorum,
    /// The replica's host would refuse to start the instance, usually for lack of memory.
    ReplicaCannotStart,
    /// The replica's host has been unreachable for ten minutes.
    ReplicaHostDown,
    /// For ten minutes, so many hosts have been unreachable that too few would remain without this one.
    QuorumAtRisk,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The failover that restarted an instance on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = Recovered)]
pub struct FailoverRecord {
    /// ID of the failed host.
    pub from: Uuid,
    /// When the instance was started on this host.
    pub at: Timestamp,
    /// Point in time of the replica that the instance started from. Later writes are not included.
    pub copied_at: Timestamp,
    /// Seconds of writes lost, from `copied_at` until the failed host was last known to be alive. 0 if all
    /// disks are on shared storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub lost_s: Option<u32>,
    /// Whether the instance has been reinstalled since the failover, and so has new disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_reset: bool,
    /// Whether the host was up, and the storage of one of the instance's disks had failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_storage_failed: bool,
}
