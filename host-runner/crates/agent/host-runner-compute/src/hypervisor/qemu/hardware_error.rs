//! Why a host cannot provide a guest's hardware, and the remedy.

use api::HypervisorKind;

use super::machine_type::Chipset;
use super::package::package;
use crate::hypervisor::HypervisorError;

/// Why this host cannot provide the requested hardware.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HardwareError {
    #[error("the installed QEMU has no {} machine type", .0.name())]
    NoMachineType(Chipset),
    #[error("the host does not support the CPU model {0}")]
    UnsupportedCpuModel(String),
    #[error("PCI slot {slot} is taken by the chipset or by another device")]
    PciSlotTaken { slot: u8 },
    #[error("it has more devices than PCI slots")]
    PciBusFull,
    #[error("it has more disks and CD drives than {bus} ports")]
    TooManyDrives { bus: &'static str },
    #[error("the q35 machine type has no IDE controller")]
    NoIdeController,
}

impl From<HardwareError> for HypervisorError {
    fn from(error: HardwareError) -> Self {
        let remedy = match error {
            HardwareError::NoMachineType(_) => package().install_hint,
            HardwareError::UnsupportedCpuModel(_) => {
                "choose another CPU model, clear it to use the pool's default, or use another host"
            }
            HardwareError::PciSlotTaken { .. } => "change or clear the NIC's PCI address",
            HardwareError::PciBusFull | HardwareError::TooManyDrives { .. } => {
                "remove a device, or move disks to the SCSI bus"
            }
            HardwareError::NoIdeController => "use the i440fx machine type, or move the disk to the SATA bus",
        };
        Self::Unavailable {
            hypervisor: HypervisorKind::Qemu,
            reason: error.to_string(),
            remedy: remedy.to_owned(),
        }
    }
}
