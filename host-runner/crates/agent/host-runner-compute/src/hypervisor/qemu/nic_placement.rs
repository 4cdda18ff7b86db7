//! Puts NICs at their requested PCI addresses, so that an imported Linux guest keeps its interface names.
//! No I/O.
//!
//! udev names an interface `ensN` if its PCI slot has the number N, and otherwise `enpBsS` after its bus and
//! slot. i440fx numbers the root bus's slots through ACPI; q35 does not. Firmware numbers the buses in the
//! order of their bridges, so a NIC on bus B needs B bridges, most of them empty.
//! Source: systemd, `src/udev/udev-builtin-net_id.c`.

use api::NicPciAddress;

use super::arguments::CommandLine;
use super::machine_type::Chipset;
use super::pci_slots::{FIRST_BRIDGE_SLOT, PciDevice};
use crate::hypervisor::LaunchConfig;
use crate::state::device_name::device_name;

/// The bridges are functions of as few root bus devices as possible.
const FUNCTIONS_PER_SLOT: usize = 8;
/// Bridges must have distinct chassis numbers. The lower ones are left to other devices.
const FIRST_CHASSIS: usize = 100;

/// What provides a secondary bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bridge {
    /// A conventional PCI bridge, with 32 slots.
    Pci,
    /// A PCIe root port, with only slot 0.
    RootPort { physical_slot: Option<u16> },
}

/// Where the NICs are, and the bridges that lead to them.
#[derive(Debug)]
pub struct NicPlacement {
    /// The bridges of bus 1, bus 2 and so on.
    bridges: Vec<Bridge>,
    /// The bus and slot of each NIC that has a requested address.
    addresses: Vec<Option<(usize, u8)>>,
}

fn bus_id(number: usize) -> String {
    format!("net-bus-{number}")
}

/// Returns the name of the root bus device that has the bridge at `position` as a function.
fn bridge_slot_name(position: usize) -> String {
    device_name("net-bridges", position / FUNCTIONS_PER_SLOT)
}

impl NicPlacement {
    pub fn new(config: &LaunchConfig) -> Self {
        let requested: Vec<Option<NicPciAddress>> = (0..config.nics.len())
            .map(|index| config.requested.nic(index).pci_address)
            .collect();
        let by_bus = || (requested.iter().flatten()).filter(|address| address.physical_slot.is_none());
        let has_pcie = Chipset::requested(&config.requested) != Chipset::I440fx;
        let bridge_of = |bus: u8| {
            let slots = by_bus()
                .filter(|address| address.bus == bus)
                .map(|address| address.slot);
            if has_pcie && slots.eq([0]) {
                Bridge::RootPort { physical_slot: None }
            } else {
                Bridge::Pci
            }
        };
        let last_bus = by_bus().map(|address| address.bus).max().unwrap_or(0);
        let mut bridges: Vec<Bridge> = (1..=last_bus).map(bridge_of).collect();
        let mut place = |address: NicPciAddress| match address.physical_slot {
            None => (usize::from(address.bus), address.slot),
            physical_slot @ Some(_) => {
                bridges.push(Bridge::RootPort { physical_slot });
                (bridges.len(), 0)
            }
        };
        let addresses = requested.iter().map(|address| address.map(&mut place)).collect();
        Self { bridges, addresses }
    }

    /// Returns the NICs and bridges on the root bus. The bridges precede those of all other devices.
    pub fn pci_devices(&self) -> Vec<PciDevice> {
        let nics = self.addresses.iter().enumerate().filter_map(|(index, address)| {
            let name = device_name("net", index);
            match *address {
                None => Some(PciDevice::new(name)),
                Some((0, slot)) => Some(PciDevice::at(name, slot)),
                Some(_) => None,
            }
        });
        let free_slots =
            (FIRST_BRIDGE_SLOT..=u8::MAX).filter(|slot| !self.addresses.contains(&Some((0, *slot))));
        let positions = (0..self.bridges.len()).step_by(FUNCTIONS_PER_SLOT);
        let bridges = (positions.zip(free_slots))
            .map(|(position, slot)| PciDevice::at(bridge_slot_name(position), slot));
        nics.chain(bridges).collect()
    }

    /// Adds the bridges. Call it before [`add_nic`](Self::add_nic).
    pub fn add_bridges(&self, line: &mut CommandLine) {
        let mut has_physical_slots = false;
        for (position, bridge) in self.bridges.iter().enumerate() {
            let Some(slot) = line.hardware.slots.get(&bridge_slot_name(position)).copied() else {
                continue;
            };
            let chassis = FIRST_CHASSIS + position;
            let model = match *bridge {
                // Without a hot-plug controller, slot 0 is usable.
                Bridge::Pci => format!("pci-bridge,chassis_nr={chassis},shpc=off"),
                Bridge::RootPort { physical_slot } => {
                    has_physical_slots |= physical_slot.is_some();
                    format!(
                        "pcie-root-port,chassis={chassis},slot={}",
                        physical_slot.unwrap_or(0)
                    )
                }
            };
            let (id, function) = (bus_id(position + 1), position % FUNCTIONS_PER_SLOT);
            line.option(
                "-device",
                format!("{model},id={id},multifunction=on,addr={slot:#x}.{function}"),
            );
        }
        if has_physical_slots {
            // Linux reads a port's slot number only with native PCIe hot-plug. ACPI hot-plug reports 0.
            line.option("-global", "ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off");
        }
    }

    /// Adds the NIC at `index`. `spec` is its `-device` value without an address.
    pub fn add_nic(&self, line: &mut CommandLine, index: usize, spec: &str) {
        match self.addresses.get(index).copied().flatten() {
            Some((bus, slot)) if bus > 0 => {
                line.option("-device", format!("{spec},bus={},addr={slot:#x}", bus_id(bus)));
            }
            _ => line.device(&device_name("net", index), spec),
        }
    }
}

#[cfg(test)]
mod tests {
    use api::NicHardware;

    use super::*;
    use crate::hypervisor::tests::launch_config;

    fn placement(machine_type: &str, addresses: &[(u8, u8, Option<u16>)]) -> NicPlacement {
        let mut config = launch_config();
        config.nics = vec![config.nics[0].clone(); addresses.len()];
        config.requested.machine_type = Some(machine_type.to_owned());
        let nic = |&(bus, slot, physical_slot): &(u8, u8, Option<u16>)| NicHardware {
            pci_address: Some(NicPciAddress {
                bus,
                slot,
                physical_slot,
            }),
            ..NicHardware::default()
        };
        config.requested.nics = addresses.iter().map(nic).collect();
        NicPlacement::new(&config)
    }

    #[test]
    fn only_a_lone_nic_in_slot_zero_of_q35_gets_a_root_port() {
        let addresses = [(1, 0, None), (3, 0, None), (3, 18, None)];
        let root_port = Bridge::RootPort { physical_slot: None };
        assert_eq!(
            placement("q35", &addresses).bridges,
            [root_port, Bridge::Pci, Bridge::Pci]
        );
        assert_eq!(placement("i440fx", &addresses).bridges, [Bridge::Pci; 3]);
    }

    #[test]
    fn bridges_take_the_lowest_slots_that_no_nic_asks_for() {
        let placement = placement("q35", &[(0, 0, Some(192)), (0, 3, None), (8, 0, None)]);
        assert_eq!(placement.addresses, [Some((9, 0)), Some((0, 3)), Some((8, 0))]);
        assert_eq!(
            placement.pci_devices(),
            [
                PciDevice::at("net-2", 3),
                PciDevice::at("net-bridges", 4),
                PciDevice::at("net-bridges-2", 5)
            ]
        );
    }
}
