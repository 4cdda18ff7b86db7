//! What the readers return.

use api_types::{Firmware, ImportEffect, ImportNote, InstanceSpec, Mib, SourceVm, VmFormat};

use crate::location::ForeignFile;

/// Subject of the note about a running backup.
pub(crate) const BACKUP_LOCK: &str = "lock: backup";

/// A VM of another hypervisor, and the instance that it would become.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignVm {
    /// The VM's name on the source.
    pub name: String,
    /// Format of the definition.
    pub format: VmFormat,
    /// The proposed spec. Unless a note blocks the import, it is valid once every disk has a size.
    pub spec: InstanceSpec,
    /// The contents of the spec's disks, in the same order.
    pub disks: Vec<ForeignDisk>,
    /// OVMF's variable store. It may be padded, of another OVMF build, or not created yet.
    pub uefi_variables: Option<ForeignFile>,
    /// The state of swtpm. It may not be created yet.
    pub tpm_state: Option<ForeignFile>,
    /// What changes, what is left behind, and what prevents the import.
    pub notes: Vec<ImportNote>,
    /// If the definition does not state the firmware: the same VM with UEFI instead of BIOS, or the reverse.
    pub with_other_firmware: Option<Box<ForeignVm>>,
}

/// A disk of a [`ForeignVm`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignDisk {
    /// The disk's name on the source, such as `scsi0`.
    pub subject: String,
    /// The disk's content. `None` for a blank disk.
    pub file: Option<ForeignFile>,
    /// Virtual size, if the definition states it. Otherwise the spec's disk has size 0.
    pub size_bytes: Option<u64>,
    /// The files beneath `file`, as far as the definition names them.
    pub backing: BackingChain,
}

/// The backing files that a definition names. The hypervisor prefers them to those in the files' headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackingChain {
    /// From the top down.
    pub files: Vec<ForeignFile>,
    /// Whether the chain ends here. Otherwise it continues as the header of its last file says.
    pub is_complete: bool,
}

impl ForeignVm {
    /// Records the virtual size that the disk at `index` was found to have.
    pub fn set_disk_size(&mut self, index: usize, bytes: u64) {
        if let (Some(disk), Some(spec)) = (self.disks.get_mut(index), self.spec.disks.get_mut(index)) {
            disk.size_bytes = Some(bytes);
            spec.size_mib = Mib::ceil_from_bytes(bytes);
        }
    }

    /// Returns the position of the disk that the guest boots from.
    pub fn boot_disk(&self) -> usize {
        let order = &self.spec.hardware().boot_order;
        let first = order
            .iter()
            .find(|device| device.kind == api_types::BootDeviceKind::Disk);
        first.map_or(0, |device| device.index.into())
    }

    /// Switches to the hardware and notes for `firmware`, unless the definition states the firmware. Returns whether it did.
    pub fn adopt_firmware(&mut self, firmware: Firmware) -> bool {
        let other =
            (self.with_other_firmware).take_if(|other| other.spec.hardware().firmware == Some(firmware));
        let Some(other) = other else {
            return false;
        };
        (self.spec.hardware, self.notes) = (other.spec.hardware, other.notes);
        true
    }

    /// Returns whether the hypervisor is backing the VM up, which locks it without changing its disks.
    pub fn is_being_backed_up(&self) -> bool {
        self.notes.iter().any(|note| note.subject == BACKUP_LOCK)
    }

    /// Returns whether a note prevents the import.
    pub fn is_blocked(&self) -> bool {
        self.notes.iter().any(|note| note.effect == ImportEffect::Blocked)
    }

    /// Converts the VM to its API representation.
    pub fn into_source_vm(self, id: String, data_mib: Option<Mib>) -> SourceVm {
        SourceVm {
            id,
            name: self.name,
            format: self.format,
            spec: Some(self.spec),
            data_mib,
            notes: self.notes,
        }
    }
}
