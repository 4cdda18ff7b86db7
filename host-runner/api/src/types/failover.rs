use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;

/// Body of `PUT /v1/failover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeginFailover {
    /// The machines that keep the pool's store, by their ids: three, five or seven that are linked. As long as most of them are there, the pool decides.
    pub machines: Vec<Uuid>,
}

/// Whether the pool starts instances elsewhere by itself when their machine is lost, as one machine sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostFailover {
    /// How it stands.
    pub state: FailoverState,
    /// The machines that keep the pool's store, by their ids.
    pub machines: Vec<Uuid>,
    /// The machine that decides now; absent while none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub decides: Option<Uuid>,
    /// The machines of the pool that are not heard, by their ids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub silent: Vec<Uuid>,
    /// What stands in the way, in words; absent where nothing does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// How a pool's failover stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FailoverState {
    /// The store is being set up.
    Preparing,
    /// The pool decides.
    Ready,
    /// This machine does not reach the store. It ends what may be started elsewhere.
    CutOff,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// Why HA could not restart an instance now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HaObstacle {
    /// HA is not enabled for the pool.
    NotEnabled,
    /// The host does not reach a majority of the cluster store.
    NoQuorum,
    /// The replica's host would refuse to start the instance, usually for lack of memory.
    ReplicaCannotStart,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// How an instance came to its machine when its own was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Recovered {
    /// The machine that was lost.
    pub from: Uuid,
    /// When it was started here.
    pub at: Timestamp,
    /// The moment that its disks show: what was written after that is not here.
    pub copied_at: Timestamp,
    /// How many seconds of writes are missing: from `copied_at` until the failed host's last sign of life. 0 if all disks are on shared storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub lost_s: Option<u32>,
    /// Whether it was reset since: it is here for the same reason, and has new disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_reset: bool,
}
