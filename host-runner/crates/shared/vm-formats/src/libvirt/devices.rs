//! The `devices` element of a libvirt domain.

use api_types::{ImportTopic, NicPciAddress, ScsiController};

use super::omit_other_children;
use crate::draft::{BootEntry, Chipset, Controller, Disk, Draft, Network, Nic};
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location};
use crate::notes::excerpt;
use crate::text::{self, is_listed};
use crate::vm::BackingChain;
use crate::xml::Element;

const DEVICES_MAX: usize = 1024;

pub(super) fn read(devices: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    if devices.children().count() > DEVICES_MAX {
        return Err(FormatError::TooMany {
            what: "devices",
            max: DEVICES_MAX,
        });
    }
    let mut boot_order = Vec::new();
    for device in devices.children() {
        let subject = match device.name() {
            "disk" => {
                let subject = device.attribute_at("target", "dev").unwrap_or("disk").to_owned();
                read_drive(device, devices, &subject, draft)?;
                subject
            }
            "interface" => {
                let subject = format!("interface {}", draft.nics.len() + 1);
                read_nic(device, &subject, draft)?;
                subject
            }
            _ => {
                note_other_device(device, draft);
                continue;
            }
        };
        if let Some(position) = text::optional_number("boot/@order", device.attribute_at("boot", "order"))? {
            boot_order.push((position, subject));
        }
    }
    // Without a boot order of its own, the first disk of a bus boots: `vda`, wherever it is listed.
    let bus = |disk: &Disk| disk.content.subject.chars().take(2).collect::<String>();
    let buses: Vec<String> = draft.disks.iter().map(bus).collect();
    draft.disks.sort_by_cached_key(|disk| {
        let name = &disk.content.subject;
        (
            buses.iter().position(|other| *other == bus(disk)),
            name.len(),
            name.clone(),
        )
    });
    boot_order.sort();
    draft.boot_order.extend(
        boot_order
            .into_iter()
            .map(|(_, subject)| BootEntry::Device(subject)),
    );
    Ok(())
}

fn read_drive(
    drive: Element<'_>,
    devices: Element<'_>,
    subject: &str,
    draft: &mut Draft,
) -> Result<(), FormatError> {
    const KNOWN: &str = "driver source target address alias boot backingStore readonly shareable transient serial wwn \
                         iotune auth encryption";
    match drive.attribute("device").unwrap_or("disk") {
        "cdrom" => {
            draft.cd_drives.push(subject.to_owned());
            if let Some(medium) = ["file", "volume", "name"]
                .into_iter()
                .find_map(|name| drive.attribute_at("source", name))
            {
                draft.notes.cd_medium(subject, medium);
            }
            return Ok(());
        }
        "floppy" => {
            draft.notes.omit_device("floppy drive");
            return Ok(());
        }
        _ => {}
    }
    let Some(file) = locate(drive, subject, draft) else {
        return Ok(());
    };
    let mut disk = Disk::new(
        subject,
        controller(drive, devices, subject, draft.chipset),
        Some(file),
    );
    disk.content.backing = backing_chain(drive, subject, draft);
    if let Some(limits) = drive.find("iotune") {
        let limit =
            |name: &str| text::optional_number(name, limits.text_at(name)).map(Option::unwrap_or_default);
        disk.set_limit(limit("total_bytes_sec")?, limit("total_iops_sec")?);
        omit_other_children(limits, "total_bytes_sec total_iops_sec", subject, draft);
    }
    let has_any = |names: &str| drive.children().any(|child| is_listed(names, child.name()));
    if has_any("readonly shareable transient") {
        draft.notes.shared_disk(subject);
    }
    if has_any("serial wwn") {
        draft.notes.disk_identity(subject);
    }
    omit_other_children(drive, KNOWN, subject, draft);
    draft.disks.push(disk);
    Ok(())
}

