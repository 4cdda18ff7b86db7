//! Pins a guest's machine type, CPU model and PCI slots, so that its ABI is stable across starts. No I/O.
//!
//! QEMU's default machine type changes between releases, and PCI slots follow command-line order. Such
//! changes rename the guest's NICs, make Windows demand reactivation and break live migration. The agent
//! therefore requests a versioned machine type and explicit slots, and persists both.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::command_line::Accelerator;

/// Machine type for new guests, if available. Debian 12 and all later releases have it, so guests can migrate
/// between them.
const PREFERRED_MACHINE_TYPE: &str = "pc-q35-7.2";
/// Prefix of the versioned q35 machine types.
const Q35_PREFIX: &str = "pc-q35-";
/// Alias for QEMU's newest q35 machine type.
const Q35_ALIAS: &str = "q35";
/// Usable PCI slots: 0 is the host bridge and 31 the chipset.
const PCI_SLOTS: std::ops::RangeInclusive<u8> = 1..=30;

/// A guest's virtual hardware, as persisted in the instance database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedHardware {
    /// Versioned machine type.
    pub machine: String,
    /// CPU model, including extra feature flags.
    pub cpu: String,
    /// PCI slot of each device, by device name.
    pub slots: BTreeMap<String, u8>,
    /// Whether the guest gets the performance features that it can detect, such as multiqueue. Guests that
    /// first started under an earlier release do not, so that their hardware stays the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tuned: bool,
}

impl PinnedHardware {
    /// Returns the hardware for the next start, based on `previous` if given, and a description of any
    /// change.
    ///
    /// Returns `None` if `machine_types`, the types this QEMU supports, has no q35 type.
    pub fn resolve(
        previous: Option<Self>,
        machine_types: &[String],
        accelerator: Accelerator,
        devices: &[String],
    ) -> Option<(Self, Option<String>)> {
        let (mut hardware, change) = match previous {
            None => (Self::new(machine_types, accelerator)?, None),
            Some(previous) => previous.adapt_to_host(machine_types, accelerator)?,
        };
        for device in devices {
            hardware.assign_slot(device);
        }
        Some((hardware, change))
    }

    fn new(machine_types: &[String], accelerator: Accelerator) -> Option<Self> {
        let has = |name: &str| machine_types.iter().any(|machine| machine == name);
        let newest = || {
            machine_types
                .iter()
                .filter_map(|machine| Some((q35_version(machine)?, machine)))
                .max()
        };
        let machine = if has(PREFERRED_MACHINE_TYPE) {
            PREFERRED_MACHINE_TYPE
        } else if let Some((_, newest)) = newest() {
            newest
        } else if has(Q35_ALIAS) {
            // The distribution uses its own version scheme.
            Q35_ALIAS
        } else {
            return None;
        };
        Some(Self {
            machine: machine.to_owned(),
            cpu: accelerator.default_cpu().to_owned(),
            slots: BTreeMap::new(),
            is_tuned: true,
        })
    }

    fn adapt_to_host(
        mut self,
        machine_types: &[String],
        accelerator: Accelerator,
    ) -> Option<(Self, Option<String>)> {
        let mut changes = Vec::new();
        if !machine_types.contains(&self.machine) {
            let nearest = match nearest_machine_type(&self.machine, machine_types) {
                Some(nearest) => nearest.to_owned(),
                None => Self::new(machine_types, accelerator)?.machine,
            };
            changes.push(format!(
                "this QEMU does not support machine type {}; switching to {nearest}",
                self.machine
            ));
            self.machine = nearest;
        }
        if !accelerator.supports_cpu(&self.cpu) {
            let cpu = accelerator.default_cpu();
            changes.push(format!("the CPU model changes from {} to {cpu}", self.cpu));
            cpu.clone_into(&mut self.cpu);
        }
        Some((
            self,
            Some(changes.join("; ")).filter(|changes| !changes.is_empty()),
        ))
    }

    /// Assigns the lowest free slot to a device that has none.
    fn assign_slot(&mut self, device: &str) {
        if self.slots.contains_key(device) {
            return;
        }
        // If the bus is full, QEMU reports the error.
        if let Some(free) = PCI_SLOTS
            .into_iter()
            .find(|slot| !self.slots.values().any(|taken| taken == slot))
        {
            self.slots.insert(device.to_owned(), free);
        }
    }
}

/// Parses the version numbers of a q35 machine type.
fn q35_version(machine: &str) -> Option<Vec<u32>> {
    let numbers = machine.strip_prefix(Q35_PREFIX)?.split('.');
    numbers.map(|number| number.parse().ok()).collect()
}

