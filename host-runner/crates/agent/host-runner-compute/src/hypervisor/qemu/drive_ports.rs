//! Decides which controller and port each disk and CD drive is attached to. No I/O.
//!
//! On each bus, ports ascend with the disk's index, so the guest names the disks in the order of the spec.
//!
//! ```text
//!                   q35                                   i440fx
//! first SATA        disks 1-5, then CD drive 1 or disk 6  disks 1-6
//! second SATA       other disks, other CD drives          other disks
//! IDE               -                                     disks, then CD drives
//! ```
//!
//! On `virt`, the CD drives follow the disks on the SCSI controller.

use api::{DiskBus, ScsiController};

use super::guest_os;
use super::hardware_error::HardwareError;
use super::machine_type::Chipset;
use crate::hypervisor::LaunchConfig;

const SATA_PORTS: usize = 6;
/// Port of the second CD drive on the second SATA controller. It leaves room for the last three disks.
const SECOND_CD_SATA_PORT: usize = 3;
/// Two channels with a master and a slave each.
const IDE_PORTS: usize = 4;
/// The secondary master, where PCs have their CD drive.
const FIRST_CD_IDE_PORT: usize = 2;
/// Narrow SCSI has eight IDs, of which the controller takes one.
const LSI_TARGETS: usize = 7;

/// Where a drive is attached. Controllers and ports count from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrivePort {
    /// A PCI device of its own.
    Virtio,
    Scsi {
        controller: usize,
        target: usize,
    },
    Sata {
        controller: usize,
        port: usize,
    },
    Ide {
        port: usize,
    },
}

/// The ports of a guest's drives, in the order of the spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrivePorts {
    pub disks: Vec<DrivePort>,
    pub cd_drives: Vec<DrivePort>,
}

/// Returns the bus of the disk at `index`, which need not exist yet.
pub fn disk_bus(config: &LaunchConfig, index: usize) -> DiskBus {
    config.requested.disk(index).bus.unwrap_or_else(|| {
        if guest_os::lacks_virtio(config) {
            DiskBus::Sata
        } else {
            DiskBus::Virtio
        }
    })
}

impl DrivePorts {
    /// Assigns the ports, which may not all exist: see [`check`](Self::check).
    pub fn assign(config: &LaunchConfig) -> Self {
        let (chipset, cd_count) = (Chipset::requested(&config.requested), config.cd_media.len());
        let first_sata_disks = SATA_PORTS - usize::from(chipset == Chipset::Q35 && cd_count > 0);
        let scsi_targets = match config.requested.scsi_controller {
            Some(ScsiController::Lsi) => LSI_TARGETS,
            _ => usize::MAX,
        };
        let disk_port = |index| {
            let bus = disk_bus(config, index);
            let position = (0..index).filter(|other| disk_bus(config, *other) == bus).count();
            match bus {
                DiskBus::Virtio | DiskBus::Unknown => DrivePort::Virtio,
                DiskBus::Scsi => DrivePort::Scsi {
                    controller: position / scsi_targets,
                    target: position % scsi_targets,
                },
                DiskBus::Sata => DrivePort::Sata {
                    controller: position / first_sata_disks,
                    port: position % first_sata_disks,
                },
                DiskBus::Ide => DrivePort::Ide { port: position },
            }
        };
        let disks: Vec<DrivePort> = (0..config.disks.len()).map(disk_port).collect();
        let cd_drives = cd_ports(chipset, cd_count, &disks);
        Self { disks, cd_drives }
    }

    /// Checks that the chipset has all the ports.
    pub fn check(&self, chipset: Chipset) -> Result<(), HardwareError> {
        self.all().try_for_each(|drive| match drive {
            DrivePort::Ide { .. } if chipset != Chipset::I440fx => Err(HardwareError::NoIdeController),
            DrivePort::Ide { port } if port >= IDE_PORTS => Err(HardwareError::TooManyDrives { bus: "IDE" }),
            DrivePort::Sata { controller, port } if controller > 1 || port >= SATA_PORTS => {
                Err(HardwareError::TooManyDrives { bus: "SATA" })
            }
            _ => Ok(()),
        })
    }

    pub fn sata_controller_count(&self) -> usize {
        let counts = self.all().map(|drive| match drive {
            DrivePort::Sata { controller, .. } => controller + 1,
            _ => 0,
        });
        counts.max().unwrap_or(0)
    }

