//! Proposes a VM for a bare Hyper-V disk. Hyper-V's own definition (`.vmcx`) is an undocumented binary format.

use api_types::{Firmware, ImportTopic, NicModel, VmFormat};

use crate::draft::{Controller, Disk, Draft, Network, Nic};
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location, is_file_name};
use crate::vm::ForeignVm;

/// The minimum for Windows 11.
const VCPUS: u64 = 2;
const MEMORY_BYTES: u64 = 4 << 30;

/// Generation of a Hyper-V VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generation {
    /// BIOS and IDE.
    One,
    /// UEFI and Hyper-V's own SCSI controller.
    Two,
}

/// Proposes a VM that boots from the disk `file_name`.
pub fn propose(file_name: &str, generation: Generation) -> Result<ForeignVm, FormatError> {
    let other = match generation {
        Generation::One => Generation::Two,
        Generation::Two => Generation::One,
    };
    Ok(ForeignVm {
        with_other_firmware: Some(Box::new(propose_generation(file_name, other)?)),
        ..propose_generation(file_name, generation)?
    })
}

fn propose_generation(file_name: &str, generation: Generation) -> Result<ForeignVm, FormatError> {
    let (stem, extension) = file_name
        .rsplit_once('.')
        .filter(|_| is_file_name(file_name))
        .ok_or_else(|| FormatError::invalid("the file name", file_name, "a name such as disk.vhdx"))?;
    let mut draft = Draft::new(VmFormat::Vhdx, stem);
    draft.vcpus = VCPUS;
    draft.memory_bytes = MEMORY_BYTES;
    let controller = match generation {
        Generation::One => Controller::Ide,
        Generation::Two => {
            draft.firmware = Firmware::Uefi;
            Controller::Unavailable("Hyper-V SCSI".to_owned())
        }
    };
    let file = ForeignFile {
        location: Location::Relative(file_name.to_owned()),
        format: DiskFormat::from_name(extension),
    };
    draft.disks.push(Disk::new(file_name, controller, Some(file)));
    draft
        .nics
        .push(Nic::new("", NicModel::E1000e, Network::bridge("")));
    draft.notes.changed(
        ImportTopic::Definition,
        "",
        "A disk does not record the VM's settings. Check the generation (BIOS for 1, UEFI for 2), vCPUs, memory, \
         operating system and MAC address. If the VM had a TPM, have the BitLocker recovery key ready.",
    );
    if ["avhdx", "avhd"]
        .iter()
        .any(|checkpoint| extension.eq_ignore_ascii_case(checkpoint))
    {
        draft.notes.blocked(
            ImportTopic::Snapshots,
            file_name,
            "The file is a checkpoint, which holds only changes. Delete the VM's checkpoints in Hyper-V Manager, \
             wait for the merge, and import the .vhdx file.",
        );
    } else {
        draft.notes.dropped(
            ImportTopic::Snapshots,
            file_name,
            "A disk does not record whether its VM has checkpoints. If it has, everything written since the oldest \
             one is missing. Delete them in Hyper-V Manager and wait for the merge before you copy the disk.",
        );
    }
    Ok(draft.finish())
}
