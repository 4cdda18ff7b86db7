//! Translates the boot order into QEMU's `bootindex` properties.

use api::BootDeviceKind;

use crate::hypervisor::LaunchConfig;

/// Boot index of the first CD drive in the default order.
const FIRST_CD_BOOT_INDEX: usize = 100;

/// Returns the boot index of a device, or `None` if the device is not in the boot order or the firmware
/// chooses the order.
pub fn boot_index(config: &LaunchConfig, kind: BootDeviceKind, index: usize) -> Option<u32> {
    // A kernel that QEMU loads takes index 0 and always boots.
    if config.boot.kernel.is_some() {
        return None;
    }
    let mut order = config.requested.boot_order.iter();
    let position = match kind {
        _ if has_explicit_order(config) => {
            order.position(|device| device.kind == kind && usize::from(device.index) == index)?
        }
        // A blank disk falls through to the CD, and an installed OS takes precedence over it. Without
        // indexes the firmware would order disks by bus.
        BootDeviceKind::Disk if !config.cd_media.is_empty() || !config.requested.disks.is_empty() => index,
        BootDeviceKind::Cd => FIRST_CD_BOOT_INDEX + index,
        BootDeviceKind::Disk | BootDeviceKind::Nic | BootDeviceKind::Unknown => return None,
    };
    u32::try_from(position).ok()
}

/// Returns the boot index as a suffix for a `-device` argument. Empty if the device has none.
pub fn boot_property(config: &LaunchConfig, kind: BootDeviceKind, index: usize) -> String {
    boot_index(config, kind, index).map_or_else(String::new, |index| format!(",bootindex={index}"))
}

/// Returns whether the spec lists the devices to boot from, so that the firmware must try no others.
pub fn has_explicit_order(config: &LaunchConfig) -> bool {
    config.boot.kernel.is_none() && !config.requested.boot_order.is_empty()
}
