//! Looks at the PC, without opening any of its disks.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use api::{HostLink, HostLinkKind, Mib, PhysicalDisk, PhysicalDiskUse, STICK_DISK_SIZE_MIN, WaitingProblem};
use host_runner_base::network::INTERFACE_PREFIX;
use host_runner_base::storage::physical::{DiskInventory, HostStorages};
use host_runner_base::sys::ethtool::{WiredInterface, wired_interfaces};
use host_runner_base::sys::mounts::disks_behind;

/// The PC at one moment.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    pub nics: Vec<Nic>,
    /// The IPv4 addresses at which the LAN reaches it.
    pub addresses: Vec<IpAddr>,
    /// The disks that could be installed. `None` once the PC is.
    pub disks: Option<Vec<PhysicalDisk>>,
    pub has_kvm: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Nic {
    pub interface: WiredInterface,
    pub has_carrier: bool,
    /// Those of its bridge.
    pub addresses: Vec<IpAddr>,
}

impl Survey {
    pub fn take(medium: Option<&Path>) -> Self {
        let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
        interfaces.retain(|interface| {
            // The agent's own interfaces lead to guests.
            interface.ip().is_ipv4()
                && !interface.is_loopback()
                && !interface.name.starts_with(INTERFACE_PREFIX)
        });

        let describe_nic = |interface: WiredInterface| {
            let dir = Path::new("/sys/class/net").join(&interface.name);
            let bridge = fs::read_link(dir.join("master")).unwrap_or_default();
            let on_bridge = interfaces.iter().filter(|other| bridge.ends_with(&other.name));
            Nic {
                has_carrier: read_attribute(dir.join("carrier")) == "1",
                addresses: on_bridge.map(if_addrs::Interface::ip).collect(),
                interface,
            }
        };

        Self {
            nics: wired_interfaces().into_iter().map(describe_nic).collect(),
            addresses: interfaces.iter().map(if_addrs::Interface::ip).collect(),
            disks: medium.map(list_disks),
            has_kvm: Path::new("/dev/kvm").exists(),
        }
    }

    /// Returns a name that the PC has at every boot, and that tells it from the others in the room.
    pub fn default_name(&self) -> String {
        let mac = self.nics.first().map(|nic| nic.interface.mac.replace(':', ""));
        match mac.as_deref().and_then(|mac| mac.get(8..)) {
            Some(suffix) => format!("pc-{suffix}"),
            None => "pc".to_owned(),
        }
    }

    pub fn problems(&self) -> Vec<WaitingProblem> {
        let network = if self.nics.is_empty() {
            Some(WaitingProblem::NoNic)
        } else if !self.nics.iter().any(|nic| nic.has_carrier) {
            Some(WaitingProblem::NoCable)
        } else {
            self.addresses.is_empty().then_some(WaitingProblem::NoAddress)
        };

        let is_large_enough = |disk: &PhysicalDisk| disk.size_mib >= STICK_DISK_SIZE_MIN;
        let lacks_disk = self
            .disks
            .as_ref()
            .is_some_and(|disks| !disks.iter().any(is_large_enough));

        let disk = lacks_disk.then_some(WaitingProblem::NoDisk);
        let virtualization = (!self.has_kvm).then_some(WaitingProblem::VirtualizationOff);
        [network, disk, virtualization].into_iter().flatten().collect()
    }

    /// Returns the NIC on which the PC has this address.
    pub fn nic_with(&self, address: IpAddr) -> Option<&Nic> {
        self.nics.iter().find(|nic| nic.addresses.contains(&address))
    }
}

impl Nic {
    pub fn to_api(&self) -> HostLink {
        HostLink {
            name: self.interface.name.clone(),
            kind: HostLinkKind::Nic,
            port_of: None,
            has_carrier: self.has_carrier,
            addresses: self.addresses.iter().map(IpAddr::to_string).collect(),
        }
    }
}

/// Makes the stick count as the system's disk, which can never be erased.
pub fn storages_in_use(medium: &Path) -> HostStorages {
    HostStorages {
        system: disks_behind(medium),
        ..HostStorages::default()
    }
}

fn list_disks(medium: &Path) -> Vec<PhysicalDisk> {
    let inventory = DiskInventory::read().map(|inventory| inventory.describe(&storages_in_use(medium)));

    let mut disks = inventory.unwrap_or_default();
    disks.retain(|disk| disk.usage != PhysicalDiskUse::System);
    disks
}

pub fn memory() -> Mib {
    let info = rustix::system::sysinfo();
    Mib::floor_from_bytes(info.totalram.saturating_mul(info.mem_unit.into()))
}

pub fn has_booted_by_uefi() -> bool {
    Path::new("/sys/firmware/efi").exists()
}

/// Reads a file of the kernel, which is empty if this PC lacks it.
pub fn read_attribute(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_obstacle_to_the_network_is_named() {
        let problems = |nics: &[bool], addresses: &[[u8; 4]]| {
            let nic = |has_carrier: &bool| Nic {
                has_carrier: *has_carrier,
                ..Nic::default()
            };
            let survey = Survey {
                nics: nics.iter().map(nic).collect(),
                addresses: addresses.iter().copied().map(IpAddr::from).collect(),
                disks: None,
                has_kvm: true,
            };
            survey.problems()
        };

        assert_eq!(problems(&[], &[]), [WaitingProblem::NoNic]);
        assert_eq!(problems(&[false, false], &[]), [WaitingProblem::NoCable]);
        assert_eq!(problems(&[false], &[[192, 0, 2, 1]]), [WaitingProblem::NoCable]);
        assert_eq!(problems(&[false, true], &[]), [WaitingProblem::NoAddress]);
        assert_eq!(problems(&[false, true], &[[192, 0, 2, 1]]), []);
    }
}
