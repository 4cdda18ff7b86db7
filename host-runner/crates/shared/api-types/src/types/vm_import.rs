//! Import of VMs from other hypervisors and from files.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{InstanceSpec, Mib};

/// Where the VMs to import are. Body of `POST /v1/imports/scan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ImportSource {
    /// Kind of source.
    pub kind: ImportSourceKind,
    /// The server that has the VMs or files. If absent, they are on the importing host itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub server: Option<SourceServer>,
    /// For `files`: the absolute path of a file, or of a folder with such files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub path: Option<String>,
    /// For `upload`: the ID under which the files were uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upload: Option<Uuid>,
}

/// Kind of an import source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ImportSourceKind {
    /// A Proxmox VE node.
    Proxmox,
    /// A libvirt host.
    Libvirt,
    /// A VMware ESXi host.
    Esxi,
    /// Files: OVA, OVF, `.vmx`, vzdump `.vma`, Proxmox `.conf`, libvirt XML or VHDX.
    Files,
    /// Such files, uploaded to the importing host.
    Upload,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An SSH server that the importing host reads from.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SourceServer {
    /// Host name or IP address.
    pub address: String,
    /// SSH port. Defaults to 22.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// User name.
    pub user: String,
    /// Password, which the host keeps only in memory. If absent, the host logs in with its import key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub password: Option<String>,
    /// SHA-256 fingerprint of the server's host key. If it is absent or differs, the host sends no credentials,
    /// and the error has the server's fingerprint in `details.fingerprint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fingerprint: Option<String>,
}

impl fmt::Debug for SourceServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceServer")
            .field("address", &self.address)
            .field("port", &self.port)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// The key with which a host logs in to import sources. Response of `GET /v1/imports/key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ImportKey {
    /// The public key, as a line for `authorized_keys`.
    pub public_key: String,
}

/// A VM on an import source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SourceVm {
    /// Identifies the VM within its source.
    pub id: String,
    /// The VM's name on the source.
    pub name: String,
    /// Format of the VM's definition.
    pub format: VmFormat,
    /// The proposed spec of the instance. `null` if the definition cannot be read.
    pub spec: Option<InstanceSpec>,
    /// Amount of data to copy, if known.
    pub data_mib: Option<Mib>,
    /// What changes, what is left behind, and what prevents the import. Everything else carries over.
    pub notes: Vec<ImportNote>,
}

impl SourceVm {
    /// Returns whether nothing prevents the import.
    pub fn can_import(&self) -> bool {
        self.spec.is_some() && self.notes.iter().all(|note| note.effect != ImportEffect::Blocked)
    }
}

/// Format of a VM definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum VmFormat {
    /// A Proxmox VE configuration.
    Proxmox,
    /// A vzdump backup.
    Vma,
    /// A libvirt domain.
    Libvirt,
    /// A VMware `.vmx` file.
    Vmx,
    /// An OVF descriptor or an OVA archive.
    Ovf,
    /// A Hyper-V disk. The spec's firmware selects the generation: BIOS for 1 and UEFI for 2.
    Vhdx,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What an import does with one part of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ImportNote {
    /// The outcome for that part.
    pub effect: ImportEffect,
    /// Which part.
    pub topic: ImportTopic,
    /// The part's name on the source, such as `scsi1` or `hostpci0`. May be empty.
    pub subject: String,
    /// The reason, and what the user can do about it.
    pub message: String,
}

/// The outcome of an import for one part of a VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ImportEffect {
    /// The part carries over, although the spec does not show it.
    Kept,
    /// The part is replaced by a similar one.
    Changed,
    /// The part is left behind.
    Dropped,
    /// The part prevents the import.
    Blocked,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The part of a VM that a note is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ImportTopic {
    /// The definition file as a whole.
    Definition,
    /// The VM is running, suspended or locked.
    PowerState,
    /// The name.
    Name,
    /// CPU model, count or topology.
    Cpu,
    /// Memory.
    Memory,
    /// Firmware or machine type.
    Firmware,
    /// The UEFI variable store.
    UefiVariables,
    /// The TPM and its state.
    Tpm,
    /// A disk or its controller.
    Disk,
    /// A CD drive or its medium.
    Cd,
    /// A NIC or its network.
    Network,
    /// Snapshots.
    Snapshots,
    /// A passed-through or other device.
    Device,
    /// Any other setting.
    Setting,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Body of `PUT /v1/imports/{id}`, where `id` becomes the instance's ID. Repeating the request resumes an
/// interrupted import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StartImport {
    /// Where the VM is.
    pub source: ImportSource,
    /// The VM's [`id`](SourceVm::id).
    pub vm: String,
    /// Spec of the instance. Defaults to the proposed one. It must have all of the VM's disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub spec: Option<InstanceSpec>,
    /// What to do once the disks are copied.
    #[serde(default)]
    #[schema(required = false)]
    pub then: AfterImport,
}

/// What happens to an instance once it is imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AfterImport {
    /// It stays stopped.
    #[default]
    StayStopped,
    /// It gets a snapshot, and starts with all NICs disconnected.
    TestBoot,
    /// It starts.
    Start,
}

/// Position of a chunk within an uploaded file. Query parameters of
/// `POST /v1/imports/uploads/{upload}/{file}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ImportChunk {
    /// Byte offset of the chunk.
    pub at: u64,
    /// File size, in bytes.
    pub total: u64,
}

/// A file of an upload. `GET /v1/imports/uploads/{upload}` lists them, so that a client can resume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UploadedFile {
    /// File name.
    pub name: String,
    /// Number of bytes received.
    #[ts(type = "number")]
    pub received: u64,
    /// File size, in bytes.
    #[ts(type = "number")]
    pub total: u64,
}

/// Returns whether the file `name` is a Hyper-V checkpoint of the file `disk` in the same folder: `NAME_GUID.avhdx`
/// for `NAME.vhdx`. Such a disk lacks everything written since the checkpoint, and nothing in it tells.
pub fn is_checkpoint_of(name: &str, disk: &str) -> bool {
    let (name, disk) = (name.to_lowercase(), disk.to_lowercase());
    let guid = || {
        let stem = disk.strip_suffix(".vhdx").or(disk.strip_suffix(".vhd"))?;
        let checkpoint = name.strip_suffix(".avhdx").or(name.strip_suffix(".avhd"))?;
        checkpoint.strip_prefix(stem)?.strip_prefix('_')
    };
    guid().is_some_and(|guid| Uuid::try_parse(guid).is_ok())
}

/// Why a disk with a [checkpoint](is_checkpoint_of) is refused, and the remedy.
pub const CHECKPOINT_REFUSAL: &str = "the disk has a checkpoint, and lacks everything written since; delete the VM's \
    checkpoints in Hyper-V Manager, and wait for the merge";
