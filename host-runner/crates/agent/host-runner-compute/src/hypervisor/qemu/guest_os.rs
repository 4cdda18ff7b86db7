//! Hardware defaults that follow from the guest's operating system.

use api::{ClockBase, GuestOs};

use crate::hypervisor::LaunchConfig;
use crate::sys::architecture::is_arm;

/// Returns whether disks and NICs default to emulated models. The spec's `os` overrides the image.
pub fn lacks_virtio(config: &LaunchConfig) -> bool {
    match config.requested.os {
        // ARM's firmware cannot boot from the emulated models.
        _ if is_arm() => false,
        Some(GuestOs::Linux) => false,
        Some(GuestOs::Windows | GuestOs::Other | GuestOs::Unknown) => true,
        None => config.boot.needs_emulated_devices,
    }
}

/// Returns whether the spec says that the guest is Windows.
pub fn is_windows(config: &LaunchConfig) -> bool {
    config.requested.os == Some(GuestOs::Windows)
}

/// Returns whether the real-time clock is in the host's local time.
pub fn has_local_clock(config: &LaunchConfig) -> bool {
    (config.requested.clock).map_or_else(|| is_windows(config), |clock| clock == ClockBase::Local)
}
