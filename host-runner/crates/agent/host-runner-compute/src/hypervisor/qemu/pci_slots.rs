//! Assigns slots on the guest's root PCI bus. No I/O.

use std::collections::BTreeMap;

use super::hardware_error::HardwareError;
use super::machine_type::Chipset;

/// Lowest slot of a bridge. Firmware numbers buses in slot order, and the bridges that give an imported NIC
/// its bus number are reserved from this slot upwards, so no other bridge may precede them.
pub const FIRST_BRIDGE_SLOT: u8 = 3;

/// The slot of each device, by device name.
pub type PciSlots = BTreeMap<String, u8>;

/// A device on the root bus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PciDevice {
    /// Name under which the slot is persisted.
    pub name: String,
    placement: Placement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placement {
    Any,
    Bridge,
    /// In a higher slot than the preceding devices of this series.
    Ordered(&'static str),
    Reserved(u8),
}

impl PciDevice {
    /// A device that keeps the slot it first got.
    pub fn new(name: impl Into<String>) -> Self {
        Self::with_placement(name, Placement::Any)
    }

    /// Like [`new`](Self::new), for a bridge or root port.
    pub fn bridge(name: impl Into<String>) -> Self {
        Self::with_placement(name, Placement::Bridge)
    }

    /// One of a series of devices that the guest names in slot order, such as `vda` and `vdb`.
    pub fn ordered(name: impl Into<String>, series: &'static str) -> Self {
        Self::with_placement(name, Placement::Ordered(series))
    }

    /// A device that must be in `slot`. Any other device that was pinned there moves.
    pub fn at(name: impl Into<String>, slot: u8) -> Self {
        Self::with_placement(name, Placement::Reserved(slot))
    }

    fn with_placement(name: impl Into<String>, placement: Placement) -> Self {
        Self {
            name: name.into(),
            placement,
        }
    }
}

/// Gives each device a slot, changing as few of the pinned ones as possible. An absent device keeps its slot
/// until the bus is full.
pub fn assign(slots: &mut PciSlots, chipset: Chipset, devices: &[PciDevice]) -> Result<(), HardwareError> {
    slots.retain(|_, slot| chipset.pci_slots().contains(slot));
    reserve(slots, chipset, devices)?;
    for device in devices {
        if slots.contains_key(&device.name) {
            continue;
        }
        if free_slot(slots, chipset, device).is_none() {
            slots.retain(|name, _| devices.iter().any(|device| device.name == *name));
        }
        let slot = free_slot(slots, chipset, device).ok_or(HardwareError::PciBusFull)?;
        slots.insert(device.name.clone(), slot);
    }
    restore_order(slots, devices);
    Ok(())
}

fn reserve(slots: &mut PciSlots, chipset: Chipset, devices: &[PciDevice]) -> Result<(), HardwareError> {
    let mut reserved = Vec::new();
    for device in devices {
        let Placement::Reserved(slot) = device.placement else {
            continue;
        };
        if !chipset.pci_slots().contains(&slot) || reserved.contains(&slot) {
            return Err(HardwareError::PciSlotTaken { slot });
        }
        reserved.push(slot);
        slots.retain(|_, pinned| *pinned != slot);
        slots.insert(device.name.clone(), slot);
    }
    Ok(())
}

fn free_slot(slots: &PciSlots, chipset: Chipset, device: &PciDevice) -> Option<u8> {
    chipset
        .pci_slots()
        .filter(|slot| device.placement != Placement::Bridge || *slot >= FIRST_BRIDGE_SLOT)
        .find(|slot| !slots.values().any(|taken| taken == slot))
}

/// Exchanges slots within each series, so that they ascend in the order of `devices`.
fn restore_order(slots: &mut PciSlots, devices: &[PciDevice]) {
    let mut all_series: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for device in devices {
        if let Placement::Ordered(series) = device.placement {
            all_series.entry(series).or_default().push(&device.name);
        }
    }
    for names in all_series.into_values() {
        let mut taken: Vec<u8> = names
            .iter()
            .filter_map(|name| slots.get(*name).copied())
            .collect();
        taken.sort_unstable();
        slots.extend(names.into_iter().cloned().zip(taken));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(pinned: &[(&str, u8)]) -> PciSlots {
        pinned
            .iter()
            .map(|(name, slot)| ((*name).to_owned(), *slot))
            .collect()
    }

    fn assigned(pinned: &[(&str, u8)], chipset: Chipset, devices: &[PciDevice]) -> PciSlots {
        let mut slots = slots(pinned);
        assign(&mut slots, chipset, devices).unwrap();
        slots
    }

    #[test]
    fn new_device_does_not_change_existing_slots() {
        let devices = ["seed", "net", "rng"].map(PciDevice::new);
        assert_eq!(
            assigned(&[("net", 1), ("rng", 2), ("absent", 3)], Chipset::Q35, &devices),
            slots(&[("net", 1), ("rng", 2), ("absent", 3), ("seed", 4)])
        );
    }

    #[test]
    fn reserved_slot_displaces_a_disk_without_reordering_the_disks() {
        let devices = [
            PciDevice::at("net", 2),
            PciDevice::bridge("ports"),
            PciDevice::new("rng"),
            PciDevice::ordered("disk", "disk"),
            PciDevice::ordered("disk-2", "disk"),
        ];
        assert_eq!(
            assigned(&[("net", 1), ("disk", 2), ("disk-2", 3)], Chipset::Q35, &devices),
            slots(&[("rng", 1), ("net", 2), ("disk", 3), ("ports", 4), ("disk-2", 5)])
        );
    }

    #[test]
    fn device_leaves_a_slot_of_the_new_chipset() {
        let devices = ["net", "rng"].map(PciDevice::new);
        assert_eq!(
            assigned(&[("net", 1), ("rng", 2)], Chipset::I440fx, &devices),
            slots(&[("net", 3), ("rng", 2)])
        );
    }

    #[test]
    fn slot_of_the_chipset_or_of_another_reservation_is_refused() {
        let assign = |chipset, devices: &[PciDevice]| assign(&mut PciSlots::new(), chipset, devices);
        let taken = |slot| Err(HardwareError::PciSlotTaken { slot });
        assert_eq!(assign(Chipset::I440fx, &[PciDevice::at("net", 1)]), taken(1));
        assert_eq!(assign(Chipset::Q35, &[PciDevice::at("net", 31)]), taken(31));
        let twice = [PciDevice::at("net", 18), PciDevice::at("net-2", 18)];
        assert_eq!(assign(Chipset::Q35, &twice), taken(18));
    }

    #[test]
    fn full_bus_reclaims_slots_of_absent_devices() {
        let mut devices: Vec<_> = (0..30).map(|index| PciDevice::new(index.to_string())).collect();
        let mut slots = assigned(&[("absent", 7)], Chipset::Q35, &devices);
        assert_eq!(slots["29"], 7);
        devices.push(PciDevice::new("one more"));
        assert_eq!(
            assign(&mut slots, Chipset::Q35, &devices),
            Err(HardwareError::PciBusFull)
        );
    }
}
