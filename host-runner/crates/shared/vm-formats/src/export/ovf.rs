//! Writes an OVF 1 descriptor in VMware's dialect, which VirtualBox and Proxmox VE read too.

use std::collections::BTreeSet;

use api_types::{DiskBus, Firmware, GuestOs, InstanceSpec, NicAttachment, NicModel};

use super::xml_writer::XmlWriter;
use super::{cd_drive_count, disk_bus, firmware, nic_model, topology};
use crate::ovf::resource;

const NAMESPACES: [(&str, &str); 5] = [
    ("xmlns", "http://schemas.dmtf.org/ovf/envelope/1"),
    ("xmlns:ovf", "http://schemas.dmtf.org/ovf/envelope/1"),
    (
        "xmlns:rasd",
        "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData",
    ),
    (
        "xmlns:vssd",
        "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_VirtualSystemSettingData",
    ),
    ("xmlns:vmw", "http://www.vmware.com/schema/ovf"),
];
const STREAM_OPTIMIZED: &str = "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized";
/// ESXi 6.7, the first with a virtual TPM.
const HARDWARE_VERSION: &str = "vmx-14";
const SATA_ID: &str = "3";
const IDE_IDS: [&str; 2] = ["4", "5"];
const FIRST_DEVICE_ID: u32 = 6;

/// A streamOptimized VMDK in the package.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OvfDisk {
    /// File name.
    pub name: String,
    /// Size of the file.
    pub file_bytes: u64,
    /// Size of the disk as the guest sees it.
    pub capacity_bytes: u64,
}

/// Returns the descriptor of an instance, with one entry of `disks` for each of the spec's disks.
pub fn ovf_descriptor(spec: &InstanceSpec, disks: &[OvfDisk]) -> String {
    let mut xml = XmlWriter::new();
    xml.parent("Envelope", &NAMESPACES, |xml| {
        write_disk_sections(xml, disks);
        xml.parent("NetworkSection", &[], |xml| {
            xml.text("Info", &[], "Logical networks");
            let names: BTreeSet<String> = spec.nic_attachments().map(network_name).collect();
            for name in names {
                xml.parent("Network", &[("ovf:name", &name)], |xml| {
                    xml.text("Description", &[], &name);
                });
            }
        });
        xml.parent("VirtualSystem", &[("ovf:id", &spec.name)], |xml| {
            xml.text("Info", &[], "A virtual machine");
            xml.text("Name", &[], &spec.name);
            if let Some(note) = &spec.note {
                xml.parent("AnnotationSection", &[], |xml| {
                    xml.text("Info", &[], "Note");
                    xml.text("Annotation", &[], note);
                });
            }
            // The IDs are those of CIM_OperatingSystem.
            let (id, os) = match spec.hardware().os {
                Some(GuestOs::Windows) => ("1", "windows9_64Guest"),
                Some(GuestOs::Linux) => ("101", "other4xLinux64Guest"),
                _ => ("102", "otherGuest64"),
            };
            xml.parent(
                "OperatingSystemSection",
                &[("ovf:id", id), ("vmw:osType", os)],
                |xml| {
                    xml.text("Info", &[], "Guest operating system");
                },
            );
            xml.parent("VirtualHardwareSection", &[], |xml| write_hardware(xml, spec));
        });
    });
    xml.finish()
}

/// Returns a manifest of file names and their SHA-256 digests in hex.
pub fn ovf_manifest(digests: &[(&str, &str)]) -> String {
    digests
        .iter()
        .flat_map(|(name, hex)| ["SHA256(", *name, ")= ", *hex, "\n"])
        .collect()
}

/// Returns whether all hypervisors that read OVF have this bus.
pub(super) fn keeps_bus(bus: DiskBus) -> bool {
    matches!(bus, DiskBus::Sata | DiskBus::Ide)
}

/// Returns VMware's name of a NIC model, if it has that model.
pub(super) fn nic_subtype(model: NicModel) -> Option<&'static str> {
    match model {
        NicModel::E1000 => Some("E1000"),
        NicModel::E1000e => Some("E1000E"),
        NicModel::Vmxnet3 => Some("VmxNet3"),
        NicModel::Virtio | NicModel::Rtl8139 | NicModel::Unknown => None,
    }
}

