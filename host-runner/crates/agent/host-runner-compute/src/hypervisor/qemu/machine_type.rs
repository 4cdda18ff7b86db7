//! Chooses a versioned QEMU machine type. No I/O.

use std::ops::RangeInclusive;

use api::Hardware;

use crate::sys::architecture::is_arm;

/// Version for new guests, if available. Debian 12 and all later releases have it, so guests can migrate
/// between them.
const PREFERRED_VERSION: &str = "7.2";

/// A family of machine types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chipset {
    /// PCIe, with a SATA controller.
    Q35,
    /// Conventional PCI, with an IDE controller.
    I440fx,
    /// The ARM machine: PCIe, without a disk controller, a keyboard or VGA.
    Virt,
}

impl Chipset {
    /// Returns the chipset of the machine type that the hardware section asks for.
    pub fn requested(hardware: &Hardware) -> Self {
        (hardware.machine_type.as_deref()).map_or_else(Self::native, Self::from_machine_type)
    }

    /// Returns the default chipset of this host's architecture.
    pub fn native() -> Self {
        if is_arm() { Self::Virt } else { Self::Q35 }
    }

    pub fn from_machine_type(machine: &str) -> Self {
        if machine.contains(Self::I440fx.name()) || machine == Self::I440fx.alias() {
            Self::I440fx
        } else if machine.starts_with(Self::Virt.name()) {
            Self::Virt
        } else {
            Self::Q35
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Q35 => "q35",
            Self::I440fx => "i440fx",
            Self::Virt => "virt",
        }
    }

    /// Returns the slots of the root bus that the chipset's own functions leave free.
    pub fn pci_slots(self) -> RangeInclusive<u8> {
        match self {
            Self::Q35 => 1..=30,
            Self::I440fx => 2..=31,
            Self::Virt => 1..=31,
        }
    }

    /// Returns QEMU's alias for the newest version.
    fn alias(self) -> &'static str {
        match self {
            Self::Q35 => "q35",
            Self::I440fx => "pc",
            Self::Virt => "virt",
        }
    }

    pub fn version_prefix(self) -> &'static str {
        match self {
            Self::Q35 => "pc-q35-",
            Self::I440fx => "pc-i440fx-",
            Self::Virt => "virt-",
        }
    }

    fn parse_version(self, machine: &str) -> Option<Vec<u32>> {
        let numbers = machine.strip_prefix(self.version_prefix())?.split('.');
        numbers.map(|number| number.parse().ok()).collect()
    }

    /// Returns this chipset's versioned types among `available`, oldest first.
    fn versions(self, available: &[String]) -> Vec<(Vec<u32>, &String)> {
        let mut versions: Vec<_> = available
            .iter()
            .filter_map(|machine| Some((self.parse_version(machine)?, machine)))
            .collect();
        versions.sort_unstable();
        versions
    }

    /// Returns the machine type for a new guest.
    pub fn default_machine_type(self, available: &[String]) -> Option<&String> {
        let find = |name: &str| available.iter().find(|machine| *machine == name);
        find(&format!("{}{PREFERRED_VERSION}", self.version_prefix()))
            .or_else(|| self.versions(available).pop().map(|(_, newest)| newest))
            // The distribution uses its own version scheme.
            .or_else(|| find(self.alias()))
    }
}

/// Returns whether the machine type names one version rather than a chipset.
pub fn is_versioned(machine: &str) -> bool {
    machine.starts_with(Chipset::from_machine_type(machine).version_prefix())
}

/// Returns whether the machine type has this major and minor version or a later one.
pub fn is_at_least(machine: &str, version: [u32; 2]) -> bool {
    let own = Chipset::from_machine_type(machine).parse_version(machine);
    own.is_some_and(|own| own.as_slice() >= version.as_slice())
}

/// Returns whether the machine type is known to precede this major and minor version.
pub fn is_older_than(machine: &str, version: [u32; 2]) -> bool {
    let own = Chipset::from_machine_type(machine).parse_version(machine);
    own.is_some_and(|own| own.as_slice() < version.as_slice())
}

/// Returns `target` if it is available, or else its closest substitute with the same chipset: the next newer
/// version, or the newest older one.
pub fn nearest<'a>(target: &str, available: &'a [String]) -> Option<&'a String> {
    let chipset = Chipset::from_machine_type(target);
    let substitute = || {
        let (target, versions) = (chipset.parse_version(target)?, chipset.versions(available));
        let newer = versions.iter().find(|(version, _)| *version > target);
        newer.or(versions.last()).map(|(_, machine)| *machine)
    };
    let exact = available.iter().find(|machine| *machine == target);
    exact
        .or_else(substitute)
        .or_else(|| chipset.default_machine_type(available))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(names: &str) -> Vec<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn new_guest_prefers_machine_type_of_debian_12() {
        for (chipset, available, expected) in [
            (Chipset::Q35, "pc-q35-7.2 pc-q35-10.0 q35", Some("pc-q35-7.2")),
            (
                Chipset::Q35,
                "q35 pc-q35-9.2 pc-q35-10.0 pc-i440fx-11.0",
                Some("pc-q35-10.0"),
            ),
            (Chipset::Q35, "pc-q35-4.0.1 pc-q35-4.0", Some("pc-q35-4.0.1")),
            (Chipset::Q35, "q35 pc-q35-rhel9.6.0", Some("q35")),
            (Chipset::Q35, "none pc", None),
            (
                Chipset::I440fx,
                "pc pc-i440fx-7.2 pc-i440fx-9.0",
                Some("pc-i440fx-7.2"),
            ),
            (Chipset::I440fx, "pc pc-i440fx-rhel7.6.0 q35", Some("pc")),
        ] {
            let available = strings(available);
            assert_eq!(
                chipset.default_machine_type(&available).map(String::as_str),
                expected
            );
        }
    }

    #[test]
    fn missing_machine_type_falls_back_to_nearest_of_its_chipset() {
        for (target, available, expected) in [
            ("pc-q35-9.2", "pc-q35-10.0 pc-q35-10.1 pc-q35-7.2", "pc-q35-10.0"),
            ("pc-q35-9.2", "pc-q35-6.2 pc-q35-7.2 pc-i440fx-9.2", "pc-q35-7.2"),
            ("pc-i440fx-9.1", "pc-i440fx-7.2 pc-q35-9.2", "pc-i440fx-7.2"),
            ("pc-q35-rhel9.6.0", "pc-q35-7.2 pc-q35-9.2", "pc-q35-7.2"),
        ] {
            assert_eq!(nearest(target, &strings(available)).unwrap(), expected);
        }
    }
}
