//! Which clients count as the LAN. Port forwards, services, published names and the listeners all ask this one type.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::IpNetwork;

/// No client on the Internet has such an address. Source: RFC 6890.
const PRIVATE_NETWORKS: [(IpAddr, u8); 10] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    // VPNs such as Tailscale use it.
    (IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    (IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    // Reserved for test networks.
    (IpAddr::V4(Ipv4Addr::new(198, 18, 0, 0)), 15),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
];

/// The networks whose clients are local. By default, these are the private ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lan {
    /// None includes another, because nftables rejects overlapping ranges.
    networks: Vec<IpNetwork>,
}

impl Default for Lan {
    fn default() -> Self {
        let networks = PRIVATE_NETWORKS.map(|(address, prefix_len)| IpNetwork::around(address, prefix_len));
        Self {
            networks: networks.into(),
        }
    }
}

impl Lan {
    /// Adds networks that have public addresses.
    #[must_use]
    pub fn with(mut self, further: impl IntoIterator<Item = IpNetwork>) -> Self {
        for network in further {
            if !self.networks.iter().any(|known| known.includes(network)) {
                self.networks.retain(|known| !network.includes(*known));
                self.networks.push(network);
            }
        }

        self.networks.sort_unstable();
        self
    }

    /// Returns the networks, those of IPv4 first.
    pub fn networks(&self) -> &[IpNetwork] {
        &self.networks
    }

    /// Returns whether a client is local. A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
    pub fn contains(&self, client: IpAddr) -> bool {
        let client = IpNetwork::from(client.to_canonical());
        self.networks.iter().any(|network| network.includes(client))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_addresses_are_local_by_default() {
        for (client, is_local) in [
            ("192.168.1.20", true),
            ("::ffff:192.168.1.20", true),
            ("172.31.255.255", true),
            ("100.101.102.103", true),
            ("fd7a:115c:a1e0::1", true),
            ("fe80::1", true),
            ("::1", true),
            ("172.32.0.0", false),
            ("198.51.100.7", false),
            ("::ffff:198.51.100.7", false),
            ("2001:db8::7", false),
            ("::", false),
        ] {
            assert_eq!(
                Lan::default().contains(client.parse().unwrap()),
                is_local,
                "{client}"
            );
        }
    }

    #[test]
    fn further_networks_never_overlap() {
        let lan = |texts: &[&str]| Lan::default().with(texts.iter().map(|text| text.parse().unwrap()));
        let overlapping = lan(&[
            "198.51.100.8/29",
            "10.1.0.0/16",
            "198.51.100.0/24",
            "198.51.100.1",
        ]);

        assert_eq!(overlapping, lan(&["198.51.100.0/24"]));
        assert!(overlapping.contains([198, 51, 100, 255].into()));
        assert!(!overlapping.contains([198, 51, 101, 0].into()));
    }
}