    pub fn scsi_controller_count(&self) -> usize {
        let counts = self.all().map(|drive| match drive {
            DrivePort::Scsi { controller, .. } => controller + 1,
            _ => 0,
        });
        counts.max().unwrap_or(0)
    }

    fn all(&self) -> impl Iterator<Item = DrivePort> {
        self.disks.iter().chain(&self.cd_drives).copied()
    }
}

/// Places the CD drives after the disks. They start at a fixed port where possible, so that adding a disk
/// does not move them.
fn cd_ports(chipset: Chipset, count: usize, disks: &[DrivePort]) -> Vec<DrivePort> {
    let taken = disks.iter().filter(|disk| match chipset {
        Chipset::Q35 => matches!(disk, DrivePort::Sata { controller: 1, .. }),
        Chipset::I440fx => matches!(disk, DrivePort::Ide { .. }),
        Chipset::Virt => matches!(disk, DrivePort::Scsi { .. }),
    });
    let taken = taken.count();
    let first_port = |preferred: usize, ports: usize, needed: usize| {
        preferred.min(ports.saturating_sub(needed)).max(taken)
    };
    let port = |index| match (chipset, index) {
        (Chipset::Q35, 0) => DrivePort::Sata {
            controller: 0,
            port: SATA_PORTS - 1,
        },
        (Chipset::Q35, _) => DrivePort::Sata {
            controller: 1,
            port: first_port(SECOND_CD_SATA_PORT, SATA_PORTS, count - 1) + index - 1,
        },
        (Chipset::Virt, _) => DrivePort::Scsi {
            controller: 0,
            target: taken + index,
        },
        (Chipset::I440fx, _) => DrivePort::Ide {
            port: first_port(FIRST_CD_IDE_PORT, IDE_PORTS, count) + index,
        },
    };
    (0..count).map(port).collect()
}

#[cfg(test)]
mod tests {
    use api::DiskHardware;

    use super::*;
    use crate::hypervisor::tests::{launch_config, raw_disk};

    fn config(machine: &str, bus: DiskBus, disks: usize, cd_drives: usize) -> LaunchConfig {
        let mut config = launch_config();
        let disk = DiskHardware {
            bus: Some(bus),
            ..DiskHardware::default()
        };
        config.requested.machine_type = Some(machine.to_owned());
        config.requested.scsi_controller = Some(ScsiController::Lsi);
        config.requested.disks = vec![disk; disks];
        config.disks = vec![raw_disk("/state/disk.raw"); disks];
        config.cd_media = vec![None; cd_drives];
        config
    }

    #[test]
    fn every_allowed_combination_has_distinct_ports_in_order() {
        let position = |drive: &DrivePort| match *drive {
            DrivePort::Scsi { controller, target } => (controller, target),
            DrivePort::Sata { controller, port } => (controller, port),
            DrivePort::Ide { port } => (0, port),
            DrivePort::Virtio => (0, 0),
        };
        for (machine, bus) in [
            ("q35", DiskBus::Sata),
            ("q35", DiskBus::Scsi),
            ("i440fx", DiskBus::Sata),
            ("i440fx", DiskBus::Ide),
        ] {
            for (disks, cd_drives) in (0..=8).flat_map(|disks| (0..=4).map(move |drives| (disks, drives))) {
                let ports = DrivePorts::assign(&config(machine, bus, disks, cd_drives));
                let fits = bus != DiskBus::Ide || disks + cd_drives <= 4;
                assert_eq!(ports.check(Chipset::from_machine_type(machine)).is_ok(), fits);
                for drives in [&ports.disks, &ports.cd_drives] {
                    assert!(drives.is_sorted_by(|a, b| position(a) < position(b)), "{ports:?}");
                }
                assert!(
                    !ports.disks.iter().any(|disk| ports.cd_drives.contains(disk)),
                    "{ports:?}"
                );
            }
        }
    }

    #[test]
    fn eighth_disk_gets_a_second_lsi_controller() {
        let controllers =
            |disks| DrivePorts::assign(&config("q35", DiskBus::Scsi, disks, 0)).scsi_controller_count();
        assert_eq!([0, 7, 8].map(controllers), [0, 1, 2]);
    }

    #[test]
    fn q35_has_no_ide_ports() {
        let ports = DrivePorts::assign(&config("q35", DiskBus::Ide, 1, 0));
        assert_eq!(ports.check(Chipset::Q35), Err(HardwareError::NoIdeController));
    }
}
