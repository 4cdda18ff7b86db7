//! Host devices that can be passed through to an instance, and the requests for them.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A device of a host, which one running instance at a time can use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Device {
    /// Model, such as `PCI 10de:2204`. Devices of the same model are interchangeable.
    pub model: String,
    /// Address, such as `0000:01:00.0`. Unique on the host.
    pub address: String,
}

/// One device that an instance requires. It names a model, an address, or both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeviceRequirement {
    /// Required model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// Required address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl DeviceRequirement {
    /// Requires any device of a model.
    pub fn of_model(model: impl Into<String>) -> Self {
        Self {
            model: Some(model.into()),
            address: None,
        }
    }

    /// Requires the device at an address, whatever its model.
    pub fn at_address(address: impl Into<String>) -> Self {
        Self {
            model: None,
            address: Some(address.into()),
        }
    }

    /// Returns whether the device satisfies the requirement.
    pub fn matches(&self, device: &Device) -> bool {
        self.model.as_ref().is_none_or(|model| *model == device.model)
            && (self.address.as_ref()).is_none_or(|address| *address == device.address)
    }
}

impl fmt::Display for DeviceRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.model, &self.address) {
            (Some(model), Some(address)) => write!(f, "{model} at {address}"),
            (Some(name), None) | (None, Some(name)) => f.write_str(name),
            (None, None) => f.write_str("of any model"),
        }
    }
}
