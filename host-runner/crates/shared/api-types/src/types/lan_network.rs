//! LAN networks: those that the pool has named, and how a NIC is attached to one.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{HostInfo, Instance, InstanceSpec};
use crate::{ApiError, ErrorCode};

/// What commands call the LAN of a host's default route. No named network can have this name.
pub const DEFAULT_LAN: &str = "lan";
/// Starts the key of the pool record of each named network.
pub const LAN_NETWORK_RECORDS: &str = "lan-networks/";

/// The local network that a NIC is on, such as an office or home LAN.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, ToSchema, TS,
)]
pub struct LanNetwork {
    /// Name of one of the pool's LAN networks. Defaults to the LAN of the host's default route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub network: Option<String>,
    /// VLAN ID, 1 to 4094. Defaults to the host's own network. A named network has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vlan: Option<u16>,
    /// The address that the host gives the guest by DHCP. By default, the LAN's own DHCP server assigns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fixed_address: Option<FixedAddress>,
}

impl LanNetwork {
    /// Returns whether this is only a LAN of the default route, which every supported agent knows.
    pub fn is_plain(&self) -> bool {
        self.network.is_none() && self.fixed_address.is_none()
    }

    /// Returns the fixed address that both NICs have, unless they are known to be on different networks.
    pub fn duplicate_address(&self, other: &Self) -> Option<Ipv4Addr> {
        let may_share_network = match (&self.network, &other.network) {
            (Some(name), Some(other_name)) => name == other_name,
            (None, None) => self.vlan == other.vlan,
            // A named network can be the LAN of the default route, or one of its VLANs.
            _ => true,
        };

        let address = self.fixed_address.as_ref()?.address;
        (may_share_network && other.fixed_address.as_ref()?.address == address).then_some(address)
    }
}

/// The IPv4 settings of a NIC on a LAN.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct FixedAddress {
    /// The address. No host, virtual IP or other NIC on the same network may have it.
    #[ts(as = "String")]
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// Length of the subnet's prefix, 8 to 30.
    pub prefix_len: u8,
    /// The default gateway, in the same subnet. Only one NIC of an instance can have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub gateway: Option<Ipv4Addr>,
    /// Up to three DNS servers, in order of preference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false, value_type = Vec<String>)]
    pub dns: Vec<Ipv4Addr>,
}

impl FixedAddress {
    /// Returns the subnet mask.
    pub fn netmask(&self) -> Ipv4Addr {
        let host_bits = u32::MAX.checked_shr(self.prefix_len.into()).unwrap_or(0);
        Ipv4Addr::from_bits(!host_bits)
    }

    /// Returns the first address of the subnet.
    pub fn subnet(&self) -> Ipv4Addr {
        self.address & self.netmask()
    }
}

/// Where the hosts find a named LAN network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct LanNetworkSettings {
    /// VLAN ID, 1 to 4094. By default, frames are untagged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vlan: Option<u16>,
    /// The NIC, bond or bridge on every host that is not in `hosts`, including those that join later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub interface: Option<String>,
    /// The NIC, bond or bridge of single hosts, by host ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[ts(as = "Option<BTreeMap<Uuid, String>>", optional)]
    #[schema(required = false)]
    pub hosts: BTreeMap<Uuid, String>,
}

impl LanNetworkSettings {
    /// Returns the name of the interface that leads to the network, if the host has such an interface.
    pub fn interface_on(&self, host: Uuid) -> Option<&str> {
        self.hosts
            .get(&host)
            .or(self.interface.as_ref())
            .map(String::as_str)
    }
}

/// A LAN network of the pool. The hosts that have it list it in their `hardware.lan_networks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct NamedLanNetwork {
    /// 1 to 32 characters of `a-z`, `0-9` and `-`.
    pub name: String,
    /// Its VLAN and interfaces.
    pub settings: LanNetworkSettings,
}

/// Body of `PUT /v1/lan-networks/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetLanNetwork {
    /// The VLAN and the interfaces.
    pub settings: LanNetworkSettings,
    /// Whether to change the VLAN, or the interface of a host that has the network, although instances are on it. A
    /// running one follows at its next start or migration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub force: bool,
}

