//! Optional features that a host provides and an instance requires.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use super::Architecture;

/// Something that a host provides to any number of instances, or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum HostFeature {
    /// Support for the hardware section of an instance spec. Only saved inventories name it.
    HardwareSettings,
    /// Support for firewall rules. Only saved inventories name it.
    Firewall,
    /// Support for UDP port forwards. Only saved inventories name it.
    UdpForwards,
    /// An agent that can run container images.
    Containers,
    /// Support for hot-plug, memory guarantees and page sharing. Only saved inventories name it.
    Elasticity,
    /// UEFI firmware.
    Uefi,
    /// UEFI firmware with Secure Boot.
    SecureBoot,
    /// An emulated TPM.
    Tpm,
    /// A CPU model for guests.
    CpuModel {
        /// Name of the model.
        name: String,
    },
    /// A folder that guests may mount. Folders with the same name on different hosts are treated as
    /// equivalent.
    SharedFolder {
        /// Name of the folder.
        name: String,
    },
    /// An interface on one of the pool's named LAN networks.
    LanNetwork {
        /// Name of the network.
        name: String,
    },
    /// The architecture of the CPU. A host that lists none is x86-64.
    Architecture {
        /// The architecture.
        name: Architecture,
    },
    /// An agent that knows the settings of this revision of the API. An older one would drop them.
    ApiRevision {
        /// The revision. A host lists each one that it knows.
        revision: u32,
    },
    /// The host chooses among its storage pools: the one that a disk comes from, then the first one listed, then the
    /// emptiest that is not `only_by_name`.
    StorageChoice,
}

impl HostFeature {
    /// Returns whether a host that lists `features` provides this one.
    pub(crate) fn is_among(&self, features: &[Self]) -> bool {
        let is_implied = matches!(self, Self::Architecture { name } if name.is_default())
            && !features
                .iter()
                .any(|feature| matches!(feature, Self::Architecture { .. }));
        is_implied || features.contains(self)
    }

    /// Returns a clause that says why a host lacks the feature, or how to add it.
    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::HardwareSettings
            | Self::Firewall
            | Self::UdpForwards
            | Self::Elasticity
            | Self::StorageChoice
            | Self::ApiRevision { .. } => "which the host's agent does not support: update the agent",
            Self::Containers => "which takes a current agent on Debian or Ubuntu",
            Self::Uefi | Self::SecureBoot => "which the host lacks: install ovmf",
            Self::Tpm => "which the host cannot emulate: install swtpm",
            Self::Architecture { .. } => "which the host does not have",
            Self::CpuModel { .. } => "which the host does not support",
            Self::SharedFolder { .. } => "which the host lacks: add it with `millpondctl folder add`",
            Self::LanNetwork { .. } => {
                "which the host lacks: choose its interface with `millpondctl network set`"
            }
        }
    }
}

impl fmt::Display for HostFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HardwareSettings => f.write_str("hardware settings"),
            Self::Firewall => f.write_str("firewall rules"),
            Self::UdpForwards => f.write_str("UDP port forwards"),
            Self::Containers => f.write_str("support for container images"),
            Self::Elasticity => f.write_str("elastic sizing"),
            Self::ApiRevision { .. } => f.write_str("settings of a newer release"),
            Self::StorageChoice => f.write_str("a choice of storage pools"),
            Self::Uefi => f.write_str("UEFI firmware"),
            Self::SecureBoot => f.write_str("Secure Boot firmware"),
            Self::Tpm => f.write_str("a TPM"),
            Self::Architecture { name } => write!(f, "an {name} CPU"),
            Self::CpuModel { name } => write!(f, "CPU model {name}"),
            Self::SharedFolder { name } => write!(f, "shared folder {name}"),
            Self::LanNetwork { name } => write!(f, "LAN network {name}"),
        }
    }
}
