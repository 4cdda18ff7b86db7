//! Writes a libvirt domain for QEMU and KVM.

use api_types::{
    BootDevice, BootDeviceKind, ClockBase, DiskBus, Firmware, GuestOs, InstanceSpec, NicAttachment, NicModel,
    ScsiController,
};

use super::xml_writer::XmlWriter;
use super::{cd_drive_count, disk_bus, firmware, nic_model, topology};

/// The name under which swtpm expects its state.
pub const TPM_STATE_FILE: &str = "tpm2-00.permall";

/// The absolute paths of a domain's files on the libvirt host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LibvirtFiles {
    /// One qcow2 file for each of the spec's disks.
    pub disks: Vec<String>,
    /// The UEFI variable store, if the guest has one yet.
    pub uefi_variables: Option<String>,
    /// The kernel of a guest that has no boot loader.
    pub kernel: Option<DirectKernel>,
}

/// A kernel that the hypervisor loads itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectKernel {
    /// Path of the kernel.
    pub path: String,
    /// Path of the initrd.
    pub initrd: Option<String>,
    /// Kernel command line.
    pub command_line: String,
}

/// Returns the domain XML of an instance.
pub fn libvirt_domain(spec: &InstanceSpec, files: &LibvirtFiles) -> String {
    let hardware = spec.hardware();
    let is_windows = hardware.os == Some(GuestOs::Windows);
    let mut xml = XmlWriter::new();
    xml.parent("domain", &[("type", "kvm")], |xml| {
        xml.text("name", &[], &spec.name);
        if let Some(uuid) = hardware.smbios_uuid {
            xml.text("uuid", &[], &uuid.to_string());
        }
        if !is_arm(spec) {
            // The domain is a copy, so libvirt is to choose a new ID.
            xml.empty("genid", &[]);
        }
        if let Some(note) = &spec.note {
            xml.text("description", &[], note);
        }
        xml.text("memory", &[("unit", "MiB")], &spec.memory_mib.0.to_string());
        xml.text("vcpu", &[], &spec.vcpus.to_string());
        write_os(xml, spec, files);
        xml.parent("features", &[], |xml| {
            // On ARM, the ACPI tables come from the firmware.
            if !is_arm(spec) || firmware(spec) != Firmware::Bios {
                xml.empty("acpi", &[]);
            }
            if !is_arm(spec) {
                xml.empty("apic", &[]);
            }
            if is_windows {
                xml.parent("hyperv", &[], |xml| {
                    xml.empty("relaxed", &[("state", "on")]);
                    xml.empty("vapic", &[("state", "on")]);
                    xml.empty("spinlocks", &[("state", "on"), ("retries", "8191")]);
                });
            }
            if firmware(spec) == Firmware::SecureBoot {
                xml.empty("smm", &[("state", "on")]);
            }
        });
        let mode = if hardware.cpu_model.as_deref() == Some("host") {
            "host-passthrough"
        } else {
            "host-model"
        };
        xml.parent("cpu", &[("mode", mode)], |xml| {
            let [sockets, cores, threads] = <[u32; 3]>::from(topology(spec)).map(|count| count.to_string());
            xml.empty(
                "topology",
                &[("sockets", &sockets), ("cores", &cores), ("threads", &threads)],
            );
        });
        let is_local = hardware
            .clock
            .map_or(is_windows, |clock| clock == ClockBase::Local);
        xml.empty("clock", &[("offset", if is_local { "localtime" } else { "utc" })]);
        xml.parent("devices", &[], |xml| {
            write_drives(xml, spec, files);
            for (index, attachment) in spec.nic_attachments().enumerate() {
                write_nic(xml, spec, index, attachment);
            }
            write_other_devices(xml, spec);
        });
    });
    xml.finish()
}

fn is_arm(spec: &InstanceSpec) -> bool {
    spec.hardware().machine_type.as_deref() == Some("virt")
}