/// Reads the nested `backingStore` elements. An empty one ends the chain.
fn backing_chain(drive: Element<'_>, subject: &str, draft: &mut Draft) -> BackingChain {
    let mut chain = BackingChain::default();
    for store in std::iter::successors(drive.find("backingStore"), |store| store.find("backingStore")) {
        if store.children().next().is_none() {
            chain.is_complete = true;
        } else {
            chain.files.extend(locate(store, subject, draft));
        }
    }
    chain
}

/// Returns the file of a disk or backing store, or notes why it cannot be read.
fn locate(drive: Element<'_>, subject: &str, draft: &mut Draft) -> Option<ForeignFile> {
    let source = |name: &str| drive.attribute_at("source", name);
    // libvirt never probes.
    let format_name = drive
        .attribute_at("driver", "type")
        .or(drive.attribute_at("format", "type"))
        .unwrap_or("raw");
    let format = DiskFormat::from_name(format_name);
    let obstacle = if drive
        .find("encryption")
        .or(drive.find("source/encryption"))
        .is_some()
    {
        "The disk is encrypted by libvirt".to_owned()
    } else if drive.find("source/slices").is_some() {
        "The disk is only a slice of its file".to_owned()
    } else if format.is_none() {
        format!("The disk format {} is not supported", excerpt(format_name))
    } else if let Some(path) = source("file").or(source("dev")).or(source("volume")) {
        let location = match source("pool") {
            Some(pool) => Location::libvirt_volume(pool, path),
            None => Location::path(path),
        };
        if location.is_none() {
            draft.notes.unsafe_location(subject, path);
        }
        return location.map(|location| ForeignFile { location, format });
    } else if let Some(protocol) = source("protocol") {
        format!("The disk is on network storage ({})", excerpt(protocol))
    } else {
        "The disk is not a file or block device".to_owned()
    };
    let message =
        format!("{obstacle}. Copy it to a plain qcow2 file with qemu-img convert, and attach that instead.");
    draft.notes.blocked(ImportTopic::Disk, subject, &message);
    None
}

fn controller(
    drive: Element<'_>,
    devices: Element<'_>,
    target: &str,
    chipset: Option<Chipset>,
) -> Controller {
    let implied_bus = match target.get(..2) {
        Some("vd") => "virtio",
        Some("sd") => "scsi",
        _ => "ide",
    };
    match drive.attribute_at("target", "bus").unwrap_or(implied_bus) {
        "virtio" => Controller::Virtio,
        "ide" if chipset != Some(Chipset::Q35) => Controller::Ide,
        "ide" | "sata" => Controller::Sata,
        "scsi" => {
            let index = drive.attribute_at("address", "controller").unwrap_or("0");
            let controller = devices.all("controller").find(|controller| {
                controller.attribute("type") == Some("scsi")
                    && controller.attribute("index").unwrap_or("0") == index
            });
            match controller
                .and_then(|controller| controller.attribute("model"))
                .unwrap_or("auto")
            {
                "auto" | "lsilogic" => Controller::Scsi(ScsiController::Lsi),
                "lsisas1078" => Controller::Scsi(ScsiController::Megasas),
                "vmpvscsi" => Controller::Scsi(ScsiController::Pvscsi),
                model if model.starts_with("virtio") => Controller::Scsi(ScsiController::Virtio),
                model => Controller::Unavailable(model.to_owned()),
            }
        }
        bus => Controller::Unavailable(bus.to_owned()),
    }
}

fn read_nic(interface: Element<'_>, subject: &str, draft: &mut Draft) -> Result<(), FormatError> {
    const KNOWN: &str =
        "mac source model address alias target boot link vlan driver rom virtualport filterref";
    let model = interface.attribute_at("model", "type").unwrap_or("rtl8139");
    draft.nics.push(Nic {
        mac: interface.attribute_at("mac", "address").map(str::to_owned),
        is_disconnected: interface.attribute_at("link", "state") == Some("down"),
        pci_address: interface.find("address").and_then(pci_address),
        ..Nic::with_model_name(subject, model, network(interface)?)
    });
    if interface.find("filterref").is_some() {
        draft.notes.dropped(
            ImportTopic::Network,
            subject,
            "libvirt's network filter is not imported. Set up its rules in the guest.",
        );
    }
    omit_other_children(interface, KNOWN, subject, draft);
    Ok(())
}

