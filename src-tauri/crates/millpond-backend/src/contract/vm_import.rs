//! Contract types for importing VMs.

use api::{ApiError, ImportSourceKind, InstanceSpec, Mib, StartImport, Task};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

/// An SSH server that VMs were listed on. It has no member for a password, so none can be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct SavedImportServer {
    pub kind: ImportSourceKind,
    pub address: String,
    pub port: u16,
    pub user: String,
    /// Fingerprint of the host key that the user confirmed.
    pub fingerprint: String,
}

/// The files on this computer that may belong to a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LocalVmFiles {
    /// The folder that contains the files.
    pub folder: String,
    /// Sorted by name.
    pub files: Vec<LocalVmFile>,
}

/// A VM definition, archive or disk on this computer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LocalVmFile {
    pub name: String,
    pub size_mib: Mib,
    /// Whether the user chose this file, or a chosen file refers to it.
    pub is_needed: bool,
}

/// State of an upload of VM files to a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ImportUpload {
    /// The `upload` of an [`ImportSource`](api::ImportSource).
    pub id: Uuid,
    pub sent_mib: Mib,
    pub total_mib: Mib,
    pub is_complete: bool,
}

/// A VM to place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct PlannedImport {
    /// ID of the future instance.
    pub id: Uuid,
    pub spec: InstanceSpec,
    /// If absent, the best host is assumed.
    pub host: Option<Uuid>,
}

/// A request to evaluate hosts for VMs that are not imported yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct ImportPlacementRequest {
    /// Imports in progress, whose resources count as allocated.
    pub running: Vec<PlannedImport>,
    pub vms: Vec<PlannedImport>,
    /// The hosts that can read the source.
    pub hosts: Vec<Uuid>,
    /// Whether each VM's resources count as allocated for the VMs after it.
    pub is_cumulative: bool,
}

/// The import of a VM, and the host that is to get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct PlacedImport {
    pub host: Uuid,
    /// ID of the future instance.
    pub id: Uuid,
    pub request: StartImport,
}

/// Whether an import has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum ImportOutcome {
    Started { task: Box<Task> },
    Failed { error: ApiError },
}
