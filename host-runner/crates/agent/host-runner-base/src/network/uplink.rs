//! The host's interfaces that lead to LANs. Guests' NICs share such an *uplink* with the host.

use super::address::INTERFACE_PREFIX;
use super::interfaces::is_container_interface;
use super::tap::{
    disable_ipv6, exists, ip_batch, is_up, is_wireless, list_interfaces, master, read_attribute,
};
use super::{NetworkError, default_route_interface};
use crate::state::validation::is_interface_name;

/// The hardware type of Ethernet interfaces. Source: Linux, `include/uapi/linux/if_arp.h`.
const ARPHRD_ETHER: &str = "1";

/// Lists the NICs, bonds and bridges that can be the uplink of a named network.
pub fn list_uplinks() -> Vec<String> {
    let is_hosts_own = |name: &str| {
        let is_tap = read_attribute(name, "tun_flags").is_some();
        !name.starts_with(INTERFACE_PREFIX) && !is_container_interface(name) && !is_tap
    };

    // A bond or a bridge takes all frames of its ports.
    list_interfaces()
        .into_iter()
        .filter(|name| is_interface_name(name) && is_hosts_own(name))
        .filter(|name| master(name).is_none() && obstacle(name).is_none())
        .collect()
}

/// Returns why guests cannot share an interface, as a clause about it.
fn obstacle(interface: &str) -> Option<&'static str> {
    if !exists(interface) {
        Some("does not exist")
    } else if is_wireless(interface) {
        Some("is a Wi-Fi interface, which cannot carry additional MAC addresses")
    } else if read_attribute(interface, "type").is_none_or(|kind| kind != ARPHRD_ETHER) {
        Some("is not an Ethernet interface")
    } else {
        None
    }
}

/// Returns the interface of a named network, or else that of the default route, if guests can share it.
pub fn find(named: Option<&str>) -> Result<String, NetworkError> {
    let unavailable = |reason: String| NetworkError::LanUnavailable { reason };

    let interface = named
        .map(str::to_owned)
        .or_else(default_route_interface)
        .ok_or_else(|| {
            unavailable(
                "it has no default route; name the LAN's interface with `millpondctl network set`".to_owned(),
            )
        })?;
    match obstacle(&interface) {
        Some(clause) => Err(unavailable(format!("{interface} {clause}"))),
        None => Ok(interface),
    }
}

/// Brings up an uplink that the host does not use itself, such as the NIC of a DMZ.
pub async fn ensure_up(interface: &str) -> Result<(), NetworkError> {
    if is_up(interface) {
        return Ok(());
    }

    // The host would otherwise get addresses on that network.
    disable_ipv6(interface)?;
    ip_batch(&format!("link set dev {interface} up\n")).await
}

/// Returns the MTU of the LAN that [`find`] leads to.
pub fn mtu(named: Option<&str>) -> u32 {
    let mtu = find(named)
        .ok()
        .and_then(|uplink| read_attribute(&uplink, "mtu")?.parse().ok());
    mtu.unwrap_or(1_500)
}
