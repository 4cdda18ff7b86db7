//! Moving a disk to another storage pool of the same host.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// Body of `POST /v1/instances/{id}/disk-move`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct MoveDisk {
    /// Zero-based position of the disk in the instance's spec.
    pub disk: u32,
    /// Name of the target storage pool. Defaults to the host's local disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
    /// Whether the instance's snapshots may be deleted if they cannot be moved, which is the case for a move to
    /// or from Ceph. Other moves keep them regardless.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub delete_snapshots: bool,
}

/// A disk move in progress. Its task has the steps and the progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DiskMoveStatus {
    /// Zero-based position of the disk in the instance's spec.
    pub disk: u32,
    /// Name of the target storage pool. Absent for the host's local disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
}

/// Body of `POST /v1/instances/{id}/disk-deletion`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DeleteDisk {
    /// Position of the disk in the spec, from 0.
    pub disk: u32,
}
