//! The `VirtualHardwareSection` of an OVF descriptor.

use api_types::{BootDevice, BootDeviceKind, Firmware, GuestOs};

use super::package::{Package, unit_bytes};
use super::resource;
use crate::draft::{BootEntry, Controller, Draft, Network, Nic};
use crate::error::FormatError;
use crate::text::{self, is_listed, is_off};
use crate::vmware;
use crate::xml::Element;

const ITEMS_MAX: usize = 512;

/// One device. A profile may repeat its element to override some fields.
#[derive(Debug)]
struct Item<'a>(Vec<Element<'a>>);

impl<'a> Item<'a> {
    fn field(&self, name: &str) -> Option<&'a str> {
        self.0.iter().rev().find_map(|element| element.text_at(name))
    }

    fn number(&self, name: &str) -> Result<Option<u64>, FormatError> {
        text::optional_number(name, self.field(name))
    }

    fn kind(&self) -> Option<u16> {
        self.field("ResourceType")?.parse().ok()
    }

    fn subtype(&self) -> &'a str {
        self.field("ResourceSubType").unwrap_or_default()
    }

    fn subject(&self) -> &'a str {
        ["ElementName", "Caption", "Description"]
            .into_iter()
            .find_map(|name| self.field(name))
            .unwrap_or("device")
    }

    fn starts_connected(&self) -> bool {
        !self.field("AutomaticAllocation").is_some_and(is_off)
    }

    /// Returns one of VMware's settings.
    fn setting(&self, key: &str) -> Option<&'a str> {
        self.0.iter().rev().find_map(|element| setting(*element, key))
    }
}

/// Returns the keys and values of VMware's `Config` and `ExtraConfig` elements.
fn settings(parent: Element<'_>) -> impl Iterator<Item = (&str, &str)> {
    let elements = parent
        .children()
        .filter(|child| is_listed("Config ExtraConfig", child.name()));
    elements.filter_map(|element| Some((element.attribute("key")?, element.attribute("value")?)))
}

fn setting<'a>(parent: Element<'a>, key: &str) -> Option<&'a str> {
    settings(parent)
        .find(|(name, _)| name.eq_ignore_ascii_case(key))
        .map(|(_, value)| value)
}

/// Returns whether a `VirtualSystem` says how it boots. VirtualBox's element does so by omission too.
pub(super) fn states_firmware(system: Element<'_>) -> bool {
    let section = system.find("VirtualHardwareSection");
    system.find("Machine").is_some() || section.and_then(|section| setting(section, "firmware")).is_some()
}

pub(super) fn read(
    system: Element<'_>,
    section: Element<'_>,
    package: &Package<'_>,
    draft: &mut Draft,
) -> Result<(), FormatError> {
    read_settings(section, draft)?;
    let items = in_address_order(items(section, package.profiles.first().copied())?);
    if !items.iter().any(|item| item.kind() == Some(resource::MEMORY)) {
        return Err(FormatError::Missing("memory size"));
    }
    let mut bootable = Vec::new();
    for item in &items {
        let before = device_counts(draft);
        read_item(item, &items, package, draft)?;
        let added = before
            .into_iter()
            .zip(device_counts(draft))
            .find(|(before, after)| before != after);
        if let Some(((kind, count), _)) = added
            && let Ok(index) = u8::try_from(count)
        {
            bootable.push((item.field("InstanceID"), BootDevice { kind, index }));
        }
    }
    for entry in system
        .all("BootOrderSection")
        .chain(section.all("BootOrderSection"))
        .take(ITEMS_MAX)
    {
        let named = (bootable.iter()).find(|(id, _)| id.is_some() && *id == entry.attribute("instanceId"));
        draft.boot_order.extend(match (named, entry.attribute("type")) {
            (Some((_, device)), _) => Some(BootEntry::Position(*device)),
            (None, Some("disk")) => Some(BootEntry::Kind(BootDeviceKind::Disk)),
            (None, Some("cdrom")) => Some(BootEntry::Kind(BootDeviceKind::Cd)),
            (None, Some("net")) => Some(BootEntry::Kind(BootDeviceKind::Nic)),
            _ => None,
        });
    }
    Ok(())
}

