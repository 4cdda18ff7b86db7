//! Converts a spec's hardware section, and a host's support for it, to the planner's features and devices.

use planner::inventory::{Device, DeviceRequirement, HostFeature};

use crate::{
    Architecture, DeviceBus, DeviceRequest, Firmware, Hardware, HardwareSupport, HostDevice, InstanceSpec,
};

/// CPU models that stand for whatever the host has, and so are available on every host.
const HOST_DEPENDENT_CPU_MODELS: [&str; 2] = ["host", "max"];

/// Returns the features that a host provides.
pub(super) fn provided_features(support: &HardwareSupport) -> Vec<HostFeature> {
    let cpu_models = (support.cpu_models.iter()).map(|name| HostFeature::CpuModel { name: name.clone() });
    let folders = (support.shared_folders.iter()).map(|folder| HostFeature::SharedFolder {
        name: folder.name.clone(),
    });
    let lans = support
        .lan_networks
        .iter()
        .map(|network| HostFeature::LanNetwork {
            name: network.name.clone(),
        });
    let firmware = support.firmware.iter().copied().filter_map(firmware_feature);
    firmware
        .chain(support.tpm.then_some(HostFeature::Tpm))
        .chain(cpu_models)
        .chain(folders)
        .chain(lans)
        .collect()
}

/// Returns the features that a spec requires.
pub(super) fn required_features(spec: &InstanceSpec) -> Vec<HostFeature> {
    let hardware = spec.hardware();
    if !spec.needs_hardware_support() {
        return Vec::new();
    }
    let cpu_model = (hardware.cpu_model.clone())
        .filter(|name| !HOST_DEPENDENT_CPU_MODELS.contains(&name.as_str()))
        .map(|name| HostFeature::CpuModel { name });
    let folders = (hardware.shared_folders.iter()).map(|folder| HostFeature::SharedFolder {
        name: folder.name.clone(),
    });
    let architecture = implied_architecture(hardware).map(|name| HostFeature::Architecture { name });
    architecture
        .into_iter()
        .chain(hardware.firmware.and_then(firmware_feature))
        .chain(hardware.tpm.then_some(HostFeature::Tpm))
        .chain(cpu_model)
        .chain(folders)
        .collect()
}

/// Returns the only architecture that has this hardware, if the others do not.
fn implied_architecture(hardware: &Hardware) -> Option<Architecture> {
    match &hardware.machine_type {
        Some(machine) if machine.starts_with("virt") => Some(Architecture::Aarch64),
        Some(_) => Some(Architecture::X86_64),
        None => hardware.needs_pc().then_some(Architecture::X86_64),
    }
}

fn firmware_feature(firmware: Firmware) -> Option<HostFeature> {
    match firmware {
        Firmware::Uefi => Some(HostFeature::Uefi),
        Firmware::SecureBoot => Some(HostFeature::SecureBoot),
        Firmware::Bios | Firmware::Unknown => None,
    }
}

/// Returns the devices that a host can pass through, whether in use or not.
pub(super) fn provided_devices(support: &HardwareSupport) -> Vec<Device> {
    let usable = support.devices.iter().filter(|device| device.obstacle.is_none());
    let mut devices: Vec<Device> = usable.map(planner_device).collect();
    // A duplicate address would make the whole inventory invalid.
    devices.sort_by(|a, b| a.address.cmp(&b.address));
    devices.dedup_by(|a, b| a.address == b.address);
    devices
}

fn planner_device(device: &HostDevice) -> Device {
    Device {
        model: model_name(device.bus, &device.model),
        address: device.address.clone(),
    }
}

/// Converts a request. One that names nothing, which no agent accepts, requires a model that no host has.
pub(crate) fn device_requirement(request: &DeviceRequest) -> DeviceRequirement {
    let model = (request.model.as_deref()).or(request.address.is_none().then_some("unspecified"));
    DeviceRequirement {
        model: model.map(|model| model_name(request.bus, model)),
        address: request.address.clone(),
    }
}

/// Includes the bus, because USB and PCI assign their IDs independently.
fn model_name(bus: DeviceBus, model: &str) -> String {
    format!("{bus} {model}")
}
