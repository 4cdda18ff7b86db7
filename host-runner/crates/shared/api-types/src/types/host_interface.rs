//! A host's own NICs, bonds and bridges, and the changes to them.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// What a host's interface is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HostLinkKind {
    /// A wired NIC.
    Nic,
    /// Several NICs that act as one.
    Bond,
    /// A switch inside the host.
    Bridge,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A wired NIC, bond or bridge of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostLink {
    /// The kernel's name for it.
    pub name: String,
    /// What it is.
    pub kind: HostLinkKind,
    /// The bond or bridge that it is a port of.
    pub port_of: Option<String>,
    /// Whether it is up and connected.
    pub has_carrier: bool,
    /// Its IPv4 addresses, such as `192.168.1.10/24`.
    pub addresses: Vec<String>,
}

/// How a bond uses its NICs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum BondMode {
    /// One NIC at a time. Works with any switch.
    #[default]
    ActiveBackup,
    /// All at once (IEEE 802.3ad). The switch must be set up for it.
    Lacp,
}

/// Body of `POST /v1/host/interface-changes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum InterfaceChange {
    /// Create a bond, which takes over the addresses, routes and DNS servers of its NICs.
    CreateBond {
        /// Name of the new bond.
        name: String,
        /// Two to eight NICs, of which at most one has addresses.
        ports: Vec<String>,
        /// How it uses them.
        #[serde(default)]
        mode: BondMode,
    },
    /// Create a bridge, which takes over the addresses, routes and DNS servers of its port.
    CreateBridge {
        /// Name of the new bridge.
        name: String,
        /// A NIC or bond.
        port: String,
    },
    /// Remove a bond or bridge. Its settings go to the port whose MAC address it has.
    Remove {
        /// Name of the bond or bridge.
        name: String,
    },
    /// Replace the addresses of an interface that has no default route.
    SetAddress {
        /// Name of the interface.
        name: String,
        /// A static IPv4 address, such as `10.10.10.1/30`, or `null` for none.
        address: Option<String>,
    },
}

impl InterfaceChange {
    /// Returns the name of the interface that is created, removed or changed.
    pub fn name(&self) -> &str {
        match self {
            Self::CreateBond { name, .. }
            | Self::CreateBridge { name, .. }
            | Self::Remove { name }
            | Self::SetAddress { name, .. } => name,
        }
    }
}