fn write_os(xml: &mut XmlWriter, spec: &InstanceSpec, files: &LibvirtFiles) {
    let is_uefi = firmware(spec) != Firmware::Bios;
    let attributes: &[(&str, &str)] = if is_uefi { &[("firmware", "efi")] } else { &[] };
    xml.parent("os", attributes, |xml| {
        let (arch, machine) = match spec.hardware() {
            _ if is_arm(spec) => ("aarch64", "virt"),
            hardware if hardware.is_i440fx() => ("x86_64", "pc"),
            _ => ("x86_64", "q35"),
        };
        xml.text("type", &[("arch", arch), ("machine", machine)], "hvm");
        if is_uefi {
            let enabled = if firmware(spec) == Firmware::SecureBoot {
                "yes"
            } else {
                "no"
            };
            xml.parent("firmware", &[], |xml| {
                xml.empty("feature", &[("enabled", enabled), ("name", "enrolled-keys")]);
                xml.empty("feature", &[("enabled", enabled), ("name", "secure-boot")]);
            });
            if let Some(path) = &files.uefi_variables {
                xml.text("nvram", &[], path);
            }
        }
        if let Some(kernel) = &files.kernel {
            xml.text("kernel", &[], &kernel.path);
            if let Some(initrd) = &kernel.initrd {
                xml.text("initrd", &[], initrd);
            }
            xml.text("cmdline", &[], &kernel.command_line);
        }
    });
}

/// Writes a device's position in the boot order, which by default is the disks followed by the CD drives.
fn write_boot_position(xml: &mut XmlWriter, spec: &InstanceSpec, kind: BootDeviceKind, index: usize) {
    let order = &spec.hardware().boot_order;
    let is_device = |device: &BootDevice| device.kind == kind && usize::from(device.index) == index;
    let position = match kind {
        BootDeviceKind::Disk if order.is_empty() => Some(index),
        BootDeviceKind::Cd if order.is_empty() => Some(spec.disks.len() + index),
        _ => order.iter().position(is_device),
    };
    if let Some(position) = position {
        xml.empty("boot", &[("order", &(position + 1).to_string())]);
    }
}

fn write_drives(xml: &mut XmlWriter, spec: &InstanceSpec, files: &LibvirtFiles) {
    let mut prefixes: Vec<&str> = Vec::new();
    let mut write_target = |xml: &mut XmlWriter, bus: DiskBus| {
        let (prefix, bus) = match bus {
            DiskBus::Virtio => ("vd", "virtio"),
            DiskBus::Scsi => ("sd", "scsi"),
            DiskBus::Ide => ("hd", "ide"),
            DiskBus::Sata | DiskBus::Unknown => ("sd", "sata"),
        };
        let letter = ('a'..='z')
            .nth(prefixes.iter().filter(|used| **used == prefix).count())
            .unwrap_or('z');
        prefixes.push(prefix);
        xml.empty("target", &[("dev", &format!("{prefix}{letter}")), ("bus", bus)]);
    };
    let mut scsi_units = 0_u32;
    for (index, path) in files.disks.iter().enumerate() {
        xml.parent("disk", &[("type", "file"), ("device", "disk")], |xml| {
            xml.empty(
                "driver",
                &[("name", "qemu"), ("type", "qcow2"), ("discard", "unmap")],
            );
            xml.empty("source", &[("file", path)]);
            write_target(xml, disk_bus(spec, index));
            write_boot_position(xml, spec, BootDeviceKind::Disk, index);
            // Left to itself, libvirt puts the eighth disk on a new controller of its default model.
            if disk_bus(spec, index) == DiskBus::Scsi {
                xml.empty(
                    "address",
                    &[
                        ("type", "drive"),
                        ("controller", "0"),
                        ("unit", &scsi_units.to_string()),
                    ],
                );
                scsi_units += 1;
            }
        });
    }
    for index in 0..cd_drive_count(spec) {
        xml.parent("disk", &[("type", "file"), ("device", "cdrom")], |xml| {
            write_target(
                xml,
                if spec.hardware().is_i440fx() {
                    DiskBus::Ide
                } else {
                    DiskBus::Sata
                },
            );
            xml.empty("readonly", &[]);
            write_boot_position(xml, spec, BootDeviceKind::Cd, index);
        });
    }
    if scsi_units > 0 {
        let model = match spec.hardware().scsi_controller {
            Some(ScsiController::Pvscsi) => "vmpvscsi",
            Some(ScsiController::Lsi) => "lsilogic",
            Some(ScsiController::Megasas) => "lsisas1078",
            None | Some(ScsiController::Virtio | ScsiController::Unknown) => "virtio-scsi",
        };
        xml.empty(
            "controller",
            &[("type", "scsi"), ("index", "0"), ("model", model)],
        );
    }
}