fn device_counts(draft: &Draft) -> [(BootDeviceKind, usize); 3] {
    [
        (BootDeviceKind::Disk, draft.disks.len()),
        (BootDeviceKind::Cd, draft.cd_drives.len()),
        (BootDeviceKind::Nic, draft.nics.len()),
    ]
}

/// Sorts the disks as the firmware finds them: by controller, and then by their address on it. The kinds of controller keep
/// the order in which the disks first use them.
fn in_address_order(items: Vec<Item<'_>>) -> Vec<Item<'_>> {
    let mut kinds = Vec::new();
    let number = |item: &Item<'_>, name| item.field(name).and_then(|value| value.parse::<u64>().ok());
    let mut address = |item: &Item<'_>| {
        item.kind()
            .filter(|kind| [resource::DISK, resource::LOGICAL_DISK].contains(kind))?;
        let is_parent = |other: &&Item<'_>| {
            item.field("Parent")
                .is_some_and(|id| other.field("InstanceID") == Some(id))
        };
        let parent = items.iter().find(is_parent);
        let kind = parent.and_then(Item::kind);
        kinds.push(kind);
        Some((
            kinds.iter().position(|known| *known == kind),
            parent.map(|parent| (number(parent, "Address"), number(parent, "InstanceID"))),
            number(item, "AddressOnParent"),
        ))
    };
    let addresses: Vec<_> = items.iter().map(&mut address).collect();
    let mut addressed: Vec<_> = addresses.into_iter().zip(items).collect();
    addressed.sort_by_key(|(address, _)| *address);
    addressed.into_iter().map(|(_, item)| item).collect()
}

/// Returns the devices of a profile.
fn items<'a>(section: Element<'a>, profile: Option<&str>) -> Result<Vec<Item<'a>>, FormatError> {
    let elements: Vec<Element<'a>> = section
        .children()
        .filter(|child| is_listed("Item StorageItem EthernetPortItem", child.name()))
        .collect();
    if elements.len() > ITEMS_MAX {
        return Err(FormatError::TooMany {
            what: "devices",
            max: ITEMS_MAX,
        });
    }
    let mut items: Vec<Item<'a>> = Vec::new();
    for element in elements {
        let profiles = element.attribute("configuration");
        let is_in_profile =
            profiles.is_none_or(|list| profile.is_some_and(|profile| is_listed(list, profile)));
        if !is_in_profile || matches!(element.attribute("bound"), Some("min" | "max")) {
            continue;
        }
        let id = element.text_at("InstanceID");
        match items
            .iter_mut()
            .find(|item| profiles.is_some() && id.is_some() && item.field("InstanceID") == id)
        {
            Some(item) => item.0.push(element),
            None => items.push(Item(vec![element])),
        }
    }
    Ok(items)
}