/// A named LAN network on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostLanNetwork {
    /// Name of the network.
    pub name: String,
    /// The host's NIC, bond or bridge that leads to it.
    pub interface: String,
    /// Its VLAN ID on that interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vlan: Option<u16>,
}

/// A host lacks a network that an instance is on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot run {instance} on {host}, which lacks the LAN network {network}; choose an interface with `millpondctl network set {network} --interface {host}=NAME`, or use another host"
)]
pub struct LanNetworkMissing {
    /// The instance's name.
    pub instance: String,
    /// The host's name.
    pub host: String,
    /// The network's name.
    pub network: String,
}

impl LanNetworkMissing {
    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::LanNetworkMissing, self.to_string())
            .with("network", self.network.as_str())
            .with("machine", self.host.as_str())
    }
}

impl HostInfo {
    /// Returns a named LAN network, if the host has it.
    pub fn lan_network(&self, name: &str) -> Option<&HostLanNetwork> {
        let networks = &self.hardware.as_deref()?.lan_networks;
        networks.iter().find(|network| network.name == name)
    }

    /// Returns the named networks that an instance's NICs are on. A disconnected NIC counts too, because it can be
    /// connected while the guest runs.
    ///
    /// # Errors
    /// Fails if the host lacks one. The error calls it `host_name`.
    pub fn lan_networks_for(
        &self,
        spec: &InstanceSpec,
        host_name: &str,
    ) -> Result<Vec<HostLanNetwork>, LanNetworkMissing> {
        let find = |name: &str| {
            self.lan_network(name).cloned().ok_or_else(|| LanNetworkMissing {
                instance: spec.name.clone(),
                host: host_name.to_owned(),
                network: name.to_owned(),
            })
        };
        spec.lan_network_names().map(find).collect()
    }
}

impl InstanceSpec {
    /// Returns the network of each NIC that is on a LAN.
    pub fn lans(&self) -> impl Iterator<Item = &LanNetwork> {
        self.networks.iter().filter_map(|nic| nic.lan.as_ref())
    }

    /// Returns the name of the network of each NIC that is on a named one.
    pub fn lan_network_names(&self) -> impl Iterator<Item = &str> {
        self.lans().filter_map(|lan| lan.network.as_deref())
    }
}

impl Instance {
    /// Returns the LANs of its NICs, and those that it will have after a restart.
    pub fn present_and_pending_lans(&self) -> impl Iterator<Item = &LanNetwork> {
        let pending = self.pending_hardware.iter().flat_map(|config| &config.networks);
        self.spec.lans().chain(pending.filter_map(|nic| nic.lan.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn address_is_a_duplicate_unless_the_networks_are_known_to_differ() {
        let nic = |mut lan: Value, address: &str| -> LanNetwork {
            lan["fixed_address"] = json!({"address": address, "prefix_len": 24});
            from_value(lan).unwrap()
        };

        for (first, second, is_duplicate) in [
            (json!({"network": "dmz"}), json!({"network": "dmz"}), true),
            (json!({"network": "dmz"}), json!({"network": "office"}), false),
            (json!({"network": "dmz"}), json!({"vlan": 20}), true),
            (json!({}), json!({}), true),
            (json!({}), json!({"vlan": 20}), false),
        ] {
            let own = nic(first.clone(), "192.0.2.7");
            let duplicate_of = |address| own.duplicate_address(&nic(second.clone(), address));

            assert_eq!(
                duplicate_of("192.0.2.7").is_some(),
                is_duplicate,
                "{first} {second}"
            );
            assert_eq!(duplicate_of("192.0.2.8"), None);
        }
    }

    #[test]
    fn own_interface_of_a_host_wins_over_the_common_one() {
        let (atlas, borea) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let mut settings = LanNetworkSettings::default();
        settings.hosts.insert(atlas, "bond0".to_owned());
        assert_eq!(settings.interface_on(borea), None);

        settings.interface = Some("eno2".to_owned());
        assert_eq!(settings.interface_on(atlas), Some("bond0"));
        assert_eq!(settings.interface_on(borea), Some("eno2"));
    }
}
