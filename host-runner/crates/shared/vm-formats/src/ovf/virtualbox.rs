//! The `vbox:Machine` element, in which VirtualBox exports what OVF cannot express.

use api_types::{BootDeviceKind, ClockBase, Firmware, ImportTopic, NicPciAddress};

use crate::draft::{BootEntry, Draft, Network, Nic};
use crate::error::FormatError;
use crate::text::{self, is_listed};
use crate::xml::Element;

/// The PCI slots of the first adapters, which Linux names `enp0s3`, `enp0s8` and so on.
const NIC_SLOTS: [u8; 8] = [3, 8, 9, 10, 16, 17, 18, 19];

/// Elements of `Hardware` that are read, are repeated by the OVF items, or concern only VirtualBox.
const KNOWN_HARDWARE: &str = "CPU Memory Firmware BIOS Boot RTC Network TrustedPlatformModule SharedFolders USB HID \
    Display Chipset Paravirt HPET AudioAdapter StorageControllers GuestProperties Clipboard DragAndDrop RemoteDisplay \
    VideoCapture Recording Frontend IO Guest UART LPT EmulatedUSB HostPci";

pub(super) fn read(machine: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    let Some(hardware) = machine.find("Hardware") else {
        return Ok(());
    };
    let uuid = hardware.attribute("uuid").or(machine.attribute("uuid"));
    draft.smbios_uuid = uuid.map(|uuid| text::uuid("uuid", uuid)).transpose()?;
    if let Some(architecture) = machine
        .attribute_at("Platform", "architecture")
        .filter(|name| *name != "x86")
    {
        draft.set_architecture(architecture);
    }
    if hardware
        .attribute_at("Firmware", "type")
        .is_some_and(|kind| kind.starts_with("EFI"))
    {
        draft.firmware = Firmware::Uefi;
    }
    draft.has_tpm |= hardware
        .attribute_at("TrustedPlatformModule", "type")
        .is_some_and(|kind| kind != "None");
    let clock = hardware
        .attribute_at("RTC", "localOrUTC")
        .or(machine.attribute_at("Platform/RTC", "localOrUTC"));
    draft.clock = Some(if clock == Some("UTC") {
        ClockBase::Utc
    } else {
        ClockBase::Local
    });
    if let Some(boot) = hardware.find("Boot") {
        let kinds = boot
            .all("Order")
            .filter_map(|entry| match entry.attribute("device")? {
                "HardDisk" => Some(BootDeviceKind::Disk),
                "DVD" => Some(BootDeviceKind::Cd),
                "Network" => Some(BootDeviceKind::Nic),
                _ => None,
            });
        draft.boot_order = kinds.map(BootEntry::Kind).collect();
    }
    if let Some(network) = hardware.find("Network") {
        draft.nics.clear();
        for adapter in network
            .all("Adapter")
            .filter(|adapter| adapter.attribute("enabled") == Some("true"))
        {
            read_adapter(adapter, draft)?;
        }
    }
    for folder in hardware
        .find("SharedFolders")
        .into_iter()
        .flat_map(Element::children)
    {
        draft
            .notes
            .shared_folder(folder.attribute("name").unwrap_or("SharedFolder"));
    }
    for path in ["USB/DeviceFilters/DeviceFilter", "HostPci/Devices/Device"] {
        if let Some(device) = hardware.find(path) {
            draft.notes.passthrough(device.attribute("name").unwrap_or(path));
        }
    }
    for child in hardware
        .children()
        .filter(|child| !is_listed(KNOWN_HARDWARE, child.name()))
    {
        draft.notes.omit_setting(child.name());
    }
    Ok(())
}

fn read_adapter(adapter: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    let slot = text::number("Adapter/@slot", adapter.attribute("slot").unwrap_or("0"))?;
    let subject = format!("Adapter {}", slot.saturating_add(1));
    let mode = adapter.children().find(|child| child.name() != "DisabledModes");
    let name = |default: &str| {
        mode.and_then(|mode| mode.attribute("name"))
            .unwrap_or(default)
            .to_owned()
    };
    let network = match mode.map(Element::name) {
        None | Some("NAT" | "NATNetwork") => Network::Nat(name("NAT")),
        Some("BridgedInterface") => Network::bridge(&name("")),
        Some(_) => Network::Private(name("intnet")),
    };
    if adapter.find("NAT/Forwarding").is_some() {
        draft.notes.dropped(
            ImportTopic::Network,
            &subject,
            "VirtualBox's port forwards are not imported. Add them to the instance afterwards.",
        );
    }
    let pci_slot = usize::try_from(slot).ok().and_then(|index| NIC_SLOTS.get(index));
    draft.nics.push(Nic {
        mac: adapter.attribute("MACAddress").map(str::to_owned),
        is_disconnected: mode.is_none() || adapter.attribute("cable") == Some("false"),
        pci_address: pci_slot.map(|slot| NicPciAddress {
            bus: 0,
            slot: *slot,
            physical_slot: None,
        }),
        ..Nic::with_model_name(&subject, adapter.attribute("type").unwrap_or("Am79C973"), network)
    });
    Ok(())
}
