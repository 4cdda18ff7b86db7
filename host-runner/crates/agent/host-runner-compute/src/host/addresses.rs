//! Discovers the IP addresses at which other hosts can reach this one.

use std::net::{IpAddr, Ipv6Addr};

use api::{Lan, MEMBER_ADDRESSES_MAX};
use if_addrs::{IfAddr, Interface};

use crate::network::{default_route_interface, is_container_interface};

/// An IP address of this host and the size of its subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalAddress {
    pub address: IpAddr,
    /// Prefix length, in bits.
    pub prefix: u8,
}

impl LocalAddress {
    /// Returns whether `other` is in this address's subnet.
    pub fn is_same_subnet(self, other: IpAddr) -> bool {
        let prefixes_match = |local: u128, other: u128, bits: u32| {
            let suffix_bits = bits.saturating_sub(u32::from(self.prefix));
            (local ^ other).checked_shr(suffix_bits).unwrap_or(0) == 0
        };
        match (self.address, other) {
            (IpAddr::V4(local), IpAddr::V4(other)) => {
                prefixes_match(local.to_bits().into(), other.to_bits().into(), 32)
            }
            (IpAddr::V6(local), IpAddr::V6(other)) => prefixes_match(local.to_bits(), other.to_bits(), 128),
            _ => false,
        }
    }
}

/// The kernel's table of IPv6 addresses with scope and flags. Source: Linux, `net/ipv6/addrconf.c`,
/// `if6_seq_show`.
const IPV6_TABLE_PATH: &str = "/proc/net/if_inet6";
/// Name prefixes of the pool's own interfaces and of guests' tap devices.
const INTERNAL_INTERFACE_PREFIXES: [&str; 2] = ["pond", "tap"];

/// Returns an IPv4 address of this host that clients on the Internet may reach.
pub fn public_ipv4_address() -> Option<IpAddr> {
    let private = Lan::default();
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let mut addresses = interfaces.iter().map(Interface::ip);
    addresses.find(|address| address.is_ipv4() && !private.contains(*address))
}

/// Returns the host's stable addresses in a deterministic order: IPv4 before IPv6, and within each family
/// those of the default route's interface first.
pub fn local_addresses() -> Vec<LocalAddress> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let default_interface = default_route_interface();
    let is_on_default_interface = |local: &LocalAddress| {
        let mut interfaces = interfaces.iter();
        interfaces.any(|interface| {
            interface.ip() == local.address && Some(&interface.name) == default_interface.as_ref()
        })
    };
    let mut local: Vec<LocalAddress> = interfaces.iter().filter_map(external_ipv4).collect();
    local.extend(parse_stable_ipv6(
        &std::fs::read_to_string(IPV6_TABLE_PATH).unwrap_or_default(),
    ));
    local.sort_by_key(|local| {
        (
            local.address.is_ipv6(),
            !is_on_default_interface(local),
            local.address,
        )
    });
    local.dedup();
    local.truncate(MEMBER_ADDRESSES_MAX);
    local
}

/// Address label of the virtual IP. That address fails over between hosts, so it is not reported as one of
/// this host's.
pub const VIRTUAL_IP_LABEL: &str = "pond";

fn is_external_interface(interface: &str) -> bool {
    let is_virtual_ip = interface
        .split_once(':')
        .is_some_and(|(_, label)| label == VIRTUAL_IP_LABEL);
    !is_virtual_ip
        && !INTERNAL_INTERFACE_PREFIXES
            .iter()
            .any(|prefix| interface.starts_with(prefix))
        && !is_container_interface(interface)
}

fn external_ipv4(interface: &Interface) -> Option<LocalAddress> {
    match &interface.addr {
        IfAddr::V4(local)
            if is_external_interface(&interface.name)
                && !local.ip.is_loopback()
                && !local.ip.is_link_local() =>
        {
            Some(LocalAddress {
                address: local.ip.into(),
                prefix: local.prefixlen,
            })
        }
        _ => None,
    }
}

/// Parses the global IPv6 addresses that are in use and neither deprecated nor temporary.
fn parse_stable_ipv6(text: &str) -> impl Iterator<Item = LocalAddress> {
    const SCOPE_GLOBAL: &str = "00";
    const TEMPORARY_OR_NOT_IN_USE: u32 = 0x01 | 0x08 | 0x20 | 0x40;
    text.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let &[address, _, prefix, scope, flags, interface] = fields.as_slice() else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        (scope == SCOPE_GLOBAL && flags & TEMPORARY_OR_NOT_IN_USE == 0 && is_external_interface(interface))
            .then_some(())?;
        Some(LocalAddress {
            address: IpAddr::V6(Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?)),
            prefix: u8::from_str_radix(prefix, 16).ok()?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stable_external_ipv6_addresses_are_listed() {
        let text = "20010db8000000000000000000000017 02 40 00 80     eth0\n\
                    20010db8000000008c3f11ff00000001 02 40 00 01     eth0\n\
                    fe800000000000000000000000000017 02 40 20 80     eth0\n\
                    fd00000000000000000000000000000a 05 40 00 80  docker0\n\
                    00000000000000000000000000000001 01 80 10 80       lo\n";
        let found: Vec<LocalAddress> = parse_stable_ipv6(text).collect();
        let expected = LocalAddress {
            address: "2001:db8::17".parse().unwrap(),
            prefix: 64,
        };
        assert_eq!(found, [expected]);
    }
}