fn network_name(attachment: NicAttachment<'_>) -> String {
    match attachment {
        NicAttachment::Pool => "NAT".to_owned(),
        NicAttachment::Lan {
            network: Some(name), ..
        } => name.to_owned(),
        NicAttachment::Lan { vlan: None, .. } => "VM Network".to_owned(),
        NicAttachment::Lan { vlan: Some(vlan), .. } => format!("VLAN {vlan}"),
        NicAttachment::Isolated(name) => format!("Internal {name}"),
    }
}

fn write_disk_sections(xml: &mut XmlWriter, disks: &[OvfDisk]) {
    xml.parent("References", &[], |xml| {
        for (index, disk) in disks.iter().enumerate() {
            let (id, size) = (format!("file{index}"), disk.file_bytes.to_string());
            xml.empty(
                "File",
                &[("ovf:href", &disk.name), ("ovf:id", &id), ("ovf:size", &size)],
            );
        }
    });
    xml.parent("DiskSection", &[], |xml| {
        xml.text("Info", &[], "Virtual disks");
        for (index, disk) in disks.iter().enumerate() {
            xml.empty(
                "Disk",
                &[
                    ("ovf:capacity", &disk.capacity_bytes.to_string()),
                    ("ovf:capacityAllocationUnits", "byte"),
                    ("ovf:diskId", &format!("vmdisk{index}")),
                    ("ovf:fileRef", &format!("file{index}")),
                    ("ovf:format", STREAM_OPTIMIZED),
                ],
            );
        }
    });
}

fn write_hardware(xml: &mut XmlWriter, spec: &InstanceSpec) {
    xml.text("Info", &[], "Virtual hardware");
    xml.parent("System", &[], |xml| {
        xml.text("vssd:ElementName", &[], "Virtual Hardware Family");
        xml.text("vssd:InstanceID", &[], "0");
        xml.text("vssd:VirtualSystemIdentifier", &[], &spec.name);
        xml.text("vssd:VirtualSystemType", &[], HARDWARE_VERSION);
    });
    xml.parent("Item", &[], |xml| {
        let fields = [
            ("AllocationUnits", "hertz * 10^6"),
            ("VirtualQuantity", &spec.vcpus.to_string()),
        ];
        write_fields(xml, resource::CPU, "1", "CPU", &fields);
        let (_, cores, threads) = topology(spec);
        xml.text(
            "vmw:CoresPerSocket",
            &[("ovf:required", "false")],
            &(cores * threads).to_string(),
        );
    });
    xml.parent("Item", &[], |xml| {
        let fields = [
            ("AllocationUnits", "byte * 2^20"),
            ("VirtualQuantity", &spec.memory_mib.0.to_string()),
        ];
        write_fields(xml, resource::MEMORY, "2", "Memory", &fields);
    });
    let mut ids = (FIRST_DEVICE_ID..).map(|id| id.to_string());
    let mut next_id = || ids.next().unwrap_or_default();
    write_storage(xml, spec, &mut next_id);
    for (index, attachment) in spec.nic_attachments().enumerate() {
        write_nic(xml, spec, index, &network_name(attachment), &next_id());
    }
    if spec.hardware().tpm {
        xml.parent("Item", &[("ovf:required", "false")], |xml| {
            write_fields(
                xml,
                resource::OTHER,
                &next_id(),
                "Virtual TPM",
                &[("ResourceSubType", "vmware.vtpm")],
            );
        });
    }
    write_setting(
        xml,
        "firmware",
        if firmware(spec) == Firmware::Bios {
            "bios"
        } else {
            "efi"
        },
    );
    if firmware(spec) == Firmware::SecureBoot {
        write_setting(xml, "bootOptions.efiSecureBootEnabled", "true");
    }
    // VMware takes the bytes as they are in SMBIOS, where the first three fields are little-endian.
    if let Some(uuid) = spec.hardware().smbios_uuid {
        write_setting(
            xml,
            "uuid",
            &uuid::Uuid::from_bytes(uuid.to_bytes_le()).to_string(),
        );
    }
}