fn network(interface: Element<'_>) -> Result<Network, FormatError> {
    let source = ["network", "bridge", "dev"]
        .into_iter()
        .find_map(|name| interface.attribute_at("source", name));
    let kind = interface.attribute("type").unwrap_or("network");
    let name = source.unwrap_or(kind).to_owned();
    let vlan_element = interface.find("vlan");
    let is_bridged = match kind {
        // libvirt's own virtual networks have bridges called virbrN.
        "bridge" => !name.starts_with("virbr"),
        "direct" | "hostdev" => true,
        // The XML does not say how a virtual network forwards. Only a bridged one can have VLANs.
        "network" => vlan_element.is_some() || name.contains("bridge"),
        "user" => false,
        _ => return Ok(Network::Private(name)),
    };
    if !is_bridged {
        return Ok(Network::Nat(name));
    }
    let tags: Vec<Element<'_>> = vlan_element
        .into_iter()
        .flat_map(|vlan| vlan.all("tag"))
        .collect();
    let is_trunk = tags.len() > 1 || interface.attribute_at("vlan", "trunk") == Some("yes");
    let (mut vlan, mut trunk) = (None, Vec::new());
    for tag in tags {
        let id = text::number("vlan/tag/@id", tag.attribute("id").unwrap_or_default())?;
        if is_trunk && tag.attribute("nativeMode") != Some("untagged") {
            trunk.push(id..=id);
        } else {
            vlan = Some(id);
        }
    }
    Ok(Network::Bridge { name, vlan, trunk })
}

fn pci_address(address: Element<'_>) -> Option<NicPciAddress> {
    let number = |name: &str| {
        let value = address.attribute(name).unwrap_or("0");
        value
            .strip_prefix("0x")
            .map_or_else(|| value.parse::<u8>(), |hex| u8::from_str_radix(hex, 16))
            .ok()
    };
    if address.attribute("type") != Some("pci") || number("function") != Some(0) {
        return None;
    }
    Some(NicPciAddress {
        bus: number("bus")?,
        slot: number("slot")?,
        physical_slot: None,
    })
}

fn note_other_device(device: Element<'_>, draft: &mut Draft) {
    let notes = &mut draft.notes;
    let kind = device.attribute("type").unwrap_or_default();
    match device.name() {
        "hostdev" => notes.passthrough(&format!("hostdev ({kind})")),
        "filesystem" => notes.shared_folder(device.attribute_at("target", "dir").unwrap_or("filesystem")),
        "input" if is_listed("passthrough evdev", kind) => notes.passthrough("input"),
        "serial" if kind != "pty" => notes.omit_device(&format!("serial port ({kind})")),
        "channel" => match device.attribute_at("target", "name") {
            Some("org.qemu.guest_agent.0" | "com.redhat.spice.0") => {}
            name => notes.omit_device(&format!("channel {}", name.unwrap_or(kind))),
        },
        "video" => {
            if let Some(model) = device
                .attribute_at("model", "type")
                .filter(|model| !is_listed("vga none", model))
            {
                notes.omit_device(&format!("{model} display (replaced by standard VGA)"));
            }
        }
        "sound" => notes.omit_device("sound card"),
        "redirdev" => notes.omit_device("USB redirection"),
        // libvirt lists the watchdog that is part of every q35 chipset.
        "watchdog" if device.attribute("model") == Some("itco") => {}
        "emulator" | "controller" | "input" | "serial" | "console" | "graphics" | "audio" | "memballoon"
        | "rng" | "tpm" | "hub" => {}
        other => notes.omit_device(other),
    }
}
