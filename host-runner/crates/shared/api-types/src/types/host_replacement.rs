//! Replacing a failed or retiring host, and recovering from the permanent loss of quorum.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::protection::ProtectionLoss;
use crate::ApiError;

/// Body of `PUT /v1/host-replacement` and of its preview.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplaceHost {
    /// ID of the host to replace. It may have been removed from the pool already.
    pub host: Uuid,
    /// Confirms that the host, if it is unreachable, is powered off for good.
    #[serde(default)]
    #[schema(required = false)]
    pub force: bool,
}

/// What replacing a host would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplacementPreview {
    /// Whether the host responds. Only then can its instances migrate, and its stored backups be copied.
    pub is_reachable: bool,
    /// Names of the instances that migrate off the host.
    pub migrations: Vec<String>,
    /// The instances that continue from their replicas.
    pub failovers: Vec<PendingFailover>,
    /// Names of the instances whose replica is on the host.
    pub replicas: Vec<String>,
    /// Names of the backup jobs whose target is the host.
    pub backup_jobs: Vec<String>,
    /// Whether the new host becomes a voting host in its place.
    pub moves_vote: bool,
    /// What the replacement takes from the instances' protection, the gravest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ProtectionLoss>>", optional)]
    #[schema(required = false)]
    pub losses: Vec<ProtectionLoss>,
    /// Why the replacement cannot start.
    pub obstacle: Option<ApiError>,
}

/// An instance of a failed host that can continue from a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PendingFailover {
    /// Name of the instance.
    pub name: String,
    /// Point in time of the replica's data.
    pub taken_at: Timestamp,
    /// Time of the instance's last backup, if that has newer data than the replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub newer_backup_at: Option<Timestamp>,
}

/// Body of `POST /v1/failover/recovery`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoverQuorum {
    /// IDs of the hosts that are powered off for good. They must include every unreachable voting host.
    pub failed: Vec<Uuid>,
}
