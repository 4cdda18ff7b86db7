//! PCIe root ports for disk hot-plug, which the root bus does not support.

use api::DiskBus;

use super::arguments::CommandLine;
use super::machine_type::Chipset;
use super::pci_slots::PciDevice;
use super::{display, drive_ports};
use crate::hypervisor::LaunchConfig;

/// Name of the slot whose functions are the root ports.
const ROOT_PORTS_ID: &str = "ports";
const ROOT_PORT_COUNT: u8 = 4;

/// Returns how many disks can be hot-plugged. That takes PCIe, a full OS that detects them, and VirtIO as the
/// bus that a new disk would have after a restart.
pub fn root_port_count(config: &LaunchConfig) -> u8 {
    let is_supported = Chipset::requested(&config.requested) != Chipset::I440fx
        && display::may_have_agent(config)
        && drive_ports::disk_bus(config, config.disks.len()) == DiskBus::Virtio;
    if is_supported { ROOT_PORT_COUNT } else { 0 }
}

/// Returns the device ID of a root port.
pub fn root_port_id(number: u8) -> String {
    format!("port-{number}")
}

/// Returns the root ports' device, if the guest has any.
pub fn pci_device(config: &LaunchConfig) -> Option<PciDevice> {
    (root_port_count(config) > 0).then(|| PciDevice::bridge(ROOT_PORTS_ID))
}

pub fn add_root_ports(line: &mut CommandLine, config: &LaunchConfig) {
    let Some(slot) = line.hardware.slots.get(ROOT_PORTS_ID).copied() else {
        return;
    };
    for number in 0..root_port_count(config) {
        let (name, chassis) = (root_port_id(number), number + 1);
        let address = format!("multifunction=on,addr={slot:#x}.{number}");
        line.option(
            "-device",
            format!("pcie-root-port,id={name},chassis={chassis},{address}"),
        );
    }
}
