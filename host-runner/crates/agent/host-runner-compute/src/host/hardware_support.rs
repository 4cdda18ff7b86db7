//! Collects the virtual hardware that this host can provide.

use std::path::Path;

use api::{HardwareSupport, HostInfo, HostLanNetwork};

use crate::hypervisor::passthrough::{HostDevices, SharedFolders};
use crate::hypervisor::qemu;
use crate::network::list_uplinks;
use crate::sys::fs::FileError;

/// Inspects the installed firmware and programs. [`with_current_passthrough`] adds the rest.
pub async fn inspect(accelerated: bool) -> HardwareSupport {
    let entries = qemu::cpu_models(accelerated).await.into_iter();
    let (cpu_features, cpu_models) = entries.partition(|entry| entry.starts_with('+'));
    HardwareSupport {
        firmware: qemu::firmware_kinds(),
        tpm: qemu::has_tpm(),
        cpu_models,
        cpu_features,
        ..HardwareSupport::default()
    }
}

/// Returns the facts with the host's current devices and shared folders, which can change at any time.
pub fn with_current_passthrough(mut facts: HostInfo, state_dir: &Path) -> HostInfo {
    fn or_empty<T>(list: Result<Vec<T>, FileError>) -> Vec<T> {
        list.inspect_err(|error| {
            tracing::warn!(
                error = error as &dyn std::error::Error,
                "cannot list the devices or shared folders"
            );
        })
        .unwrap_or_default()
    }
    if let Some(support) = &mut facts.hardware {
        support.devices = or_empty(HostDevices::new(state_dir).list());
        support.shared_folders = or_empty(SharedFolders::new(state_dir).list());
    }
    facts
}

/// Returns the facts with the host's current interfaces, and those of the `assigned` networks whose interface it has.
pub fn with_lan_networks(mut facts: HostInfo, mut assigned: Vec<HostLanNetwork>) -> HostInfo {
    if let Some(support) = &mut facts.hardware {
        support.lan_interfaces = list_uplinks();
        assigned.retain(|network| support.lan_interfaces.contains(&network.interface));
        support.lan_networks = assigned;
    }
    facts
}
