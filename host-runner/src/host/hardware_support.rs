//! Collects the virtual hardware that this host can provide.

use api::HardwareSupport;

use crate::hypervisor::qemu;

/// Inspects the installed firmware and programs.
pub async fn inspect(accelerated: bool) -> HardwareSupport {
    HardwareSupport {
        firmware: qemu::firmware_kinds(),
        tpm: qemu::has_tpm(),
        cpu_models: qemu::cpu_models(accelerated).await,
        devices: Vec::new(),
        shared_folders: Vec::new(),
    }
}
