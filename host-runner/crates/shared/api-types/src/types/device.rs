//! Passthrough of a host's USB and PCI devices, and folders shared with guests.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

/// Bus of a host device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum DeviceBus {
    /// USB.
    Usb,
    /// PCI, including GPUs.
    Pci,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl std::fmt::Display for DeviceBus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Usb => "USB",
            Self::Pci => "PCI",
            Self::Unknown => "unknown",
        })
    }
}

/// A request for one host device. It names a model, an address, or both.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct DeviceRequest {
    /// Bus of the device.
    pub bus: DeviceBus,
    /// Vendor and product ID in lower-case hex, such as `10de:2204`. Without `address`, any free device of
    /// this model on any host will do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub model: Option<String>,
    /// USB port, such as `1-2.3`, or PCI address, such as `0000:01:00.0`. Keeps the instance on its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
}

impl DeviceRequest {
    /// Returns whether the device is one that the request asks for.
    pub fn matches(&self, device: &HostDevice) -> bool {
        self.bus == device.bus
            && self.model.as_ref().is_none_or(|model| *model == device.model)
            && (self.address.as_ref()).is_none_or(|address| *address == device.address)
    }
}

impl super::Hardware {
    /// Returns whether the guest uses a device or a shared folder of its host. Their state is outside the
    /// guest, so such a guest cannot be live migrated, nor can its memory be saved.
    pub fn has_passthrough(&self) -> bool {
        !self.devices.is_empty() || !self.shared_folders.is_empty()
    }

    /// Returns the first device address that is requested. An address means something on one host only, so it
    /// keeps the instance there.
    pub fn device_address(&self) -> Option<&str> {
        self.devices.iter().find_map(|device| device.address.as_deref())
    }
}

/// A USB or PCI device of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostDevice {
    /// Bus of the device.
    pub bus: DeviceBus,
    /// USB port or PCI address.
    pub address: String,
    /// Vendor and product ID in lower-case hex.
    pub model: String,
    /// Vendor and product name, as far as they are known.
    pub name: String,
    /// Whether the device is a display controller.
    #[serde(default)]
    pub is_gpu: bool,
    /// IOMMU group of a PCI device.
    pub iommu_group: Option<u32>,
    /// Addresses of the device's other functions, which are passed through with it.
    #[serde(default)]
    pub functions: Vec<String>,
    /// Why the device cannot be passed through. `null` if it can.
    pub obstacle: Option<DeviceObstacle>,
    /// ID of the instance that the device is assigned to.
    pub used_by: Option<Uuid>,
}

/// Why a device cannot be passed through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum DeviceObstacle {
    /// The agent does not run as root.
    NotPrivileged,
    /// The IOMMU is missing or disabled.
    NoIommu,
    /// The device's IOMMU group contains other devices.
    SharedIommuGroup,
    /// The host uses a disk on this device.
    HostDisk,
    /// The host uses a network interface on this device.
    HostNetwork,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A folder that the host's administrator has made available to guests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SharedFolder {
    /// Name, with the same syntax as an instance name.
    pub name: String,
    /// Absolute path on the host.
    pub path: String,
}

/// A shared folder that is attached to a guest.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct SharedFolderMount {
    /// Name of the host's shared folder, which is also the virtiofs tag in the guest.
    pub name: String,
    /// Whether the guest may only read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub read_only: bool,
}
