//! Export of instances to the formats of other hypervisors.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::Task;

/// Number of hours for which a host keeps the files of an export that nobody deletes.
pub const EXPORT_RETENTION_HOURS: u64 = 24;

/// Maximum size of one chunk of an exported file. It can be sent within a minute at 1 Mbit/s.
pub const EXPORT_CHUNK_BYTES: usize = 4 << 20;

/// Format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ExportFormat {
    /// One OVA archive, for VMware, VirtualBox and Proxmox VE.
    Ova,
    /// A libvirt domain XML with qcow2 disks, UEFI variables and TPM state.
    Libvirt,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Body of `PUT /v1/instances/{id}/exports/{export}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StartExport {
    /// Format of the files.
    pub format: ExportFormat,
    /// The snapshot whose disks are exported. If absent, the instance must be stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub snapshot: Option<Uuid>,
    /// The absolute path of the directory in which libvirt will find the files. Defaults to
    /// `/var/lib/libvirt/images`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub libvirt_dir: Option<String>,
    /// Whether the files are downloaded at once. The host then writes no qcow2 files, but reads the instance's disks
    /// during the download, and ends the export after an hour without one. Absent means false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub direct: bool,
}

/// An export on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceExport {
    /// The task that writes the files.
    pub task: Task,
    /// The files. Empty until the task has succeeded.
    pub files: Vec<ExportFile>,
    /// What the files do not carry, or what needs a manual step.
    pub caveats: Vec<ExportCaveat>,
}

/// A file of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ExportFile {
    /// File name, of `a-z`, `0-9`, `-` and `.`.
    pub name: String,
    /// File size, in bytes.
    #[ts(type = "number")]
    pub size_bytes: u64,
}

/// Query parameters of `GET /v1/instances/{id}/exports/{export}/content`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ExportChunk {
    /// File name.
    pub file: String,
    /// Byte offset of the chunk.
    pub at: u64,
}

/// A part of an instance that an export does not carry as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ExportCaveat {
    /// The UEFI variables are left behind.
    UefiVariables,
    /// The TPM's state is left behind.
    TpmState,
    /// The TPM's state must be copied to libvirt's directory.
    TpmInstallation,
    /// Disks move to a controller that other hypervisors have.
    DiskBus,
    /// NICs change to a model that other hypervisors have.
    NicModel,
    /// The networks must be mapped to those of the other hypervisor.
    Networks,
    /// The CD drives are empty.
    CdMedia,
    /// Passed-through devices and shared folders are left behind.
    Devices,
    /// Snapshots are left behind.
    Snapshots,
    /// The guest no longer gets its cloud-init settings.
    CloudInit,
    /// Rate limits are left behind.
    Limits,
    /// Detached disks are separate files, which the VM does not use.
    DetachedDisks,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for ExportCaveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UefiVariables => {
                "an OVA has no UEFI variables; if the guest stops in the UEFI shell, add its boot entry again"
            }
            Self::TpmState => {
                "an OVA has no TPM state; suspend BitLocker first, or have the recovery key ready"
            }
            Self::TpmInstallation => {
                "before the first start, copy tpm2-00.permall to the directory that the XML names"
            }
            Self::DiskBus => "the disks move to a SATA controller; the guest needs its driver",
            Self::NicModel => "the NICs become Intel e1000; the guest needs its driver",
            Self::Networks => {
                "choose each NIC's network and VLAN on the other hypervisor; port forwards are not exported"
            }
            Self::CdMedia => "the CD drives are empty; insert the CDs again",
            Self::Devices => "passed-through devices and shared folders are not exported; attach them again",
            Self::Snapshots => "snapshots are not included; export one separately to keep it",
            Self::CloudInit => {
                "the guest gets no cloud-init settings; to keep its present ones, create \
                 /etc/cloud/cloud-init.disabled in it first"
            }
            Self::DetachedDisks => "detached disks are separate files, which the exported VM does not use",
            Self::Limits => "rate limits are not exported; set them again",
            Self::Unknown => "a part that this version does not know is not exported",
        })
    }
}

/// How far an export has come on its way to a local folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ExportProgress {
    /// The current stage.
    pub stage: ExportStage,
    /// Progress of the stage, from 0 to 100.
    pub percent: u8,
    /// Names of the files. Empty while the host writes them.
    pub files: Vec<String>,
    /// What the files do not carry, or what needs a manual step.
    pub caveats: Vec<ExportCaveat>,
}

/// A stage of saving an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ExportStage {
    /// The host writes the files.
    Converting,
    /// The files are copied to the local folder.
    Downloading,
    /// The files are complete, and deleted from the host.
    Saved,
}
