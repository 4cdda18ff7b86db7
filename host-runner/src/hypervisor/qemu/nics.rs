//! QEMU's arguments for the guest's NICs.

use api::PortForward;

use super::arguments::CommandLine;
use super::pci_slots::PciDevice;
use crate::hypervisor::{GuestNic, LaunchConfig};
use crate::network::forward_listen_address;
use crate::state::device_name::device_name;

/// NIC model for guests with VirtIO drivers.
const VIRTIO_NET: &str = "virtio-net-pci";

/// Returns the devices that need a PCI slot.
pub fn pci_devices(config: &LaunchConfig) -> Vec<PciDevice> {
    let names = (0..config.nics.len()).map(|index| device_name("net", index));
    names.map(PciDevice::new).collect()
}

/// Adds all NICs.
pub fn add_nics(line: &mut CommandLine, config: &LaunchConfig) {
    for (index, nic) in config.nics.iter().enumerate() {
        // Port forwards apply only to the first NIC.
        let ports = if index == 0 { config.ports.as_slice() } else { &[] };
        let model = if config.boot.needs_emulated_devices {
            "e1000e"
        } else {
            VIRTIO_NET
        };
        add_nic(line, &device_name("net", index), model, nic, ports);
    }
}

/// Adds a NIC backed by its tap device or by a private user-mode network.
fn add_nic(line: &mut CommandLine, name: &str, model: &str, nic: &GuestNic, ports: &[PortForward]) {
    use std::fmt::Write as _;
    if let Some(tap) = &nic.tap {
        line.option(
            "-netdev",
            format!("tap,id={name},ifname={},script=no,downscript=no", tap.name),
        );
        // Advertise the MTU through the device, because not every guest requests it over DHCP.
        let mtu = if model == VIRTIO_NET {
            format!(",host_mtu={}", tap.mtu)
        } else {
            String::new()
        };
        line.device(
            name,
            &format!("{model},netdev={name},romfile=,mac={}{mtu}", nic.mac),
        );
        return;
    }
    let mut backend = format!("user,id={name}");
    for PortForward {
        guest, host, open, ..
    } in ports
    {
        let address = forward_listen_address(*open);
        // Writing to a String cannot fail.
        let _ = write!(backend, ",hostfwd=tcp:{address}:{host}-:{guest}");
    }
    line.option("-netdev", backend);
    // No option ROM: guests never boot from the network, and the ROM is in a separate package.
    line.device(name, &format!("{model},netdev={name},romfile=,mac={}", nic.mac));
}