fn write_storage(xml: &mut XmlWriter, spec: &InstanceSpec, next_id: &mut impl FnMut() -> String) {
    xml.parent("Item", &[], |xml| {
        let fields = [("Address", "0"), ("ResourceSubType", "vmware.sata.ahci")];
        write_fields(
            xml,
            resource::OTHER_CONTROLLER,
            SATA_ID,
            "SATA controller",
            &fields,
        );
    });
    let is_ide = |index: usize| disk_bus(spec, index) == DiskBus::Ide;
    if (0..spec.disks.len()).any(is_ide) {
        for (channel, id) in ["0", "1"].into_iter().zip(IDE_IDS) {
            xml.parent("Item", &[], |xml| {
                write_fields(
                    xml,
                    resource::IDE_CONTROLLER,
                    id,
                    "IDE controller",
                    &[("Address", channel)],
                );
            });
        }
    }
    let (mut ide_count, mut sata_count) = (0_usize, 0_usize);
    let mut place = |is_ide: bool| {
        if is_ide {
            ide_count += 1;
            (
                IDE_IDS[usize::from(ide_count > 2)],
                ((ide_count - 1) % 2).to_string(),
            )
        } else {
            sata_count += 1;
            (SATA_ID, (sata_count - 1).to_string())
        }
    };
    for index in 0..spec.disks.len() {
        let ((parent, port), disk) = (place(is_ide(index)), format!("ovf:/disk/vmdisk{index}"));
        xml.parent("Item", &[], |xml| {
            let fields = [
                ("AddressOnParent", port.as_str()),
                ("HostResource", &disk),
                ("Parent", parent),
            ];
            write_fields(
                xml,
                resource::DISK,
                &next_id(),
                &format!("Hard disk {}", index + 1),
                &fields,
            );
        });
    }
    for index in 0..cd_drive_count(spec) {
        let (parent, port) = place(false);
        xml.parent("Item", &[("ovf:required", "false")], |xml| {
            let fields = [
                ("AddressOnParent", port.as_str()),
                ("AutomaticAllocation", "false"),
                ("Parent", parent),
            ];
            write_fields(
                xml,
                resource::CD_DRIVE,
                &next_id(),
                &format!("CD drive {}", index + 1),
                &fields,
            );
        });
    }
}

fn write_nic(xml: &mut XmlWriter, spec: &InstanceSpec, index: usize, network: &str, id: &str) {
    let nic = spec.hardware().nic(index);
    let mut fields = vec![
        (
            "AutomaticAllocation",
            if nic.disconnected { "false" } else { "true" },
        ),
        ("Connection", network),
        (
            "ResourceSubType",
            nic_subtype(nic_model(spec, index)).unwrap_or("E1000"),
        ),
    ];
    fields.extend(nic.mac.as_deref().map(|mac| ("Address", mac)));
    xml.parent("Item", &[], |xml| {
        write_fields(
            xml,
            resource::NIC,
            id,
            &format!("Network adapter {}", index + 1),
            &fields,
        );
        if let Some(slot) = nic.pci_address.and_then(|address| address.physical_slot) {
            write_setting(xml, "slotInfo.pciSlotNumber", &slot.to_string());
        }
    });
}

/// Writes the fields of an item in alphabetical order, which the schema requires.
fn write_fields(xml: &mut XmlWriter, kind: u16, id: &str, name: &str, others: &[(&str, &str)]) {
    let kind = kind.to_string();
    let mut fields = vec![
        ("ElementName", name),
        ("InstanceID", id),
        ("ResourceType", kind.as_str()),
    ];
    fields.extend_from_slice(others);
    fields.sort_unstable();
    for (field, value) in fields {
        xml.text(&format!("rasd:{field}"), &[], value);
    }
}

fn write_setting(xml: &mut XmlWriter, key: &str, value: &str) {
    xml.empty(
        "vmw:Config",
        &[("ovf:required", "false"), ("vmw:key", key), ("vmw:value", value)],
    );
}
