//! QEMU's arguments for the guest's disks, CD drives and their controllers.

use std::os::fd::RawFd;
use std::path::Path;

use api::{BootDeviceKind, ScsiController};

use super::arguments::CommandLine;
use super::block_nodes;
use super::boot_order::boot_property;
use super::drive_ports::{DrivePort, DrivePorts};
use super::io_mode::IoMode;
use super::machine_type::Chipset;
use super::pci_slots::PciDevice;
use super::{rbd_nodes, restore_nodes};
use crate::hypervisor::LaunchConfig;
use crate::state::device_name::device_name;
use crate::storage::volume::DiskBackend;

/// ID of the thread that serves all VirtIO disks. One is enough: the guest's cgroup allows one CPU on top of
/// its vCPUs.
pub const IOTHREAD_ID: &str = "disk-io";
const SATA: &str = "sata";
const SCSI: &str = "scsi";
/// Address of the second SATA controller on q35. As on the real ICH9, it is a function of the chipset's
/// slot. The guest would probe a controller in any other slot before the built-in one.
const SECOND_ICH9_SATA_ADDRESS: &str = "0x1f.5";

/// Returns the device ID of a CD drive.
pub fn cd_drive_id(index: usize) -> String {
    device_name("cd", index)
}

/// Returns the disks and controllers that need a PCI slot.
pub fn pci_devices(config: &LaunchConfig) -> Vec<PciDevice> {
    let ports = DrivePorts::assign(config);
    let device = |series, index| PciDevice::ordered(device_name(series, index), series);
    let virtio = (0..)
        .zip(&ports.disks)
        .filter(|(_, port)| **port == DrivePort::Virtio);
    let sata_controllers = match Chipset::requested(&config.requested) {
        Chipset::Q35 => 0,
        Chipset::I440fx | Chipset::Virt => ports.sata_controller_count(),
    };
    virtio
        .map(|(index, _)| device("disk", index))
        .chain((0..ports.scsi_controller_count()).map(|index| device(SCSI, index)))
        .chain((0..sata_controllers).map(|index| device(SATA, index)))
        .chain(config.read_only_disks().map(|(name, _)| PciDevice::new(name)))
        .collect()
}

/// Adds all drives. `io_modes` has the mode of each disk's active layer, and `restore_socket_dir` the socket for the disks
/// that are being restored.
pub fn add_drives(
    line: &mut CommandLine,
    config: &LaunchConfig,
    has_iothread: bool,
    io_modes: &[IoMode],
    restore_socket_dir: Option<RawFd>,
) {
    let (ports, chipset) = (DrivePorts::assign(config), Chipset::requested(&config.requested));
    if has_iothread {
        line.option("-object", format!("iothread,id={IOTHREAD_ID}"));
    }
    add_sata_controllers(line, chipset, ports.sata_controller_count());
    for index in 0..ports.scsi_controller_count() {
        add_scsi_controller(line, config, &device_name(SCSI, index), has_iothread);
    }
    for ((index, (disk, port)), fdset) in config.disks.iter().zip(ports.disks).enumerate().zip(0..) {
        let name = device_name("disk", index);
        let mode = io_modes.get(index).copied().unwrap_or_default();
        let has_device = !config.requested.disk(index).detached;
        let (nodes, limit) = block_nodes::disk_nodes(&name, disk, fdset, mode, has_device);
        if let DiskBackend::Rbd(image) = &disk.backend {
            line.option("-object", rbd_nodes::secret_from_file(image).to_string());
        }
        let restore_socket_dir = restore_socket_dir.filter(|_| disk.is_restoring());
        if let Some(dir) = restore_socket_dir {
            line.option("-blockdev", restore_nodes::export_node(&name, dir).to_string());
        }
        if let Some(group) = limit {
            line.option("-object", group.to_string());
        }
        for node in nodes {
            // JSON syntax, so that a comma in a path needs no escaping.
            line.option("-blockdev", node.to_string());
        }
        // The nodes stay, so that snapshots and migrations treat the disk like the others.
        if !has_device {
            continue;
        }
        let drive = format!(
            "drive={name}{}{}",
            boot_property(config, BootDeviceKind::Disk, index),
            restore_socket_dir.map_or("", |_| restore_nodes::DEVICE_PROPERTIES)
        );
        let bus = bus_properties(port, chipset);
        match port {
            DrivePort::Virtio => {
                let tuning = virtio_properties(line, config, "num-queues", has_iothread);
                line.device(&name, &format!("virtio-blk-pci,{drive}{tuning}"));
            }
            // The guest derives /dev/disk/by-id from the device ID. Proxmox's form keeps the links of an
            // imported guest valid.
            DrivePort::Scsi { .. } => {
                let number = config.requested.scsi_number(index);
                line.option(
                    "-device",
                    format!("scsi-hd{bus},{drive},device_id=drive-scsi{number}"),
                );
            }
            DrivePort::Sata { .. } | DrivePort::Ide { .. } => {
                line.option("-device", format!("ide-hd{bus},{drive}"));
            }
        }
    }
    for (index, (medium, port)) in config.cd_media.iter().zip(ports.cd_drives).enumerate() {
        let id = cd_drive_id(index);
        let drive = medium.as_ref().map_or_else(String::new, |path| {
            add_read_only_node(line, &id, path);
            format!(",drive={id}")
        });
        let (bus, boot) = (
            bus_properties(port, chipset),
            boot_property(config, BootDeviceKind::Cd, index),
        );
        let model = if matches!(port, DrivePort::Scsi { .. }) {
            "scsi-cd"
        } else {
            "ide-cd"
        };
        line.option("-device", format!("{model}{drive}{bus}{boot},id={id}"));
    }
    for (name, path) in config.read_only_disks() {
        // Read-only, so that even a compromised guest cannot modify it.
        add_read_only_node(line, name, path);
        line.device(name, &format!("virtio-blk-pci,drive={name}"));
    }
}

