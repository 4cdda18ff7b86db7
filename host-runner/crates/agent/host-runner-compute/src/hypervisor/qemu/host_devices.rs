//! The host's PCI and USB devices in a guest.
//!
//! QEMU opens PCI devices before it drops its privileges. A USB device gets a new node each time that it is
//! plugged in, so the agent opens the node and passes the descriptor.

use std::fs::File;
use std::os::fd::AsFd as _;

use api::{DeviceBus, HypervisorKind, Mib};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde::Deserialize;
use serde_json::json;

use super::arguments::CommandLine;
use super::qmp::Qmp;
use super::virtiofs;
use crate::hypervisor::passthrough::GuestUsbDevice;
use crate::hypervisor::{HypervisorError, LaunchConfig};
use crate::sys::fs::file_error;

/// A controller of their own, with a port for each device, keeps USB devices from ending up behind QEMU's
/// USB 1.1 hub.
const USB_CONTROLLER_ID: &str = "hostusb";
const USB_DEVICE_ID_PREFIX: &str = "hostusb-";
/// Chassis number of the first root port. Those for disk hot-plug have lower numbers, those for NICs higher.
const FIRST_CHASSIS: usize = 20;
/// Locked memory beyond the guest's RAM, for firmware and device memory. libvirt allows the same.
const MEMLOCK_MARGIN: Mib = Mib(1024);

fn pci_name(index: usize) -> String {
    format!("hostpci-{index}")
}

fn has_usb(config: &LaunchConfig) -> bool {
    (config.requested.devices.iter()).any(|request| request.bus == DeviceBus::Usb)
}

/// Returns the names of the passthrough devices that need a PCI slot.
pub fn slot_names(config: &LaunchConfig) -> impl Iterator<Item = String> + use<> {
    (0..config.passthrough.pci.len())
        .map(pci_name)
        .chain(has_usb(config).then(|| USB_CONTROLLER_ID.to_owned()))
        .chain((0..config.passthrough.folders.len()).map(virtiofs::folder_name))
}

/// Adds the PCI devices and the controller for USB devices.
pub fn add_host_devices(line: &mut CommandLine, config: &LaunchConfig) {
    if has_usb(config) {
        let ports = api::Hardware::DEVICES.max;
        line.device(
            USB_CONTROLLER_ID,
            &format!("qemu-xhci,id={USB_CONTROLLER_ID},p2={ports},p3={ports}"),
        );
    }
    for (index, functions) in config.passthrough.pci.iter().enumerate() {
        let name = pci_name(index);
        let Some(slot) = line.hardware.slots.get(&name).copied() else {
            continue;
        };
        let place = if config.requested.is_i440fx() {
            format!("addr={slot:#x}")
        } else {
            // Drivers of PCIe devices, above all of GPUs, expect to be behind a port.
            line.device(
                &name,
                &format!("pcie-root-port,id={name},chassis={}", FIRST_CHASSIS + index),
            );
            format!("bus={name},addr=0")
        };
        let multifunction = if functions.len() > 1 {
            ",multifunction=on"
        } else {
            ""
        };
        for (number, address) in functions.iter().enumerate() {
            line.option(
                "-device",
                format!("vfio-pci,host={address},{place}.{number}{multifunction}"),
            );
        }
    }
}

/// Lets a QEMU with PCI devices lock all of the guest's memory. The firmware remaps that memory after QEMU has
/// dropped its privileges, so this must precede power-on.
pub fn raise_memlock_limit(config: &LaunchConfig, pid: u32) -> Result<(), HypervisorError> {
    if config.passthrough.pci.is_empty() {
        return Ok(());
    }
    let bytes = Some(config.memory.saturating_add(MEMLOCK_MARGIN).bytes());
    let limit = Rlimit {
        current: bytes,
        maximum: bytes,
    };
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(rustix::io::Errno::SRCH);
    let raised = pid.and_then(|pid| prlimit(Some(pid), Resource::Memlock, limit));
    raised.map(drop).map_err(|err| HypervisorError::Control {
        hypervisor: HypervisorKind::Qemu,
        operation: "raise the limit on locked memory",
        err: err.into(),
    })
}

impl Qmp {
    /// Attaches these USB devices and detaches all others. A device's ID names one plugging-in, so QEMU's list
    /// of devices is all the state that is needed.
    pub async fn set_usb_devices(&mut self, devices: &[GuestUsbDevice]) -> Result<(), HypervisorError> {
        #[derive(Deserialize)]
        struct Property {
            name: String,
        }
        let id_of = |device: &GuestUsbDevice| format!("{USB_DEVICE_ID_PREFIX}{}", device.inode);
        let query = json!({ "execute": "qom-list", "arguments": { "path": "/machine/peripheral" } });
        let attached: Vec<Property> = self.call("list the guest's devices", &query, None).await?;
        for Property { name } in &attached {
            if name.starts_with(USB_DEVICE_ID_PREFIX) && devices.iter().all(|device| id_of(device) != *name) {
                self.execute("detach a USB device", "device_del", json!({ "id": name }))
                    .await?;
            }
        }
        let mut result = Ok(());
        for device in devices {
            let id = id_of(device);
            if attached.iter().all(|property| property.name != id) {
                // One faulty device does not keep the others out.
                result = result.and(self.attach_usb_device(&id, device).await);
            }
        }
        result
    }

    async fn attach_usb_device(&mut self, id: &str, device: &GuestUsbDevice) -> Result<(), HypervisorError> {
        const OPERATION: &str = "attach a USB device";
        let node = File::options().read(true).write(true).open(&device.node);
        let node = node.map_err(file_error("open", &device.node))?;
        let fdset = self.add_fd(OPERATION, id, None, node.as_fd()).await?;
        let arguments = json!({
            "driver": "usb-host", "id": id, "bus": format!("{USB_CONTROLLER_ID}.0"),
            "hostdevice": format!("/dev/fdset/{fdset}"),
        });
        let added = self.execute(OPERATION, "device_add", arguments).await;
        self.remove_fdset(fdset).await;
        added
    }
}
