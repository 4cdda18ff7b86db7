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

/// Returns the time base of the real-time clock.
pub fn clock_base(config: &LaunchConfig) -> ClockBase {
    match config.requested.clock {
        Some(clock) => clock,
        None if is_windows(config) => ClockBase::Local,
        None => ClockBase::Utc,
    }
}