fn add_sata_controllers(line: &mut CommandLine, chipset: Chipset, count: usize) {
    for index in 0..count {
        let name = device_name(SATA, index);
        let device = format!("ich9-ahci,id={name}");
        match chipset {
            Chipset::Q35 if index == 0 => {}
            Chipset::Q35 => {
                line.option("-device", format!("{device},addr={SECOND_ICH9_SATA_ADDRESS}"));
            }
            Chipset::I440fx | Chipset::Virt => line.device(&name, &device),
        }
    }
}

fn add_scsi_controller(line: &mut CommandLine, config: &LaunchConfig, name: &str, has_iothread: bool) {
    let model = match config.requested.scsi_controller {
        Some(ScsiController::Pvscsi) => "pvscsi".to_owned(),
        Some(ScsiController::Lsi) => "lsi53c895a".to_owned(),
        Some(ScsiController::Megasas) => "megasas".to_owned(),
        Some(ScsiController::Virtio | ScsiController::Unknown) | None => {
            let tuning = virtio_properties(line, config, "num_queues", has_iothread);
            format!("virtio-scsi-pci{tuning}")
        }
    };
    line.device(name, &format!("{model},id={name}"));
}

/// Returns the properties that give a VirtIO device the I/O thread and a queue per vCPU. The latter is the
/// default only from machine type 5.2 on, and its property name differs between devices.
fn virtio_properties(line: &CommandLine, config: &LaunchConfig, queues: &str, has_iothread: bool) -> String {
    let properties = [
        has_iothread.then(|| format!(",iothread={IOTHREAD_ID}")),
        (line.hardware.is_tuned).then(|| format!(",{queues}={}", config.vcpus_max())),
    ];
    properties.into_iter().flatten().collect()
}

fn bus_properties(port: DrivePort, chipset: Chipset) -> String {
    match port {
        DrivePort::Virtio => String::new(),
        DrivePort::Scsi { controller, target } => {
            format!(",bus={}.0,scsi-id={target}", device_name(SCSI, controller))
        }
        DrivePort::Sata { controller: 0, port } if chipset == Chipset::Q35 => format!(",bus=ide.{port}"),
        DrivePort::Sata { controller, port } => format!(",bus={}.{port}", device_name(SATA, controller)),
        DrivePort::Ide { port } => format!(",bus=ide.{},unit={}", port / 2, port % 2),
    }
}

fn add_read_only_node(line: &mut CommandLine, name: &str, path: &Path) {
    let node = serde_json::json!({
        "driver": "raw", "node-name": name, "read-only": true,
        "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
    });
    line.option("-blockdev", node.to_string());
}
