//! Works out which clients are on the LAN, from the pool's settings and this host's addresses.

use std::net::{IpAddr, Ipv4Addr};

use api::{DomainSettings, IpNetwork, Lan, WebConsoleProxy};
use if_addrs::IfAddr;

use super::ClusterNetwork;
use crate::cluster::names::{DOMAIN_KEY, parse_ipv4_network};
use crate::cluster::records::WEB_CONSOLE_PROXY;

/// The size of an IPv6 link. An address from DHCPv6 has the prefix length 128 whatever its link.
const IPV6_LINK_PREFIX_LEN: u8 = 64;

/// An address of this host.
#[derive(Debug)]
struct OwnAddress {
    interface: String,
    address: IpAddr,
    prefix_len: u8,
}

impl ClusterNetwork {
    /// Returns the clients that this host serves on a port that is not public.
    pub fn lan(&self) -> Lan {
        let domain: Option<DomainSettings> = self.records.get(DOMAIN_KEY);
        let declared = domain.map(|domain| domain.lan_networks).unwrap_or_default();

        let pool = self.host_info.cluster_config().ok();
        let virtual_ip = pool.and_then(|pool| pool.upkeep.as_ref()?.address);

        find_lan(&declared, virtual_ip, &own_addresses())
    }

    /// Returns the clients of a web console that is not public, which include its reverse proxy.
    pub fn web_console_lan(&self) -> Lan {
        let proxy: Option<WebConsoleProxy> = self.records.get(WEB_CONSOLE_PROXY);
        let addresses = proxy.into_iter().flat_map(|proxy| proxy.addresses);
        self.lan()
            .with(addresses.map(|address| IpNetwork::from(address.to_canonical())))
    }
}

fn own_addresses() -> Vec<OwnAddress> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let addresses = interfaces.map(|interface| OwnAddress {
        address: interface.ip(),
        prefix_len: match interface.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        },
        interface: interface.name,
    });
    addresses.collect()
}

/// The host's public IPv4 subnet is not the LAN by itself: at a hosting provider, it has other customers.
fn find_lan(declared: &[String], virtual_ip: Option<Ipv4Addr>, own: &[OwnAddress]) -> Lan {
    let declared = declared.iter().filter_map(|text| parse_ipv4_network(text));
    let virtual_ip_subnet = virtual_ip.and_then(|address| subnet_of(address.into(), own));
    let ipv4 = Lan::default().with(declared.chain(virtual_ip_subnet));

    // The devices of a home or office LAN have global IPv6 addresses, so IPv4 has to tell what kind of link this is.
    // Some providers put a private address beside the public one, on a link whose /64 their customers share.
    let is_on_lan = |interface: &str| {
        let addresses = own
            .iter()
            .filter(|own| own.interface == interface && own.address.is_ipv4());
        let mut addresses = addresses.peekable();
        interface != "lo" && addresses.peek().is_some() && addresses.all(|own| ipv4.contains(own.address))
    };
    let ipv6_links: Vec<IpNetwork> = own
        .iter()
        .filter(|own| own.address.is_ipv6() && is_on_lan(&own.interface))
        .map(|own| IpNetwork::around(own.address, IPV6_LINK_PREFIX_LEN))
        .collect();

    // A program on this host connects to a public address of the host from that address.
    let this_host = own.iter().map(|own| IpNetwork::from(own.address));
    ipv4.with(ipv6_links.into_iter().chain(this_host))
}

fn subnet_of(virtual_ip: IpAddr, own: &[OwnAddress]) -> Option<IpNetwork> {
    own.iter()
        .filter(|own| own.address != virtual_ip && own.prefix_len >= 8)
        .map(|own| IpNetwork::around(own.address, own.prefix_len))
        .find(|subnet| subnet.includes(virtual_ip.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of `clients` are local for a host with one interface at home and one at a provider.
    fn local<'a>(declared: &[&str], virtual_ip: Option<Ipv4Addr>, clients: &[&'a str]) -> Vec<&'a str> {
        let own = [
            ("home", "192.168.1.2", 24),
            ("home", "2001:db8:1::2", 128),
            ("provider", "203.0.113.10", 24),
            ("provider", "10.19.0.5", 16),
            ("provider", "2001:db8:2::10", 64),
        ];
        let own = own.map(|(interface, address, prefix_len)| OwnAddress {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            prefix_len,
        });
        let declared: Vec<String> = declared.iter().map(|text| (*text).to_owned()).collect();
        let lan = find_lan(&declared, virtual_ip, &own);

        let clients = clients.iter().copied();
        clients
            .filter(|client| lan.contains(client.parse().unwrap()))
            .collect()
    }

    #[test]
    fn neighbours_at_a_provider_are_not_local() {
        let near = ["192.168.9.9", "2001:db8:1::99", "203.0.113.10", "2001:db8:2::10"];
        assert_eq!(local(&[], None, &near), near);

        let far = [
            "203.0.113.11",
            "2001:db8:2::11",
            "198.51.100.7",
            "2001:db8:ffff::7",
        ];
        assert!(local(&[], None, &far).is_empty());
    }

    #[test]
    fn public_subnet_is_local_if_declared_or_that_of_the_virtual_ip() {
        let clients = ["203.0.113.11", "2001:db8:2::11", "198.51.100.7"];
        let virtual_ip = Ipv4Addr::new(203, 0, 113, 250);

        assert_eq!(local(&[], Some(virtual_ip), &clients), clients[..2]);
        assert_eq!(
            local(&["203.0.113.10/24", "0.0.0.0/0"], None, &clients),
            clients[..2]
        );
    }
}
