//! Lists a host's PCI and USB devices, and why some cannot be passed through.

use std::path::{Path, PathBuf};

use api::{DeviceBus, DeviceObstacle, HostDevice};

use super::host_usage::HostUsage;
use super::names::{self, ListedName};
use super::sysfs::{PCI_DEVICES, USB_DEVICES, entries, link_name, read};

/// Prefixes of PCI class codes.
const DISPLAY_CLASS: &str = "0x03";
const AUDIO_CLASS: &str = "0x0403";
const BRIDGE_CLASS: &str = "0x06";
const PCI_BRIDGE_CLASS: &str = "0x0604";

const USB_HUB_CLASS: &str = "09";
const NAME_CHARS_MAX: usize = 128;

/// Returns the devices below `root`, except bridges and hubs. None is marked as assigned.
pub fn scan(root: &Path) -> Vec<HostDevice> {
    let usage = HostUsage::scan(root);
    let mut devices = pci_devices(root, &usage);
    devices.extend(usb_devices(root, &usage));
    devices
}

#[derive(Debug)]
struct PciFunction {
    address: String,
    /// Canonical sysfs directory.
    dir: PathBuf,
    class: String,
    iommu_group: Option<u32>,
}

impl PciFunction {
    fn read((address, link): (String, PathBuf)) -> Option<Self> {
        let dir = link.canonicalize().ok()?;
        Some(Self {
            address,
            class: read(dir.join("class")),
            iommu_group: link_name(dir.join("iommu_group")).and_then(|group| group.parse().ok()),
            dir,
        })
    }

    fn slot(&self) -> Option<&str> {
        self.address.split('.').next()
    }

    /// Returns whether this function is passed through with `first`. Functions that the IOMMU separates, such
    /// as the ports of a NIC, are devices of their own, except for a GPU's audio output.
    fn belongs_to(&self, first: &Self) -> bool {
        let is_gpu_audio = first.class.starts_with(DISPLAY_CLASS)
            && self.class.starts_with(AUDIO_CLASS)
            && self.address.ends_with(".1");
        self.slot() == first.slot() && (self.iommu_group == first.iommu_group || is_gpu_audio)
    }
}

fn pci_devices(root: &Path, usage: &HostUsage) -> Vec<HostDevice> {
    let all = entries(root.join(PCI_DEVICES)).into_iter();
    let all: Vec<PciFunction> = all.filter_map(PciFunction::read).collect();
    let mut devices: Vec<(&PciFunction, Vec<&PciFunction>)> = Vec::new();
    for function in all
        .iter()
        .filter(|function| !function.class.starts_with(BRIDGE_CLASS))
    {
        match devices.iter_mut().find(|(first, _)| function.belongs_to(first)) {
            Some((_, functions)) => functions.push(function),
            None => devices.push((function, vec![function])),
        }
    }
    let describe = |(first, functions): (&PciFunction, Vec<&PciFunction>)| {
        let id = |file| read(first.dir.join(file)).replace("0x", "");
        let model = format!("{}:{}", id("vendor"), id("device"));
        let used = functions
            .iter()
            .find_map(|function| usage.obstacle(&function.dir));
        HostDevice {
            bus: DeviceBus::Pci,
            address: first.address.clone(),
            name: display_name(names::look_up(root, "pci.ids", &model), &model),
            model,
            is_gpu: first.class.starts_with(DISPLAY_CLASS),
            iommu_group: first.iommu_group,
            functions: functions
                .iter()
                .skip(1)
                .map(|other| other.address.clone())
                .collect(),
            obstacle: used.or_else(|| isolation_obstacle(&functions, &all)),
            used_by: None,
        }
    };
    devices.into_iter().map(describe).collect()
}

/// The IOMMU isolates groups, so a guest could reach any other device in the group of one that it has.
fn isolation_obstacle(functions: &[&PciFunction], all: &[PciFunction]) -> Option<DeviceObstacle> {
    if functions.iter().any(|function| function.iommu_group.is_none()) {
        return Some(DeviceObstacle::NoIommu);
    }
    let shares_group = |other: &PciFunction| {
        !other.class.starts_with(PCI_BRIDGE_CLASS)
            && functions.iter().all(|own| own.address != other.address)
            && functions.iter().any(|own| own.iommu_group == other.iommu_group)
    };
    all.iter()
        .any(shares_group)
        .then_some(DeviceObstacle::SharedIommuGroup)
}

fn usb_devices(root: &Path, usage: &HostUsage) -> Vec<HostDevice> {
    let describe = |(port, link): (String, PathBuf)| {
        let dir = link.canonicalize().ok()?;
        let attribute = |file| Some(read(dir.join(file))).filter(|text| !text.is_empty());
        // An interface has no device class.
        attribute("bDeviceClass").filter(|class| class != USB_HUB_CLASS)?;
        let model = format!("{}:{}", attribute("idVendor")?, attribute("idProduct")?);
        let listed = names::look_up(root, "usb.ids", &model);
        // Many products share the ID of a generic chip, so a device's own product name says more.
        let name = ListedName {
            vendor: listed.vendor.or_else(|| attribute("manufacturer")),
            product: attribute("product").or(listed.product),
        };
        Some(HostDevice {
            bus: DeviceBus::Usb,
            address: port,
            name: display_name(name, &model),
            model,
            is_gpu: false,
            iommu_group: None,
            functions: Vec::new(),
            obstacle: usage.obstacle(&dir),
            used_by: None,
        })
    };
    entries(root.join(USB_DEVICES))
        .into_iter()
        .filter_map(describe)
        .collect()
}

/// Joins the vendor and product name, which a USB device may have chosen itself.
fn display_name(ListedName { vendor, product }: ListedName, model: &str) -> String {
    let product = product.unwrap_or_else(|| model.to_owned());
    let name = vendor.into_iter().chain([product]).collect::<Vec<_>>().join(" ");
    let printable = name.chars().filter(|character| !character.is_control());
    printable.take(NAME_CHARS_MAX).collect()
}