/// Returns the closest substitute for a missing machine type: the next newer one, or else the newest older
/// one.
fn nearest_machine_type<'a>(target: &str, machine_types: &'a [String]) -> Option<&'a str> {
    let target = q35_version(target)?;
    let mut available: Vec<_> = machine_types
        .iter()
        .filter_map(|machine| Some((q35_version(machine)?, machine.as_str())))
        .collect();
    available.sort_unstable();
    let newer = available.iter().find(|(version, _)| *version > target);
    newer.or(available.last()).map(|(_, machine)| *machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices() -> Vec<String> {
        strings(&["net", "rng", "disk"])
    }

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn first_start(machine_types: &[&str]) -> PinnedHardware {
        let (hardware, change) =
            PinnedHardware::resolve(None, &strings(machine_types), Accelerator::Tcg, &devices()).unwrap();
        assert_eq!(change, None);
        hardware
    }

    #[test]
    fn new_guest_prefers_machine_type_of_debian_12() {
        assert_eq!(
            first_start(&["pc-q35-7.2", "pc-q35-10.0", "q35", "none"]).machine,
            "pc-q35-7.2"
        );
        assert_eq!(
            first_start(&["q35", "pc-q35-9.2", "pc-q35-10.0", "pc-i440fx-11.0"]).machine,
            "pc-q35-10.0"
        );
        assert_eq!(
            first_start(&["pc-q35-4.0.1", "pc-q35-4.0"]).machine,
            "pc-q35-4.0.1"
        );
        assert_eq!(first_start(&["q35", "pc-q35-rhel9.6.0"]).machine, "q35");
        assert_eq!(
            PinnedHardware::resolve(None, &strings(&["none"]), Accelerator::Tcg, &devices()),
            None
        );
    }

    #[test]
    fn later_starts_keep_pinned_hardware() {
        let previous = first_start(&["pc-q35-7.2"]);
        let newer = strings(&["pc-q35-7.2", "pc-q35-12.0"]);
        let again = PinnedHardware::resolve(Some(previous.clone()), &newer, Accelerator::Tcg, &devices());
        assert_eq!(again, Some((previous, None)));
    }

    #[test]
    fn missing_machine_type_falls_back_to_nearest() {
        let previous = first_start(&["pc-q35-9.2"]);
        for (machine_types, nearest) in [
            (["pc-q35-10.0", "pc-q35-10.1", "pc-q35-7.2"], "pc-q35-10.0"),
            (["pc-q35-6.2", "pc-q35-7.2", "pc-i440fx-9.2"], "pc-q35-7.2"),
        ] {
            let resolved = PinnedHardware::resolve(
                Some(previous.clone()),
                &strings(&machine_types),
                Accelerator::Tcg,
                &devices(),
            );
            let (hardware, change) = resolved.unwrap();
            assert_eq!(hardware.machine, nearest);
            assert!(
                change
                    .unwrap()
                    .contains("does not support machine type pc-q35-9.2")
            );
            assert_eq!(hardware.slots, previous.slots);
        }
    }

    #[test]
    fn new_device_does_not_change_existing_slots() {
        let previous = first_start(&["q35"]);
        assert_eq!(
            previous.slots,
            BTreeMap::from([("net", 1), ("rng", 2), ("disk", 3)].map(|(name, slot)| (name.to_owned(), slot)))
        );
        let devices = strings(&["disk-2", "net", "rng", "disk"]);
        let (hardware, _) = PinnedHardware::resolve(
            Some(previous.clone()),
            &strings(&["q35"]),
            Accelerator::Tcg,
            &devices,
        )
        .unwrap();
        assert_eq!(hardware.slots["disk-2"], 4);
        assert!(
            previous
                .slots
                .iter()
                .all(|(name, slot)| hardware.slots[name] == *slot)
        );
    }

    #[test]
    fn unsupported_cpu_model_is_replaced_and_reported() {
        let machine_types = strings(&["q35"]);
        let (previous, _) =
            PinnedHardware::resolve(None, &machine_types, Accelerator::Kvm, &devices()).unwrap();
        assert_eq!(previous.cpu, "host");
        let (emulated, change) =
            PinnedHardware::resolve(Some(previous), &machine_types, Accelerator::Tcg, &devices()).unwrap();
        assert_eq!(emulated.cpu, Accelerator::Tcg.default_cpu());
        assert!(change.unwrap().starts_with("the CPU model changes from host"));
    }
}