fn read_item(
    item: &Item<'_>,
    items: &[Item<'_>],
    package: &Package<'_>,
    draft: &mut Draft,
) -> Result<(), FormatError> {
    let subject = item.subject();
    let host_resource = item.field("HostResource").unwrap_or_default();
    match (item.kind(), item.subtype()) {
        (_, "vmware.vtpm") => draft.has_tpm = true,
        (_, "vmware.pcipassthrough") => draft.notes.passthrough(subject),
        (Some(resource::CPU), _) => {
            draft.vcpus = item.number("VirtualQuantity")?.unwrap_or(1);
            let cores_per_socket = item.number("CoresPerSocket")?.unwrap_or(draft.vcpus);
            draft.sockets = draft.vcpus.checked_div(cores_per_socket).unwrap_or(1).max(1);
        }
        (Some(resource::MEMORY), _) => {
            let unit = unit_bytes(item.field("AllocationUnits").unwrap_or("MegaBytes"))?;
            let quantity = item
                .number("VirtualQuantity")?
                .ok_or(FormatError::Missing("memory size"))?;
            draft.memory_bytes = quantity.saturating_mul(unit);
        }
        (Some(resource::DISK | resource::LOGICAL_DISK), _) => {
            let parent = item
                .field("Parent")
                .and_then(|id| items.iter().find(|other| other.field("InstanceID") == Some(id)));
            let controller = parent.map_or(Controller::Sata, |parent| controller(parent, draft.os));
            draft
                .disks
                .extend(package.disk(subject, host_resource, controller, &mut draft.notes)?);
        }
        (Some(resource::CD_DRIVE | resource::DVD_DRIVE), _) => {
            draft.cd_drives.push(subject.to_owned());
            if let Some(name) = package.file_name(host_resource) {
                draft.notes.cd_medium(subject, name);
            }
        }
        (Some(resource::NIC), _) => draft.nics.push(nic(item)),
        (Some(resource::FLOPPY_DRIVE | resource::SERIAL_PORT), _) if !item.starts_connected() => {}
        (Some(resource::DISPLAY), _) if item.setting("enable3DSupport") == Some("true") => {
            draft.notes.omit_device("3D graphics");
        }
        (
            Some(
                resource::IDE_CONTROLLER
                | resource::SCSI_CONTROLLER
                | resource::OTHER_CONTROLLER
                | resource::USB_CONTROLLER
                | resource::DISPLAY,
            ),
            _,
        )
        | (_, "vmware.vmci") => {}
        _ => draft.notes.omit_device(subject),
    }
    Ok(())
}

fn controller(item: &Item<'_>, os: Option<GuestOs>) -> Controller {
    let subtype = item.subtype();
    let lower = subtype.to_ascii_lowercase();
    match item.kind() {
        Some(resource::IDE_CONTROLLER) => Controller::Ide,
        _ if lower.contains("ahci") || lower.contains("sata") => Controller::Sata,
        _ if lower.contains("nvme") => Controller::Unavailable("NVMe".to_owned()),
        _ => vmware::scsi_controller(if subtype.is_empty() { "SCSI" } else { subtype }, os),
    }
}

fn nic(item: &Item<'_>) -> Nic {
    let name = item.field("Connection").unwrap_or_default();
    let network = match name.to_ascii_lowercase().as_str() {
        "nat" | "natnetwork" => Network::Nat(name.to_owned()),
        "hostonly" | "host-only" | "internal" => Network::Private(name.to_owned()),
        // The names that exports use.
        lower => match lower.split_once(' ') {
            Some(("internal", isolated)) => Network::Private(isolated.to_owned()),
            _ => Network::bridge(name),
        },
    };
    Nic {
        mac: item.field("Address").map(str::to_owned),
        is_disconnected: !item.starts_connected(),
        pci_address: item
            .setting("slotInfo.pciSlotNumber")
            .and_then(vmware::nic_address),
        ..Nic::with_model_name(
            item.subject(),
            item.field("ResourceSubType").unwrap_or("E1000"),
            network,
        )
    }
}

fn read_settings(section: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    const KNOWN: &str = "firmware bootoptions poweropinfo cpuhotaddenabled cpuhotremoveenabled memoryhotaddenabled \
                         uefi sgxinfo simultaneousthreads";
    let secure_boot =
        setting(section, "bootOptions.efiSecureBootEnabled").or(setting(section, "uefi.secureBoot.enabled"));
    if setting(section, "firmware").is_some_and(|name| name.eq_ignore_ascii_case("efi")) {
        draft.firmware = if secure_boot.is_none_or(is_off) {
            Firmware::Uefi
        } else {
            Firmware::SecureBoot
        };
    }
    if let Some(uuid) = setting(section, "uuid.bios").or(setting(section, "uuid")) {
        let family = section.text_at("System/VirtualSystemType").unwrap_or_default();
        let version = family.rsplit('-').next().and_then(|number| number.parse().ok());
        vmware::set_bios_uuid(draft, text::uuid("uuid", uuid)?, version.unwrap_or_default());
    }
    for (key, value) in settings(section) {
        let lower = key.to_ascii_lowercase();
        let group = lower.split('.').next().unwrap_or_default();
        if !is_off(value) && !is_listed(KNOWN, group) && !vmware::is_irrelevant_key(&lower) {
            draft.notes.omit_setting(key);
        }
    }
    let known_children = "Info System Item StorageItem EthernetPortItem Config ExtraConfig BootOrderSection";
    for child in section
        .children()
        .filter(|child| !is_listed(known_children, child.name()))
    {
        draft.notes.omit_setting(child.name());
    }
    Ok(())
}
