//! Collects the virtual hardware that this host can provide.

use api::{Firmware, HardwareSupport};

use crate::hypervisor::qemu;

/// Inspects the installed firmware and programs.
pub async fn inspect(accelerated: bool) -> HardwareSupport {
    HardwareSupport {
        firmware: std::iter::once(Firmware::Bios)
            .chain(qemu::has_uefi().then_some(Firmware::Uefi))
            .collect(),
        tpm: false,
        cpu_models: qemu::cpu_models(accelerated).await,
        devices: Vec::new(),
        shared_folders: Vec::new(),
    }
}