fn write_nic(xml: &mut XmlWriter, spec: &InstanceSpec, index: usize, attachment: NicAttachment<'_>) {
    let nic = spec.hardware().nic(index);
    let (kind, source) = match attachment {
        NicAttachment::Pool => ("network", "default"),
        NicAttachment::Isolated(name) => ("network", name),
        NicAttachment::Lan { network, .. } => ("bridge", network.unwrap_or("br0")),
    };
    xml.parent("interface", &[("type", kind)], |xml| {
        if let Some(mac) = &nic.mac {
            xml.empty("mac", &[("address", mac)]);
        }
        xml.empty("source", &[(kind, source)]);
        if let NicAttachment::Lan { vlan, trunk, .. } = attachment {
            write_vlans(xml, vlan, trunk);
        }
        let model = match nic_model(spec, index) {
            NicModel::Virtio => "virtio",
            NicModel::E1000e => "e1000e",
            NicModel::E1000 | NicModel::Unknown => "e1000",
            NicModel::Vmxnet3 => "vmxnet3",
            NicModel::Rtl8139 => "rtl8139",
        };
        xml.empty("model", &[("type", model)]);
        if nic.disconnected {
            xml.empty("link", &[("state", "down")]);
        }
        write_boot_position(xml, spec, BootDeviceKind::Nic, index);
        // libvirt adds the root ports that these addresses need, but not deeper bridges.
        if let Some(address) = nic.pci_address.filter(|address| address.physical_slot.is_none())
            && (address.bus == 0 || (address.slot == 0 && !spec.hardware().is_i440fx()))
        {
            let (bus, slot) = (format!("{:#04x}", address.bus), format!("{:#04x}", address.slot));
            xml.empty("address", &[("type", "pci"), ("bus", &bus), ("slot", &slot)]);
        }
    });
}

fn write_vlans(xml: &mut XmlWriter, untagged: Option<u16>, trunk: &[u16]) {
    let untagged = untagged.map(|id| id.to_string());
    if !trunk.is_empty() {
        xml.parent("vlan", &[("trunk", "yes")], |xml| {
            if let Some(id) = &untagged {
                xml.empty("tag", &[("id", id), ("nativeMode", "untagged")]);
            }
            for id in trunk {
                xml.empty("tag", &[("id", &id.to_string())]);
            }
        });
    } else if let Some(id) = &untagged {
        xml.parent("vlan", &[], |xml| xml.empty("tag", &[("id", id)]));
    }
}

fn write_other_devices(xml: &mut XmlWriter, spec: &InstanceSpec) {
    let hardware = spec.hardware();
    xml.empty("serial", &[("type", "pty")]);
    xml.parent("channel", &[("type", "unix")], |xml| {
        xml.empty(
            "target",
            &[("type", "virtio"), ("name", "org.qemu.guest_agent.0")],
        );
    });
    xml.empty("controller", &[("type", "usb"), ("model", "qemu-xhci")]);
    xml.empty("input", &[("type", "tablet"), ("bus", "usb")]);
    xml.empty(
        "graphics",
        &[("type", "vnc"), ("autoport", "yes"), ("listen", "127.0.0.1")],
    );
    xml.parent("video", &[], |xml| xml.empty("model", &[("type", "vga")]));
    xml.parent("rng", &[("model", "virtio")], |xml| {
        xml.text("backend", &[("model", "random")], "/dev/urandom");
    });
    if hardware.tpm {
        if let Some(uuid) = hardware.smbios_uuid {
            xml.comment(&format!(
                "Before the first start, copy {TPM_STATE_FILE} to /var/lib/libvirt/swtpm/{uuid}/tpm2/"
            ));
        }
        xml.parent("tpm", &[("model", "tpm-crb")], |xml| {
            xml.empty("backend", &[("type", "emulator"), ("version", "2.0")]);
        });
    }
}
